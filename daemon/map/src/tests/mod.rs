//! Tests that span modules, and their helpers.

mod differential;
mod failures;
mod hints;
mod imports;
mod memory;
mod model;
mod pinned;
mod pipes;
mod planning;
mod pods;
mod sandbox;
mod shells;

use crate::MapArgs;
use crate::event::{Event, Events};
use crate::plan::{Image, Plan, Pods, Work};
use crate::session::start::Gathered;
use crate::spec::Spec;
use anyhow::Result;
use clap::Parser;
use futures::executor::block_on;
use std::sync::{Arc, Mutex};

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    args: MapArgs,
}

thread_local! {
    static DIR: tempfile::TempDir = tempfile::tempdir().unwrap();
}

pub(crate) fn silent() -> Events {
    Events(Arc::new(drop))
}

/// The lines that `act` would print on a terminal.
pub(crate) fn said(act: impl FnOnce(&Events)) -> String {
    let lines = Arc::new(Mutex::new(Vec::new()));
    let shared = lines.clone();
    act(&Events(Arc::new(move |event| match event {
        Event::Output(line) | Event::Note(line) | Event::Warning(line) => shared.lock().unwrap().push(line),
        Event::Hint(line) => shared.lock().unwrap().push(line.into()),
        _ => {}
    })));
    lines.lock().unwrap().join("\n")
}

/// It touches neither the user's cache nor Docker.
pub(crate) fn spec_of<'a>(words: impl IntoIterator<Item = &'a str>) -> Spec {
    let words = ["map", "--image", "i"].into_iter().chain(words);
    let mut spec = Line::try_parse_from(words).unwrap().args.into_spec().unwrap();
    spec.host = crate::spec::Host { name: "pc".into(), login: None, cache: None, docker: None };
    spec
}

pub(crate) fn spec(line: &str) -> Spec {
    spec_of(line.split_whitespace())
}

pub(crate) fn plan_of(spec: &Spec) -> Result<Plan> {
    let image = Image { id: "id".into(), entrypoint: Some(vec!["/entry".into()]), ..Image::default() };
    block_on(async { Gathered::read(spec, Err("no daemon"), &silent()).await?.plan(image).await })
}

/// `@` stands for a directory with the equal files `a/x` and `b/x`, `a/x.i` and `a/y`, and the tables `t.csv`,
/// `inputs.csv` and `pairs.csv`.
pub(crate) fn plan(line: &str) -> Result<(Spec, Plan)> {
    let dir = DIR.with(|dir| dir.path().to_owned());
    let root = dir.to_str().unwrap();
    let inputs = format!("input,first\n{root}/a/x,0\n{root}/a/x,5\n");
    let pairs = format!("sample,r1,r2\nnear,{root}/a/x,{root}/a/y\nfar,{root}/a/x,{root}/b/x\n");
    for (file, text) in [
        ("a/x.i", "2"),
        ("a/y", "3"),
        ("pairs.csv", &pairs),
        ("a/x", "1"),
        ("b/x", "1"),
        ("t.csv", "Mass,note\n1,n\n2,n\n"),
        ("inputs.csv", &inputs),
    ] {
        std::fs::create_dir_all(dir.join(file).parent().unwrap())?;
        std::fs::write(dir.join(file), text)?;
    }
    let spec = spec(&format!("-o out {}", line.replace('@', root)));
    plan_of(&spec).map(|plan| (spec, plan))
}

/// All tasks under the name `name`: in a pod each, in one part or batch, or none but the reduce step.
fn work(plan: &Plan, pods: Pods) -> Work<'_> {
    let groups = match pods {
        Pods::Tasks => plan.tasks.iter().map(|task| vec![task]).collect(),
        Pods::Queue | Pods::Batches => vec![plan.tasks.iter().collect()],
        Pods::Reduce => Vec::new(),
    };
    let reduce = crate::plan::Results::new(plan).reduce("w").filter(|_| pods == Pods::Reduce);
    Work { name: "name".into(), pods, groups, reduce, ..Work::default() }
}
