//! Runs tasks one after another: those that the leader's queue leases to the pod, or those of a [`batch`].
//!
//! | Thread | Job |
//! |---|---|
//! | The main one | Runs each [task](crate::task), and prepares the container for the next |
//! | [`queue`] | Asks for tasks, reads them, and ends the program |
//! | [`commit`] | Writes finished tasks to the volume |
//! | One more | Waits for the node's signal |
//!
//! They share only the [`Ledger`].

use crate::commit::{self, Writer};
use crate::container::{Condition, Container};
use crate::facts::Mark;
use crate::ledger::Ledger;
use crate::list::Task;
use crate::log::Log;
use crate::output::Durability;
use crate::paths::QUEUE_SOCKET;
use crate::record::{End, Entry};
use crate::settings::{NODE_VARIABLE, Settings};
use crate::shared::Shared;
use crate::socket::Socket;
use crate::sys::Signals;
use crate::task::{Attempt, Runner};
use crate::{INDEX_VARIABLE, batch, queue, variable};
use std::convert::Infallible;
use std::time::Duration;
use std::{io, process, thread};

/// The time for committing and reporting after a signal.
const STOP_GRACE: Duration = Duration::from_secs(1);

static LEDGER: Ledger = Ledger::new();

pub fn serve_queue(settings: Settings) -> io::Result<Infallible> {
    let children = begin()?;
    let mut container = Container::prepare(&settings)?;
    let counts_failures = settings.counts_failures;
    let mut runner = Runner::new(settings, container.directory(), children)?;
    thread::Builder::new().spawn(|| {
        let mut socket = Socket::new(QUEUE_SOCKET);
        process::exit(queue::serve(&LEDGER, |ask| socket.call(ask)))
    })?;
    thread::Builder::new().spawn(|| commit::serve(&LEDGER, &Writer::Node(variable(NODE_VARIABLE))))?;
    loop {
        let (lease, task) = LEDGER.begin();
        let (entry, condition) = run(&mut runner, &task, lease.attempt, None, Durability::Ordered);
        let condition = if condition == Condition::Reusable { container.restore() } else { condition };
        LEDGER.finish(entry, condition, counts_failures);
    }
}

/// Exits with 1 if a task has failed, so that the Job tries the batch again.
pub fn run_batch(settings: Settings) -> io::Result<Infallible> {
    let children = begin()?;
    let mut container = Shared::prepare(&settings)?;
    let counts_failures = settings.counts_failures;
    let mut runner = Runner::new(settings, container.directory(), children)?;
    let index = variable(INDEX_VARIABLE);
    let mut rest = batch::Rest::read(index, crate::attempt_of_pod())
        .unwrap_or_else(|error| crate::fail_to_read_list(&error));
    thread::Builder::new().spawn(move || {
        let code = queue::serve(&LEDGER, |ask| Ok(rest.answer(ask)));
        process::exit(code.max(rest.has_failed.into()))
    })?;
    thread::Builder::new().spawn(move || commit::serve(&LEDGER, &Writer::Batch(index)))?;
    loop {
        let (lease, task) = LEDGER.begin();
        let mark = container.has_leftovers().then_some(Mark::FoundFiles);
        let (entry, _) = run(&mut runner, &task, lease.attempt, mark, Durability::Synced);
        container.tidy()?;
        // No other container would take over.
        LEDGER.finish(entry, Condition::Reusable, counts_failures);
    }
}

fn begin() -> io::Result<Signals> {
    // Any other process could not end all that a task leaves running, without ending processes that are not a task's.
    if process::id() != 1 {
        crate::fail(
            "the worker must be process 1 of its container; give the pod a process namespace of its own",
        );
    }
    crate::catch_signals(|| {
        LEDGER.stop();
        thread::sleep(STOP_GRACE);
    })
}

/// There is no entry if the attempt was cancelled.
fn run(
    runner: &mut Runner,
    task: &Task,
    number: u32,
    mark: Option<Mark>,
    durability: Durability,
) -> (Option<Entry>, Condition) {
    let mut attempt = Attempt::new(task, number, Log::titled(&task.title));
    attempt.marks.extend(mark);
    let outcome = runner.run(&mut attempt, &|| LEDGER.is_cancelled());
    if LEDGER.is_cancelled() {
        attempt.log.close(Some("stopped".into()));
        return (None, attempt.condition);
    }
    attempt.log.close(outcome.as_ref().err().map(|cause| cause.message()));
    let end = match outcome {
        Ok(output) => output.keep(task, &LEDGER, durability),
        Err(cause) => Some(End::Failed(cause)),
    };
    (end.map(|end| runner.record(&attempt, end).encode()), attempt.condition)
}
