//! The worker: process 1 of a pod, which supervises its tasks. By its [`Role`] it runs a [`series`] of them, or one [`alone`].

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

mod alone;
mod batch;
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
mod series;
mod shared;
mod socket;
mod sys;
mod task;
mod tree;
mod unpack;
mod workdir;

use settings::{ATTEMPT_VARIABLE, Role, Settings};
use std::fmt::Display;
use std::io::{self, Write};
use std::str::FromStr;
use std::{env, fs, process, thread};
use sys::Signals;
use wire::Wire;

/// As a shell reports SIGTERM.
const STOPPED: i32 = 143;
/// Kubernetes sets it in the pods of an Indexed Job.
const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";

fn main() {
    let mut words = env::args_os().skip(1);
    let role = words.next().and_then(|word| Role::parse(word.to_str()?));
    let settings = words.next().and_then(|word| Settings::take(&mut word.as_encoded_bytes()));
    let ended = match (role, settings) {
        (Some(Role::Unpack), _) => {
            return unpack::run().unwrap_or_else(|error| {
                fail(format_args!("cannot read the tasks' results: {error}; repeat the command"))
            });
        }
        (Some(Role::Queue), Some(settings)) => series::serve_queue(settings),
        (Some(Role::Batch), Some(settings)) => series::run_batch(settings),
        (Some(Role::Job), Some(settings)) => alone::run_indexed(settings),
        (Some(Role::Task), Some(settings)) => {
            alone::parse(words).and_then(|it| alone::run_given(settings, &it))
        }
        (Some(Role::Shell), Some(settings)) => {
            alone::parse(words).and_then(|it| alone::enter(&settings, &it))
        }
        _ => fail("the worker cannot read its settings; update gaggle on this node"),
    };
    let Err(error) = ended;
    fail(format_args!(
        "the worker cannot go on: {error}; check the free space on this node, and that the image has no files in /gaggle"
    ));
}

/// Ends the program after `tidy` once the node tells it to stop, so that a task that is told to stop cannot pass for finished.
/// Returns the signals of children. It comes before any thread is started, since those inherit the mask.
fn catch_signals(tidy: fn()) -> io::Result<Signals> {
    let stops = Signals::catch(&[sys::SIGTERM, sys::SIGINT])?;
    let children = Signals::catch(&[sys::SIGCHLD])?;
    thread::Builder::new().spawn(move || {
        // A task's `kill 1` has a sender in this namespace.
        while stops.next_sender().is_ok_and(|sender| sender != 0) {}
        tidy();
        process::exit(STOPPED);
    })?;
    Ok(children)
}

fn variable<T: FromStr>(name: &str) -> T {
    let value = env::var(name).ok().and_then(|value| value.parse().ok());
    value.unwrap_or_else(|| fail(format_args!("the worker's pod must set {name}")))
}

/// That of a pod with a task or a batch of its own.
fn attempt_of_pod() -> u32 {
    env::var(ATTEMPT_VARIABLE).ok().and_then(|value| value.parse().ok()).unwrap_or(0)
}

/// Ends the pod with this message. Its tasks are left to other pods.
fn fail(message: impl Display) -> ! {
    _ = writeln!(io::stderr(), "{message}");
    terminate(1, message)
}

/// The message becomes part of the pod's status.
fn terminate(code: i32, message: impl Display) -> ! {
    _ = fs::write("/dev/termination-log", format!("{message}\n"));
    process::exit(code)
}

fn fail_to_read_list(error: &io::Error) -> ! {
    fail(format_args!("cannot read the task list in the volume: {error}; repeat the command"))
}

/// For a write to the run's volume.
fn fail_to_store(what: &str, error: &io::Error) -> ! {
    fail(format_args!(
        "cannot store {what} in the volume: {error}; make sure that the volume and the nodes' disks have space, and repeat the command"
    ))
}
