//! `gaggle volume check`.

use super::claims;
use super::ls::Output;
use super::{Remote, path_of};
use crate::output::take_items;
use crate::say;
use gaggle_base::listing::{Kind, Shortage};
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_client_base::failure::AlreadyReported;
use serde::Serialize;
use std::collections::BTreeSet;
use std::ffi::OsString;

#[derive(clap::Args, Debug)]
pub(super) struct CheckArgs {
    /// What to check [default: all shared volumes of the namespace]
    #[arg(value_name = "VOLUME[:PATH]")]
    targets: Vec<OsString>,
    #[command(flatten)]
    output: Output,
}

#[derive(Serialize)]
struct Problem {
    file: String,
    #[serde(flatten)]
    shortage: Shortage,
}

pub(super) async fn run(connection: &Connection, namespace: &str, args: CheckArgs) -> anyhow::Result<()> {
    let mut targets = args.targets.clone();
    if targets.is_empty() {
        let claims = take_items(&mut connection.get(&claims::collection(namespace), JSON).await?);
        targets
            .extend(claims.iter().filter_map(|claim| claim["metadata"]["name"].as_str().map(OsString::from)));
    }
    let mut files = 0;
    let mut problems = Vec::new();
    for target in &targets {
        let top = Remote::parse(connection, namespace, target)?;
        let entries = match top.list_in_detail().await {
            Err(error) if args.targets.is_empty() && claims::is_not_shared(&error) => continue,
            entries => entries?,
        };
        files += entries.iter().filter(|(entry, _)| entry.kind == Kind::File).count();
        problems.extend(entries.into_iter().filter_map(|(entry, details)| {
            Some(Problem { shortage: details.shortage?, file: top.join(path_of(&entry.path)).to_string() })
        }));
    }
    problems.sort_by_key(|problem| problem.shortage.copies);
    if args.output.is_json() || !problems.is_empty() {
        args.output.print(
            &serde_json::to_value(&problems)?,
            &["STATE", "SWITCH ON", "FILE"],
            problems.iter().map(row),
        )?;
    }
    if !args.output.is_json() {
        say(&summary(files, &problems));
    }
    if problems.is_empty() { Ok(()) } else { Err(AlreadyReported.into()) }
}

fn row(Problem { file, shortage }: &Problem) -> Vec<String> {
    let state = match shortage.copies {
        0 => "unreadable".into(),
        copies => format!("{copies} of {} copies", shortage.wanted),
    };
    let nodes = shortage.switch_on.iter().cloned().collect::<Vec<_>>().join(",");
    vec![state, if nodes.is_empty() { "-".into() } else { nodes }, file.clone()]
}

fn summary(files: usize, problems: &[Problem]) -> String {
    let unreadable = problems.iter().filter(|problem| problem.shortage.copies == 0).count();
    let mut text =
        format!("{files} checked, {unreadable} unreadable, {} short of copies", problems.len() - unreadable);
    let nodes: BTreeSet<&str> =
        problems.iter().flat_map(|problem| &problem.shortage.switch_on).map(String::as_str).collect();
    if !nodes.is_empty() {
        text += &format!(
            "\nswitch on {}, or `gaggle volume put` the originals again",
            Vec::from_iter(nodes).join(", ")
        );
    } else if unreadable > 0 {
        text += "\ntheir nodes have left the cluster: rejoin one, or `gaggle volume put` the originals again";
    } else if !problems.is_empty() {
        text += "\ncopies are added while enough nodes are on and have room";
    }
    text
}
