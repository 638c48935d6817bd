//! `--in-place`: serving the inputs while a submission runs.

use crate::plan::Submission;
use crate::run::Run;
use crate::runner::interface::{Namespace, Runner};
use anyhow::Result;
use gaggle_client_base::volume::serve::NamedFile;
use gaggle_client_base::workflow::POLL;
use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The source of a submission is back within this after its daemon has restarted.
const ABANDONED_AFTER: Duration = Duration::from_secs(15);

/// The source of one submission's inputs.
pub(crate) struct Supplier<'a> {
    pub run: &'a Run<'a>,
    pub runner: &'a dyn Runner,
    pub namespace: &'a dyn Namespace,
    pub submission: &'a Submission,
    /// Set once the submission was stopped because no command has its inputs.
    pub has_stopped: &'a Cell<bool>,
}

impl Supplier<'_> {
    /// Serves the inputs if this run has all of them. Otherwise a task would be told that its file does not exist, so
    /// that is left to the command that made the submission.
    pub(crate) async fn supply(self) -> Result<Infallible> {
        let Self { run: Run { plan, events, .. }, submission, .. } = self;
        if !submission.reads_in_place {
            return std::future::pending().await;
        }
        let keys =
            submission.members.as_ref().map_or_else(|| submission.keys.clone(), |members| members.concat());
        let tasks: Option<Vec<_>> = keys.iter().map(|key| plan.task(key)).collect();
        // A submission without tasks is related by its reduce step, whose key covers the references.
        if let Some(tasks) = tasks {
            let files: Vec<NamedFile> =
                tasks.into_iter().map(Some).chain([None]).flat_map(|task| plan.in_place(task)).collect();
            return self.namespace.serve(submission, files).await;
        }
        let name = submission.name();
        let mut served = Instant::now();
        while served.elapsed() < ABANDONED_AFTER {
            sleep(POLL).await;
            // A daemon that does not answer knows nothing of the source.
            if self.namespace.has_source(name).await.unwrap_or(true) {
                served = Instant::now();
            }
        }
        events.note(format!(
            "stopping {name}: no command serves its inputs, and some have changed or are not named here"
        ));
        self.has_stopped.set(true);
        self.runner.stop(name).await?;
        std::future::pending().await
    }
}
