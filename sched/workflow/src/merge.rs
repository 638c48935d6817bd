//! Carries workflows' progress from a replica that is being replaced into the current state.

use crate::names::{CLAIMS, CRON_WORKFLOWS, WORKFLOWS};
use crate::record::{CONSTANTS, NODES, Node, Phase, Records, Run, replace};
use crate::time;
use gaggle_sched::results::{includes, may_restore};
use gaggle_sched::state::{Expect, Key, Object, Store, Txn, Write};

const RECORDS_PER_TXN: usize = 2_000;
const BYTES_PER_TXN: usize = 2 << 20;

/// One round of the merge; see [`gaggle_sched::results::Merge`]. A finished node wins over an unfinished one.
pub fn merge(old: &Store, current: &Store) -> Vec<Txn> {
    let mut txns = Vec::new();
    for (key, workflow) in old.list(&WORKFLOWS, None).filter(|(_, workflow)| !workflow.is_terminating()) {
        let writes = match Records::of(current, &key) {
            Some(ours) if ours.workflow.uid() != workflow.uid() || ours.workflow.is_terminating() => continue,
            // It ran elsewhere, on Argo or before a backup. Only its status keeps it from running here.
            Some(ours) if old.get(&ours.run_key()).is_none() && ours.workflow.value()["status"].is_null() => {
                let status = workflow.value().get("status").filter(|status| status.is_object()).cloned();
                Vec::from_iter(status.map(|status| Write::status(key.clone(), ours.workflow, status)))
            }
            Some(ours) => merge_records(Records { store: old, key: &key, workflow }, ours),
            // Only a Workflow that a controller created is not restored from the clients' documents.
            None if workflow.owner_uids().next().is_some() => {
                Vec::from_iter(restore(old, current, &key, workflow))
            }
            None => continue,
        };
        txns.extend((!writes.is_empty()).then(|| writes.into()));
    }
    for (key, theirs) in old.list(&CRON_WORKFLOWS, None) {
        let last = |cron: &Object| time::parse(&cron.value()["status"]["lastScheduledTime"]);
        if let Some(ours) =
            current.get(&key).filter(|ours| ours.uid() == theirs.uid() && last(ours) < last(theirs))
        {
            txns.push(Write::status(key, ours, theirs.value()["status"].clone()).into());
        }
    }
    txns
}

fn restore(old: &Store, current: &Store, key: &Key, object: &Object) -> Option<Write> {
    let is_new =
        current.get(key).is_none() && !includes(old, current, object.revision()) && !object.is_terminating();
    (is_new && may_restore(current, key, object))
        .then(|| replace(current, key.clone(), object.value().clone()))
}

/// How far a node or a run got.
fn rank(phase: Phase) -> (bool, bool) {
    (phase.is_finished(), phase == Phase::Succeeded)
}

fn merge_records(theirs: Records, ours: Records) -> Vec<Write> {
    let (old, current) = (theirs.store, ours.store);
    let is_news = |record: &Object| !includes(old, current, record.revision());
    let Some(their_run) = theirs.run().filter(|_| old.get(&theirs.run_key()).is_some_and(|run| is_news(run)))
    else {
        return Vec::new();
    };
    let mut run =
        ours.run().as_deref().cloned().unwrap_or(Run { started: their_run.started, ..Run::default() });
    // Failures from before a retry on either side no longer count.
    let (they_retried, we_retried) = (their_run.retries > run.retries, their_run.retries < run.retries);
    let takes = |their: Phase, our: Option<Phase>| {
        (!we_retried || their == Phase::Succeeded) && our.map(rank) < Some(rank(their))
    };
    let (mut writes, mut bytes) = (Vec::new(), 0);
    if they_retried {
        for node in ours.nodes().iter().filter(|node| node.phase != Phase::Succeeded || node.in_exit) {
            run.totals.replace(Some(node), None);
            writes.push(Write::delete(ours.node_key(&node.path), Expect::Present));
        }
        writes.push(ours.put_run(&Run {
            retries: their_run.retries,
            started: their_run.started,
            totals: run.totals,
            outputs: run.outputs,
            ..Run::default()
        }));
        return writes;
    }
    writes.extend(theirs.owned(CLAIMS).filter_map(|(key, claim)| restore(old, current, key, claim)));
    // Members come before their groups, so a merge that is interrupted leaves no group without them.
    let mut nodes: Vec<_> = theirs.owned(NODES).collect();
    nodes.sort_by_key(|(_, record)| std::cmp::Reverse(record.value()["path"].as_str().map(str::len)));
    for (key, record) in theirs.owned(CONSTANTS).filter(|(key, _)| current.get(key).is_none()).chain(nodes) {
        if writes.len() >= RECORDS_PER_TXN || bytes >= BYTES_PER_TXN {
            break;
        }
        if key.resource == NODES {
            let Some(node) =
                record.typed::<Node>().filter(|node| !we_retried || (is_news(record) && !node.in_exit))
            else {
                continue;
            };
            let known = current.get(key).and_then(|known| known.typed::<Node>());
            if !takes(node.phase, known.as_ref().map(|known| known.phase)) {
                continue;
            }
            run.totals.replace(known.as_deref(), Some(&node));
            run.daemons.extend(node.is_daemoned().then(|| node.path.clone()));
        }
        bytes += record.value().to_string().len();
        writes.push(replace(current, key.clone(), record.value().clone()));
    }
    if !writes.is_empty() {
        let own = std::mem::replace(&mut run.outputs, their_run.outputs.clone());
        run.outputs.extend(own);
    } else if takes(their_run.phase, ours.run().map(|run| run.phase)) {
        run = Run { totals: run.totals, retries: run.retries, ..Run::clone(&their_run) };
    } else {
        return writes;
    }
    writes.push(ours.put_run(&Run { stale: true, ..run }));
    writes
}
