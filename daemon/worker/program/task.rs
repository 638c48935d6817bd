//! One attempt of a task: its inputs, its command, and whether it counts as done.

use crate::container::Condition;
use crate::facts::Mark;
use crate::inputs;
use crate::journal::Cause;
use crate::launch::Launcher;
use crate::list::Task;
use crate::log::Log;
use crate::memory::Memory;
use crate::output::Output;
use crate::processes::{BUFFER_BYTES, Cancelled, Observed, Watch};
use crate::record::{End, Record};
use crate::settings::{NODE_VARIABLE, Settings};
use crate::sys::Signals;
use crate::tree::{self, path_of};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, DirEntry, File};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};
use std::{env, io};

/// After a longer task a new container costs little, and it clears what no check sees.
const MAX_REUSED_AFTER: Duration = Duration::from_secs(10);

pub struct Runner {
    settings: Settings,
    directory: PathBuf,
    node: String,
    launcher: Launcher,
    memory: Memory,
    children: Signals,
    buffer: Vec<u8>,
}

/// What is known of an attempt.
pub struct Attempt<'a> {
    task: &'a Task,
    number: u32,
    pub log: Log,
    pub marks: Vec<Mark>,
    took: Duration,
    peak_bytes: Option<u64>,
    pub condition: Condition,
}

impl<'a> Attempt<'a> {
    pub fn new(task: &'a Task, number: u32, log: Log) -> Self {
        let condition = Condition::Reusable;
        Self { task, number, log, marks: Vec::new(), took: Duration::ZERO, peak_bytes: None, condition }
    }
}

impl Runner {
    pub fn new(settings: Settings, directory: &Path, children: Signals) -> io::Result<Self> {
        Ok(Self {
            launcher: Launcher::new(&settings, directory)?,
            settings,
            directory: directory.into(),
            node: crate::variable(NODE_VARIABLE),
            memory: Memory::find(),
            children,
            buffer: vec![0; BUFFER_BYTES],
        })
    }

    pub fn run(&mut self, attempt: &mut Attempt, is_cancelled: Cancelled) -> Result<Output, Cause> {
        let began = Instant::now();
        let outcome = self.try_run(attempt, is_cancelled).unwrap_or_else(|error| {
            attempt.log.note(format_args!(
                "cannot write the task's files on {}, or read its result: {error}",
                self.node
            ));
            attempt.condition = Condition::Spent;
            Err(Cause::Exit(1))
        });
        attempt.took = began.elapsed();
        if attempt.took > MAX_REUSED_AFTER {
            attempt.condition = Condition::Spent;
        }
        outcome
    }

    pub fn record<'a>(&'a self, attempt: &'a Attempt, end: End) -> Record<'a> {
        Record {
            key: &attempt.task.key,
            attempt: attempt.number,
            node: &self.node,
            took: attempt.took,
            peak_bytes: attempt.peak_bytes,
            marks: &attempt.marks,
            end,
            log: attempt.log.end(),
        }
    }

    /// The outer error is the worker's, and the inner one the task's.
    fn try_run(
        &mut self,
        attempt: &mut Attempt,
        is_cancelled: Cancelled,
    ) -> io::Result<Result<Output, Cause>> {
        let task = attempt.task;
        // The directory may have been made anew.
        env::set_current_dir(&self.directory)?;
        if inputs::are_gone(task) {
            attempt.log.note("its input was removed from the volume to make room; repeat the command");
            return Ok(Err(Cause::Exit(1)));
        }
        inputs::provide(task)?;
        let had = if task.prints_result { versions(&self.directory) } else { BTreeSet::new() };
        let observed = self.execute(attempt, is_cancelled)?;
        attempt.peak_bytes = observed.peak_bytes;
        attempt.marks.extend(observed.wrote_errors.then_some(Mark::WroteErrors));
        let has_kills = self.memory.has_new_kills();
        if has_kills || observed.has_survivors {
            attempt.condition = Condition::Spent;
        }
        Ok(match observed.failure.or_else(|| self.check_output(attempt, &had)) {
            Some(Cause::Timeout) => Err(Cause::Timeout),
            failure if has_kills && (failure.is_some() || !self.settings.allows_oom_kills) => {
                let outgrown =
                    self.memory.limit_bytes.filter(|limit| Some(*limit) < self.settings.most_memory);
                attempt.peak_bytes = outgrown.or(attempt.peak_bytes);
                Err(if outgrown.is_some() { Cause::Outgrown } else { Cause::Memory })
            }
            Some(cause) => Err(cause),
            None => {
                attempt.marks.extend(has_kills.then_some(Mark::LostProcess));
                Ok(Output::read(task)?)
            }
        })
    }

    fn execute(&mut self, attempt: &mut Attempt, is_cancelled: Cancelled) -> io::Result<Observed> {
        let task = attempt.task;
        tree::create_parent(path_of(&task.output))?;
        let (output_pipe, stdout): (_, OwnedFd) = match task.prints_result {
            true => (None, File::create(path_of(&task.output))?.into()),
            false => io::pipe().map(|(reader, writer)| (Some(reader), writer.into()))?,
        };
        let (error_pipe, stderr) = io::pipe()?;
        let command = match self.launcher.start(&task.words, stdout.as_fd(), stderr.as_fd()) {
            Ok(pid) => pid,
            Err(error) => {
                let name = String::from_utf8_lossy(task.words.first().map_or(&[], Vec::as_slice));
                attempt.log.note(format_args!("cannot run {name}: {error}"));
                let code = if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 };
                return Ok(Observed { failure: Some(Cause::Exit(code)), ..Observed::default() });
            }
        };
        drop((stdout, stderr));
        let watch = Watch {
            children: &self.children,
            pipes: [output_pipe, Some(error_pipe)],
            buffer: &mut self.buffer,
            log: &mut attempt.log,
            observed: Observed::default(),
        };
        Ok(watch.run(
            command,
            self.settings.timeout_seconds.map(Duration::from_secs),
            &self.memory,
            is_cancelled,
        ))
    }

    /// For a command that has succeeded. `had` is what its working directory had before.
    fn check_output(&self, attempt: &mut Attempt, had: &BTreeSet<Dated>) -> Option<Cause> {
        let output = path_of(&attempt.task.output);
        let Ok(metadata) = output.metadata() else {
            // The result's name may have a suffix.
            let parent = output.parent()?;
            let has_result = visible(parent).any(|entry| entry.path().exists());
            return (!has_result).then_some(Cause::NoOutput);
        };
        if !attempt.task.prints_result || metadata.len() > 0 {
            return None;
        }
        attempt.marks.push(Mark::Silent);
        let mut failure = None;
        for (name, _) in versions(&self.directory).difference(had).filter(|(name, _)| name != "__pycache__") {
            attempt.log.note(format_args!("new file: ./{}", name.display()));
            failure = Some(Cause::Misplaced);
        }
        failure
    }
}

/// A name, and the time of a regular file. One that a task writes anew counts as new.
type Dated = (OsString, Option<SystemTime>);

fn versions(directory: &Path) -> BTreeSet<Dated> {
    let modified = |entry: &DirEntry| {
        entry
            .file_type()
            .ok()
            .filter(|kind| kind.is_file())
            .and_then(|_| entry.metadata().ok()?.modified().ok())
    };
    visible(directory).map(|entry| (entry.file_name(), modified(&entry))).collect()
}

/// What a shell's `*` matches.
fn visible(directory: &Path) -> impl Iterator<Item = DirEntry> {
    let entries = fs::read_dir(directory).into_iter().flatten().map_while(Result::ok);
    entries.filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."))
}
