//! One attempt of a task: its inputs, its command, and whether it counts as done.

use crate::container::Condition;
use crate::facts::Mark;
use crate::inputs;
use crate::journal::Cause;
use crate::launch::Launcher;
use crate::ledger::Ledger;
use crate::list::Task;
use crate::log::Log;
use crate::memory::Memory;
use crate::output::Output;
use crate::processes::{BUFFER_BYTES, Observed, Watch};
use crate::record::{End, Entry, Record};
use crate::settings::Settings;
use crate::sys::Signals;
use crate::tree::{self, path_of};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{env, io};

/// After a longer task a new container costs little, and it clears what no check sees.
const MAX_REUSED_AFTER: Duration = Duration::from_secs(10);

pub struct Runner {
    settings: Settings,
    directory: PathBuf,
    node: String,
    submission: String,
    launcher: Launcher,
    memory: Memory,
    children: Signals,
    buffer: Vec<u8>,
}

/// What is known of the running attempt.
struct Attempt<'a> {
    task: &'a Task,
    log: Log<'a>,
    marks: Vec<Mark>,
    peak_bytes: Option<u64>,
    condition: Condition,
}

impl Runner {
    pub fn new(
        settings: Settings,
        directory: &Path,
        node: String,
        submission: String,
        children: Signals,
    ) -> io::Result<Self> {
        let launcher = Launcher::new(&settings, directory)?;
        let buffer = vec![0; BUFFER_BYTES];
        Ok(Self {
            settings,
            directory: directory.into(),
            node,
            submission,
            launcher,
            memory: Memory::find(),
            children,
            buffer,
        })
    }

    /// There is no entry if the attempt was cancelled.
    pub fn run(&mut self, task: &Task, number: u32, ledger: &Ledger) -> (Option<Entry>, Condition) {
        let log = Log::new(&task.title);
        let mut attempt =
            Attempt { task, log, marks: Vec::new(), peak_bytes: None, condition: Condition::Reusable };
        let began = Instant::now();
        let outcome = self.try_run(&mut attempt, ledger).unwrap_or_else(|error| {
            attempt.log.note(format_args!(
                "cannot write the task's files on {}, or read its result: {error}",
                self.node
            ));
            attempt.condition = Condition::Spent;
            Err(Cause::Exit(1))
        });
        let took = began.elapsed();
        let Attempt { mut log, marks, peak_bytes, condition, .. } = attempt;
        let condition = if took > MAX_REUSED_AFTER { Condition::Spent } else { condition };
        if ledger.is_cancelled() {
            log.close(Some("stopped".into()));
            return (None, condition);
        }
        log.close(outcome.as_ref().err().map(|cause| cause.message()));
        let end = match outcome {
            Ok(output) => output.keep(task, &self.submission, ledger),
            Err(cause) => Some(End::Failed(cause)),
        };
        let Self { node, .. } = self;
        let record = |end| Record {
            key: &task.key,
            attempt: number,
            node,
            took,
            peak_bytes,
            marks: &marks,
            end,
            log: log.end(),
        };
        (end.map(|end| record(end).encode()), condition)
    }

    /// The outer error is the worker's, and the inner one the task's.
    fn try_run(&mut self, attempt: &mut Attempt, ledger: &Ledger) -> io::Result<Result<Output, Cause>> {
        let task = attempt.task;
        // The directory may have been made anew.
        env::set_current_dir(&self.directory)?;
        if inputs::are_gone(task) {
            attempt.log.note("its input was removed from the volume to make room; repeat the command");
            return Ok(Err(Cause::Exit(1)));
        }
        inputs::provide(task)?;
        let had = if task.prints_result { visible_names(&self.directory) } else { BTreeSet::new() };
        let observed = self.execute(attempt, ledger)?;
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

    fn execute(&mut self, attempt: &mut Attempt, ledger: &Ledger) -> io::Result<Observed> {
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
        Ok(watch.run(command, self.settings.timeout_seconds.map(Duration::from_secs), &self.memory, ledger))
    }

    /// For a command that has succeeded. `had` is what its working directory had before.
    fn check_output(&self, attempt: &mut Attempt, had: &BTreeSet<OsString>) -> Option<Cause> {
        let output = path_of(&attempt.task.output);
        let Ok(metadata) = output.metadata() else {
            // The result's name may have a suffix.
            let parent = output.parent()?;
            let has_result = visible_names(parent).iter().any(|name| parent.join(name).exists());
            return (!has_result).then_some(Cause::NoOutput);
        };
        if !attempt.task.prints_result || metadata.len() > 0 {
            return None;
        }
        attempt.marks.push(Mark::Silent);
        let mut failure = None;
        for name in visible_names(&self.directory).difference(had).filter(|name| *name != "__pycache__") {
            attempt.log.note(format_args!("new file: ./{}", name.display()));
            failure = Some(Cause::Misplaced);
        }
        failure
    }
}

/// What a shell's `*` matches.
fn visible_names(directory: &Path) -> BTreeSet<OsString> {
    let names =
        fs::read_dir(directory).into_iter().flatten().map_while(Result::ok).map(|entry| entry.file_name());
    names.filter(|name| !name.as_encoded_bytes().starts_with(b".")).collect()
}
