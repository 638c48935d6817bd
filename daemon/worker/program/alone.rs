//! Runs a task that has its pod to itself. [`TASK`] is its directory in the volume, and the pod ends as the task does.

use crate::journal::Cause;
use crate::launch;
use crate::list::Task;
use crate::log::Log;
use crate::output::{self, Durability, Output};
use crate::paths::{JOB_LIST, LOG, RESULTS, SUBMISSION, TASK};
use crate::record::End;
use crate::settings::{POD_VARIABLE, Settings};
use crate::task::{Attempt, Runner};
use crate::tree::{self, path_of};
use crate::workdir::Workdir;
use crate::{INDEX_VARIABLE, queue, sys, terminate, variable, wire};
use std::convert::Infallible;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{self, Command};

/// With [`LOG`], they fit a file's name.
const MAX_FACTS_CHARS: usize = 250;
/// As `timeout` reports it.
const TIMED_OUT: i32 = 124;
/// As a shell reports SIGKILL.
const KILLED: i32 = 137;

/// The task in the pod's arguments.
pub fn parse(words: impl Iterator<Item = OsString>) -> io::Result<Task> {
    let mut words = words.map(|word| unescape(word.as_encoded_bytes()));
    let (prints, output) = words.next().zip(words.next()).ok_or(io::ErrorKind::InvalidInput)?;
    Ok(Task { prints_result: prints == b"true", output, words: words.collect(), ..Task::default() })
}

fn unescape(mut word: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    while let [first, ..] = word {
        let digits = word.strip_prefix(br"\0").and_then(|rest| str::from_utf8(rest.get(..3)?).ok());
        let escaped = digits.and_then(|digits| u8::from_str_radix(digits, 8).ok());
        bytes.push(escaped.unwrap_or(*first));
        word = &word[if escaped.is_some() { 5 } else { 1 }..];
    }
    bytes
}

/// In a Workflow, whose pod mounts the task's directory.
pub fn run_given(settings: Settings, task: &Task) -> io::Result<Infallible> {
    output::clear(TASK.as_ref())?;
    run(settings, task, Durability::Ordered)?;
    process::exit(0)
}

/// In a Job. Each attempt writes to a directory of its own, which is renamed into place once it is on disk. So a marker is proof of
/// success, and a pod that outlives its Job harms no other.
pub fn run_indexed(settings: Settings) -> io::Result<Infallible> {
    let task = listed(variable(INDEX_VARIABLE)).unwrap_or_else(|error| crate::fail_to_read_list(&error));
    let result = Path::new(RESULTS).join(&task.key);
    if output::marker(&result).symlink_metadata().is_ok() {
        process::exit(0);
    }
    let attempts = Path::new(RESULTS).join(".attempts").join(&task.key);
    let own = attempts.join(variable::<String>(POD_VARIABLE));
    let made =
        tree::remove(&result).and_then(|()| tree::remove(&attempts)).and_then(|()| fs::create_dir_all(&own));
    stored(made);
    symlink(&own, TASK)?;
    run(settings, &task, Durability::Synced)?;
    stored(fs::rename(&own, result));
    _ = tree::remove(&attempts);
    process::exit(0)
}

/// For `--shell`. The client sends a line once it is attached, so that it misses no output.
pub fn enter(settings: &Settings, task: &Task) -> io::Result<Infallible> {
    // What follows the line is for the shell, so it must not be read into a buffer.
    let mut input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut byte = [0];
    while byte != *b"\n" {
        input.read_exact(&mut byte)?;
    }
    let directory = Workdir::prepare(settings)?.path;
    tree::create_parent(path_of(&task.output))?;
    let (name, arguments) = task.words.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::new(path_of(name));
    command.args(arguments.iter().map(|word| path_of(word))).current_dir(&directory);
    let error = command.env_clear().envs(launch::variables(settings, &directory)?).exec();
    crate::fail(format_args!("cannot run {}: {error}", path_of(name).display()))
}

fn listed(index: usize) -> io::Result<Task> {
    let mut list = BufReader::new(File::open(Path::new(SUBMISSION).join(JOB_LIST))?);
    for _ in 0..index {
        wire::read::<Vec<u8>>(&mut list, queue::MAX_TASK_BYTES)?;
    }
    wire::read(&mut list, queue::MAX_TASK_BYTES)
}

/// Returns only if the task is done, and marked so.
fn run(settings: Settings, task: &Task, durability: Durability) -> io::Result<()> {
    let children = crate::catch_signals(|| {})?;
    // A webhook may have given the pod's containers one process namespace.
    if process::id() != 1 {
        sys::adopt_orphans()?;
    }
    let directory = Workdir::prepare(&settings)?.path;
    let timeout = settings.timeout_seconds.unwrap_or_default();
    let mut runner = Runner::new(settings, &directory, children)?;
    let mut attempt = Attempt::new(task, crate::attempt_of_pod(), Log::plain());
    let output = runner.run(&mut attempt, &|| false).unwrap_or_else(|cause| match cause {
        Cause::Exit(code) => process::exit(code.into()),
        Cause::Timeout => terminate(TIMED_OUT, format_args!("{} after {timeout} s", cause.message())),
        Cause::Memory | Cause::Outgrown => terminate(KILLED, cause.message()),
        Cause::NoOutput | Cause::Misplaced | Cause::Unfinished => terminate(1, cause.message()),
    });
    let facts = runner.record(&attempt, End::Stored).facts();
    stored(mark_done(&output, durability, &facts, attempt.log.end()));
    Ok(())
}

fn mark_done(output: &Output, durability: Durability, facts: &str, log: &[u8]) -> io::Result<()> {
    if durability == Durability::Synced {
        output.sync()?;
    }
    let mut file = File::create(format!("{TASK}/{LOG}{facts:.MAX_FACTS_CHARS$}"))?;
    file.write_all(log)?;
    // The log is still open when the marker is closed, so both share one commit.
    sys::close_checked(File::create(output::marker(TASK.as_ref()))?)?;
    sys::close_checked(file)
}

fn stored(written: io::Result<()>) {
    written.unwrap_or_else(|error| crate::fail_to_store("the result", &error));
}
