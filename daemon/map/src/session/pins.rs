//! Keeps what a run needs in the volume from being evicted or pruned.
//!
//! A session has a pin for its results, and each submission one for these and its inputs. Without a pin the run goes on:
//! nothing is removed from a volume that has a Workflow without one. But a submission whose pin finds no room is not made.

use crate::cluster::{is_full, unique_name};
use crate::manifest::builds;
use crate::plan::Provider;
use crate::plan::layout::{BATCHES, INCLUDES, INPUTS, REFERENCES, TASKS};
use crate::plan::retention::Pin;
use crate::plan::{Plan, Task, Work};
use crate::run::Run;
use crate::store::{Location, MapVolume, PIN_LIFETIME, pin_path};
use anyhow::Result;
use axum::http::Method;
use gaggle_workflow::pool::reduce_key;
use k8s_openapi::jiff::Timestamp;
use std::cell::RefCell;
use std::collections::{BTreeSet, HashSet};
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A pin that cannot be removed in this time is left to expire.
const REMOVED_WITHIN: Duration = Duration::from_secs(3);

pub(crate) struct Pins<'a> {
    run: &'a Run<'a>,
    /// Those that no Workflow keeps alive.
    own: RefCell<BTreeSet<String>>,
}

fn of_results(plan: &Plan, reduce: Option<&str>) -> Pin {
    let mut pin = Pin::default();
    pin.add(None, BATCHES, &plan.recipe);
    plan.tasks.iter().flat_map(Task::keys).chain(reduce).for_each(|key| pin.add(None, TASKS, key));
    pin
}

fn of_work(plan: &Plan, work: &Work<'_>) -> Pin {
    let mut pin = of_results(plan, work.reduce.as_ref().map(|reduce| reduce.key.as_str()));
    plan.files.working_directories(work.reduce.is_some()).for_each(|(hash, _)| pin.add(None, INCLUDES, hash));
    plan.uploaded_references().for_each(|placed| pin.add(None, REFERENCES, &placed.hash));
    if work.provider == Provider::Client {
        pin.add(None, INPUTS, &builds::HASH);
    }
    if let Some(reduce) = &work.reduce {
        (1..=work.placement.allow_fails)
            .for_each(|failed| pin.add(None, TASKS, &reduce_key(&reduce.key, failed)));
        pin.add(None, INPUTS, &reduce.list);
        let local = reduce.elsewhere.values().filter(|stored| stored.packed.is_none());
        local.for_each(|stored| pin.add(None, INPUTS, &stored.hash()));
    }
    for (pod, tasks) in work.pods() {
        let places = tasks.iter().flat_map(|task| plan.uploads(task));
        places.for_each(|placed| pin.add(Some(&pod), INPUTS, &placed.hash));
    }
    pin
}

impl<'a> Pins<'a> {
    pub(crate) fn new(run: &'a Run<'a>) -> Self {
        Self { run, own: RefCell::default() }
    }

    fn volume(&self) -> Option<MapVolume<'a>> {
        self.run.volume.store.map_volume()
    }

    /// Comes before these results are looked up. With `reduce`, only that of the reduce step is pinned.
    pub(crate) async fn hold_results(&self, reduce: Option<&str>) -> Result<()> {
        let pin = reduce.map_or_else(
            || of_results(self.run.plan, None),
            |key| {
                let mut pin = Pin::default();
                pin.add(None, TASKS, key);
                pin
            },
        );
        let name = unique_name("command");
        match self.hold(&name, self.try_write(&name, &pin)).await {
            // A full volume must still give its results.
            held if is_full(&held) => Ok(()),
            held => held,
        }
    }

    /// Comes before the upload.
    pub(crate) async fn hold_work(&self, work: &Work<'_>) -> Result<()> {
        let write = async {
            let pin = of_work(self.run.plan, work).to_text();
            self.run.volume.store.write(&self.at(&work.name), pin.into()).await
        };
        self.hold(&work.name, write).await
    }

    /// A failed `write` is an error only if it found no room.
    async fn hold(&self, name: &str, write: impl Future<Output = Result<()>>) -> Result<()> {
        let Some(volume) = self.volume() else { return Ok(()) };
        if !self.run.volume.store.is_writable().await? {
            return Ok(());
        }
        self.own.borrow_mut().insert(name.to_owned());
        let written = tokio::select! {
            biased;
            written = write => written,
            // The write would take most of a minute to fail.
            () = self.run.volume.store.majority_lost() => return Ok(()),
        };
        if is_full(&written) {
            return written;
        }
        if written.is_ok() {
            // A user who may not read Leases has only the pin.
            _ = volume.await_removers().await;
        }
        Ok(())
    }

    fn at(&self, name: &str) -> Location {
        self.run.volume.root.join(pin_path(name))
    }

    async fn try_write(&self, name: &str, pin: &Pin) -> Result<()> {
        self.run.volume.store.try_write(&self.at(name), pin.to_text().into()).await
    }

    /// From now on the pin lasts as long as its Workflow runs.
    pub(crate) fn pass_on(&self, submission: &str) {
        self.own.borrow_mut().remove(submission);
    }

    /// Unpins the inputs that only these pods of a submission have needed.
    pub(crate) async fn release_inputs(&self, submission: &str, ended: &HashSet<String>) -> Result<()> {
        let Some(volume) = self.volume() else { return Ok(()) };
        let mut pin = Pin::parse(&String::from_utf8_lossy(&volume.at(&pin_path(submission))?.read().await?));
        if pin.release(ended) { self.try_write(submission, &pin).await } else { Ok(()) }
    }

    pub(crate) async fn remove(&self, name: &str) {
        if let Some(volume) = self.volume() {
            _ = timeout(REMOVED_WITHIN, volume.remove(&pin_path(name))).await;
        }
    }

    /// Keeps this command's pins alive while `work` goes on, and then removes them.
    pub(crate) async fn during<T>(&self, work: impl Future<Output = T>) -> T {
        let done = tokio::select! {
            biased;
            done = work => done,
            never = self.renew() => match never {},
        };
        let own = self.own.take();
        futures::future::join_all(own.iter().map(|name| self.remove(name))).await;
        done
    }

    async fn renew(&self) -> Infallible {
        let Some(volume) = self.volume() else { return std::future::pending().await };
        loop {
            sleep(PIN_LIFETIME / 12).await;
            let own = self.own.borrow().clone();
            for at in own.iter().filter_map(|name| volume.at(&pin_path(name)).ok()) {
                let now = Timestamp::now().as_nanosecond().to_string();
                // The next round makes up for a failure.
                _ = at.change(Method::PUT, at.query().with("attributes", "true").with("mtime_ns", now)).await;
            }
        }
    }
}
