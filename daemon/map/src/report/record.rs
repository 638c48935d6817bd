//! `--report`: the record of a run, as JSON. Scripts read it, so fields may only be added.

use crate::event::{Activity, Event, Events};
use crate::inputs::hashing::read_each;
use crate::output::directory::write_file;
use crate::plan::{History, Input, Plan, Results, Source, Standing, Step, files};
use crate::spec::Spec;
use anyhow::Result;
use futures::{StreamExt, TryStreamExt};
use gaggle_base::listing::Kind;
use gaggle_client_base::volume::content::sha256;
use k8s_openapi::jiff::Timestamp;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::path::{Path, PathBuf};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Record<'a> {
    gaggle_version: &'static str,
    finished: String,
    command: Vec<&'a String>,
    reduce_command: Option<&'a str>,
    image: Image<'a>,
    /// Only the names, since a record is meant to be passed on.
    variables: Vec<&'a String>,
    included: Vec<InputRecord>,
    references: Vec<InputRecord>,
    tasks: Vec<TaskRecord>,
    reduce: Option<TaskRecord>,
}

#[derive(Serialize)]
struct Image<'a> {
    name: &'a str,
    digests: BTreeSet<&'a String>,
}

#[derive(Serialize)]
struct InputRecord {
    path: String,
    version: String,
}

#[derive(Serialize)]
struct LocalFile {
    #[serde(skip)]
    source: PathBuf,
    path: String,
    bytes: u64,
    sha256: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TaskRecord {
    name: String,
    key: String,
    status: Standing,
    error: Option<String>,
    inputs: Vec<InputRecord>,
    parameters: BTreeMap<String, String>,
    results: Vec<LocalFile>,
    node: Option<String>,
    attempts: Option<u32>,
    seconds: Option<f64>,
    peak_memory_bytes: Option<u64>,
}

impl<'a> Record<'a> {
    /// Without the hashes of the results.
    pub(crate) fn new(spec: &'a Spec, results: &Results<'a>, history: &History) -> Self {
        let plan = results.plan;
        let task = |key: &str| TaskRecord::new(spec, results, history, key);
        Self {
            gaggle_version: env!("CARGO_PKG_VERSION"),
            finished: format!("{:.0}", Timestamp::now()),
            command: plan.entrypoint.iter().chain(&plan.command.words).collect(),
            reduce_command: plan.command.reduce.as_deref(),
            image: Image {
                name: plan.image.name(&spec.program),
                digests: plan.image.identity.0.values().flatten().collect(),
            },
            variables: spec.program.variables.keys().collect(),
            included: included(plan).collect(),
            references: plan.files.references.iter().map(|input| InputRecord::new(plan, input)).collect(),
            tasks: plan.tasks.iter().map(|it| task(&it.key)).collect(),
            reduce: results.reduce_key().as_deref().map(task),
        }
    }

    /// Reads the results, which must have been downloaded.
    pub(crate) async fn write(mut self, path: &Path, events: &Events) -> Result<()> {
        let results: Vec<_> =
            self.tasks.iter_mut().chain(&mut self.reduce).flat_map(|task| &mut task.results).collect();
        let _shown =
            events.begin(Activity::Counting { verb: "hashing", noun: "results", total: results.len() });
        let hashes = read_each(results.iter().map(|file| file.source.clone()).collect(), |path| {
            sha256(File::open(path)?)
        });
        let mut hashes: HashMap<_, _> =
            hashes.inspect(|_| events.send(Event::Counted(1))).try_collect().await?;
        results.into_iter().for_each(|file| file.sha256 = hashes.remove(&file.source));
        write_file(path, (serde_json::to_string_pretty(&self)? + "\n").as_bytes(), events).await
    }
}

fn included(plan: &Plan) -> impl Iterator<Item = InputRecord> {
    plan.files.working_directory(Step::Reduce).into_iter().flat_map(|(_, files)| files).filter_map(|file| {
        let version = plan.files.versions.get(&file.source)?.content.clone();
        Some(InputRecord { path: file.source.to_string_lossy().into(), version })
    })
}

impl InputRecord {
    fn new(plan: &Plan, input: &Input) -> Self {
        let origin = input.origin.to_string_lossy();
        let path = match &input.source {
            Source::File(_) => origin.into(),
            Source::Address(address) => {
                format!("{}://{origin}", address.split(':').next().unwrap_or_default())
            }
            Source::Volume(file) => format!("{}:{}", file.volume, file.path.display()),
        };
        Self { path, version: plan.files.content(input) }
    }
}

impl TaskRecord {
    fn new(spec: &Spec, results: &Results<'_>, history: &History, key: &str) -> Self {
        let plan = results.plan;
        let task = plan.task(key);
        let status = history.standing(results, key);
        let stored = results.by_key(key);
        let state = history.states.get(key).filter(|_| status != Standing::NotRun);
        let in_batch = || results.outcomes.get(state?.batch_of.as_ref()?)?.get(key)?.facts.as_ref();
        let facts = stored.and_then(|stored| results.facts(stored)).or_else(in_batch);
        let attempt = facts.map(|facts| facts.attempt).or(state.map(|state| state.attempt));
        let written = stored
            .into_iter()
            .flat_map(|stored| files(task, stored))
            .filter(|(entry, _)| entry.kind == Kind::File);
        let written = written.map(|(entry, path)| {
            let source = spec.output.join(path);
            LocalFile { path: source.to_string_lossy().into(), source, bytes: entry.size, sha256: None }
        });
        let values = task.into_iter().flat_map(|task| &task.item.values);
        Self {
            name: plan.describe(key),
            key: key.into(),
            status,
            error: (status == Standing::Failed).then(|| history.cause(results, key).into()),
            inputs: task
                .into_iter()
                .flat_map(|task| task.item.inputs())
                .map(|input| InputRecord::new(plan, input))
                .collect(),
            parameters: values.map(|(name, value)| (name.to_string(), value.clone())).collect(),
            results: written.collect(),
            node: facts.map(|facts| facts.node.clone()).or_else(|| state?.node.clone()),
            attempts: attempt.map(|last| history.earlier_attempts.get(key).unwrap_or(&0) + last + 1),
            seconds: facts.map(|facts| facts.took.as_millis() as f64 / 1e3),
            peak_memory_bytes: facts.and_then(|facts| facts.peak_bytes),
        }
    }
}
