//! The worker: process 1 of a pod, which leases tasks from the leader's queue and runs them one after another.
//!
//! | Thread | Job |
//! |---|---|
//! | The main one | Runs each [`task`], and makes the [`container`] look new again |
//! | [`queue`] | Talks to the leader, reads the leased tasks, and ends the program |
//! | [`commit`] | Writes finished tasks to the volume |
//! | [`await_stop`] | Waits for the node's signal |
//!
//! They share only the [`ledger`].

#[allow(dead_code)]
#[path = "../src/facts.rs"]
mod facts;
#[allow(dead_code)]
#[path = "../src/journal.rs"]
mod journal;
#[allow(dead_code)]
#[path = "../src/list.rs"]
mod list;
#[allow(dead_code)]
#[path = "../src/overlay/mounts.rs"]
mod mounts;
#[allow(dead_code)]
#[path = "../src/paths.rs"]
mod paths;
#[path = "../src/protocol.rs"]
mod protocol;
#[path = "../src/settings.rs"]
mod settings;
#[path = "../src/overlay/version.rs"]
mod version;
#[path = "../src/wire.rs"]
mod wire;

mod commit;
mod container;
mod digits;
mod inputs;
mod launch;
mod ledger;
mod log;
mod memory;
mod output;
mod processes;
mod queue;
mod record;
mod root;
mod socket;
mod sys;
mod task;
mod tree;
mod unpack;
mod workdir;

use container::{Condition, Container};
use ledger::Ledger;
use settings::{NODE_VARIABLE, SUBMISSION_VARIABLE, Settings};
use std::convert::Infallible;
use std::fmt::Display;
use std::io::{self, Write};
use std::time::Duration;
use std::{env, fs, process, thread};
use sys::Signals;
use task::Runner;
use wire::Wire;

/// As a shell reports SIGTERM.
const STOPPED: i32 = 143;
/// The time for committing and reporting after a signal.
const STOP_GRACE: Duration = Duration::from_secs(1);

static LEDGER: Ledger = Ledger::new();

fn main() {
    if env::args_os().nth(1).is_some_and(|word| word == settings::UNPACK) {
        return unpack::run().unwrap_or_else(|error| {
            fail(format_args!("cannot read the tasks' results: {error}; repeat the command"))
        });
    }
    // Only process 1 adopts all that a task leaves running, and any other would kill processes that are not a task's.
    if process::id() != 1 {
        eprintln!(
            "the worker must be process 1 of its container; give the pod a process namespace of its own"
        );
        process::exit(1);
    }
    let Err(error) = run();
    fail(format_args!(
        "the worker cannot go on: {error}; check the free space on this node, and that the image has no files in /gaggle"
    ));
}

fn run() -> io::Result<Infallible> {
    // The threads inherit the mask that these set.
    let stops = Signals::catch(&[sys::SIGTERM, sys::SIGINT])?;
    let children = Signals::catch(&[sys::SIGCHLD])?;
    let settings = env::args_os().nth(1).and_then(|word| Settings::take(&mut word.as_encoded_bytes()));
    let settings =
        settings.unwrap_or_else(|| fail("the worker cannot read its settings; update gaggle on this node"));
    let variable =
        |name| env::var(name).unwrap_or_else(|_| fail(format_args!("the worker's pod must set {name}")));
    let node = variable(NODE_VARIABLE);
    let submission = variable(SUBMISSION_VARIABLE);
    thread::Builder::new().spawn(move || await_stop(&stops))?;
    let mut container = Container::prepare(&settings)?;
    let counts_failures = settings.counts_failures;
    let mut runner = Runner::new(settings, container.directory(), node.clone(), submission, children)?;
    thread::Builder::new().spawn(|| queue::serve(&LEDGER))?;
    thread::Builder::new().spawn(move || commit::serve(&LEDGER, &node))?;
    loop {
        let (lease, task) = LEDGER.begin();
        let (entry, condition) = runner.run(&task, lease.attempt, &LEDGER);
        let condition = if condition == Condition::Reusable { container.restore() } else { condition };
        LEDGER.finish(entry, condition, counts_failures);
    }
}

fn await_stop(stops: &Signals) {
    // A task's `kill 1` has a sender in this namespace.
    while stops.next_sender().is_ok_and(|sender| sender != 0) {}
    LEDGER.stop();
    thread::sleep(STOP_GRACE);
    process::exit(STOPPED);
}

/// Ends the pod with this message. The leader gives its tasks to other workers.
fn fail(message: impl Display) -> ! {
    _ = writeln!(io::stderr(), "{message}");
    _ = fs::write("/dev/termination-log", format!("{message}\n"));
    process::exit(1)
}

/// For a write to the run's volume.
fn fail_to_store(what: &str, error: &io::Error) -> ! {
    fail(format_args!(
        "cannot store {what} in the volume: {error}; make sure that the volume and the nodes' disks have space, and repeat the command"
    ))
}
