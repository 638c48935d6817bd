//! Watches the processes of a task until none is left: their output, their time and their memory.

use crate::journal::Cause;
use crate::log::Log;
use crate::memory::Memory;
use crate::sys::{self, Reaped, Signals};
use std::io::{PipeReader, Read};
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The watch wakes for every sample, so a longer gap means that the pod was frozen.
const MAX_COUNTED_GAP: Duration = Duration::from_secs(2);
/// For processes that outlast the command.
const BACKGROUND_GRACE: Duration = Duration::from_secs(10);
const KILL_PATIENCE: Duration = Duration::from_secs(5);
/// What a pipe holds.
pub const BUFFER_BYTES: usize = 64 << 10;

/// Whether the task must end at once. SIGCHLD announces that.
pub type Cancelled<'a> = &'a dyn Fn() -> bool;

/// What was seen of a task's processes.
#[derive(Default)]
pub struct Observed {
    pub failure: Option<Cause>,
    pub peak_bytes: Option<u64>,
    pub wrote_errors: bool,
    /// A process could not be killed.
    pub has_survivors: bool,
}

pub struct Watch<'a> {
    pub children: &'a Signals,
    /// Standard output and standard error, until their end.
    pub pipes: [Option<PipeReader>; 2],
    pub buffer: &'a mut [u8],
    pub log: &'a mut Log,
    pub observed: Observed,
}

impl Watch<'_> {
    /// `command` is the ID of the first process.
    pub fn run(
        mut self,
        command: i32,
        timeout: Option<Duration>,
        memory: &Memory,
        is_cancelled: Cancelled,
    ) -> Observed {
        let timeout = timeout.unwrap_or(Duration::MAX);
        let mut grace_end = Duration::MAX;
        let mut next_sample = SAMPLE_INTERVAL;
        let mut largest_process = None;
        let mut age = Duration::ZERO;
        let mut woke = Instant::now();
        let has_children = loop {
            match sys::reap() {
                Reaped::NoChildren => break false,
                Reaped::Child { pid, code, peak_bytes } => {
                    largest_process = largest_process.max(Some(peak_bytes));
                    // A later process can get the same ID.
                    if pid == command && grace_end == Duration::MAX {
                        self.observed.failure = (code != 0).then_some(Cause::Exit(code));
                        grace_end = age + BACKGROUND_GRACE;
                    }
                    continue;
                }
                Reaped::AllRunning if self.observed.failure.is_some() || is_cancelled() => break true,
                Reaped::AllRunning => {}
            }
            if age >= timeout.min(grace_end) {
                self.observed.failure = Some(if age >= timeout { Cause::Timeout } else { Cause::Unfinished });
                break true;
            }
            if age >= next_sample {
                self.observed.peak_bytes = self.observed.peak_bytes.max(memory.used_bytes());
                self.log.end_second();
                next_sample = age + SAMPLE_INTERVAL;
            }
            self.wait(next_sample.min(timeout).min(grace_end) - age);
            let now = Instant::now();
            age += MAX_COUNTED_GAP.min(now - woke);
            woke = now;
        };
        self.observed.has_survivors = has_children && !self.kill(command);
        // The limit is for a survivor that keeps writing.
        let draining = Instant::now();
        while self.pipes.iter().any(Option::is_some)
            && draining.elapsed() < KILL_PATIENCE
            && self.wait(Duration::ZERO)
        {}
        Observed { peak_bytes: self.observed.peak_bytes.or(largest_process), ..self.observed }
    }

    /// Whether all processes are gone.
    fn kill(&mut self, command: i32) -> bool {
        let began = Instant::now();
        while began.elapsed() < KILL_PATIENCE {
            match sys::reap() {
                Reaped::NoChildren => return true,
                Reaped::Child { .. } => {}
                Reaped::AllRunning => {
                    sys::kill_task(command);
                    self.wait(SAMPLE_INTERVAL);
                }
            }
        }
        false
    }

    /// Waits for output or SIGCHLD, and returns whether any has come.
    fn wait(&mut self, timeout: Duration) -> bool {
        let [stdout, stderr] = self.pipes.each_ref().map(|pipe| pipe.as_ref().map(AsFd::as_fd));
        let ready @ [has_output, has_errors, has_signal] =
            sys::readable([stdout, stderr, Some(self.children.as_fd())], timeout);
        if has_output {
            self.copy(0);
        }
        if has_errors {
            self.observed.wrote_errors |= self.copy(1) > 0;
        }
        if has_signal {
            _ = self.children.next_sender();
        }
        ready.contains(&true)
    }

    fn copy(&mut self, index: usize) -> usize {
        let length = self.pipes[index].as_mut().and_then(|pipe| pipe.read(self.buffer).ok()).unwrap_or(0);
        match length {
            0 => self.pipes[index] = None,
            _ => self.log.write(&self.buffer[..length]),
        }
        length
    }
}
