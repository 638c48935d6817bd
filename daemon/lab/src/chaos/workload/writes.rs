//! Clients and watchers of ConfigMaps, whose history is recorded and judged.

use super::{Ending, Findings, Scene, Workload};
use crate::bench::poll;
use crate::history::access::Access;
use crate::history::check::{describe, durable, judge, operations::Operations};
use crate::history::clients::{Client, Stop, collection, generations, prepare, probe};
use crate::history::record::{Entry, Recorder};
use crate::history::tally::Tally;
use crate::history::watchers::{Watcher, holds};
use crate::seed::Seed;
use anyhow::{Result, ensure};
use serde_json::json;
use std::thread::ScopedJoinHandle;
use std::time::Duration;

/// Enough to collide on three registers all the time.
const CLIENTS: usize = 5;
const WATCHERS: usize = 3;
/// From the end of the faults until an object can be written.
const WRITABLE: Duration = Duration::from_secs(20);
/// From then until every node holds the same, with everything that was acknowledged.
const AGREE: Duration = Duration::from_secs(30);
/// From the last write until every watcher has seen it.
const WATCHED: Duration = Duration::from_secs(60);
/// The object that ends the watchers.
const LAST: &str = "last";

pub(super) struct Writes {
    recorder: Recorder,
    generations: usize,
}

impl Writes {
    pub(super) fn start(scene: &Scene) -> Result<Self> {
        let generations = generations(scene.time);
        prepare(&scene.cluster.access, generations)?;
        Ok(Self { recorder: Recorder::create(&scene.report_dir.join("history.jsonl"))?, generations })
    }
}

impl Workload for Writes {
    fn run(&self, scene: &Scene, ending: &Ending) -> Result<Findings> {
        let access = &scene.cluster.access;
        let recorder = &self.recorder;
        let seed = Seed::new(scene.seed);
        let watched = &Stop::default();
        std::thread::scope(|scope| {
            let watchers: Vec<_> = (0..WATCHERS)
                .map(|number| Watcher::new(access, recorder, number, &seed))
                .map(|mut watcher| scope.spawn(move || watcher.run(LAST, watched)))
                .collect();
            std::thread::scope(|scope| {
                for number in 0..CLIENTS {
                    let mut client = Client::new(access, recorder, number, &seed, self.generations);
                    scope.spawn(move || client.run(&ending.faults));
                }
            });
            let ended = ending.wait().and_then(|()| finish(access, recorder)).and_then(|()| {
                poll(WATCHED, "every watcher to see the last write", || {
                    Ok(watchers.iter().all(ScopedJoinHandle::is_finished).then_some(()))
                })
            });
            watched.stop();
            ended
        })?;
        let history = recorder.history()?;
        let described = judge(&history).into_iter().map(|violation| describe(&history, &[violation]));
        Ok(Findings {
            summary: Tally::of(&history).to_string(),
            violations: described.map(|text| text.trim_start_matches("\n* ").trim_end().to_owned()).collect(),
        })
    }

    fn note_fault(&self, fault: &str) {
        self.recorder.fault(fault);
    }
}

/// Checks that writes still work, records what each node holds, and makes the write that the watchers wait for.
fn finish(access: &Access, recorder: &Recorder) -> Result<()> {
    ensure!(recorder.has_room(), "the history is full: use fewer --minutes");
    probe(access, recorder, CLIENTS, WRITABLE)?;
    agree(access, recorder)?;
    access
        .create(&collection(), &json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": LAST}}))
}

/// Waits until every node holds the same and nothing that was acknowledged is missing, and records what they hold.
/// If that never happens, the checkers say what is wrong with the last attempt.
fn agree(access: &Access, recorder: &Recorder) -> Result<()> {
    let mut history = recorder.history()?;
    let length = history.entries.len();
    let mut last = Vec::new();
    let agreed = poll(AGREE, "every node to hold all that was acknowledged", || {
        last = (1..=access.desktops()).map(|node| holds(access, node)).collect::<Result<Vec<_>>>()?;
        history.entries.truncate(length);
        let at_us = recorder.now_us();
        history.entries.extend(last.iter().enumerate().map(|(index, items)| Entry::Final {
            at_us,
            desktop: index + 1,
            items: items.clone(),
        }));
        let good = Operations::of(&history).is_ok_and(|operations| durable::check(&operations).is_empty());
        Ok(good.then_some(()))
    });
    if last.is_empty() {
        return agreed;
    }
    for (index, items) in last.into_iter().enumerate() {
        recorder.last(index + 1, items);
    }
    Ok(())
}
