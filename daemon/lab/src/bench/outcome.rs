//! Running a command to completion or in the background, and capturing its output.

use super::process;
use anyhow::{Context, Result, bail};
use std::io::{Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The poll interval for a running command.
const POLL: Duration = Duration::from_millis(5);

/// A command's exit code and output.
#[derive(Debug, Clone)]
pub struct Outcome {
    /// The command, for messages.
    pub(crate) command: String,
    /// Its exit code, or 128 plus the signal number, as in a shell.
    pub code: i32,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl Outcome {
    /// Whether it exited with 0.
    #[must_use]
    pub fn success(&self) -> bool {
        self.code == 0
    }

    /// Its stdout if it succeeded, or else an error with all its output.
    pub fn ok(self) -> Result<String> {
        if !self.success() {
            bail!("{self}");
        }
        Ok(self.stdout)
    }

    /// All its output if it failed as expected, or else an error.
    pub fn refused(self) -> Result<String> {
        if self.success() {
            bail!("should have been refused, but: {self}");
        }
        Ok(format!("{}{}", self.stderr, self.stdout))
    }

    /// Its output as JSON.
    pub fn json(self) -> Result<serde_json::Value> {
        let command = self.command.clone();
        let stdout = self.ok()?;
        serde_json::from_str(&stdout).with_context(|| format!("{command} did not print JSON: {stdout}"))
    }
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "`{}` exited with {}\n{}{}", self.command, self.code, self.stdout, self.stderr)
    }
}

/// Runs a command with this input until it ends or the deadline passes; then it and all it started are killed.
pub(crate) fn run(mut command: Command, stdin: &[u8], deadline: Duration) -> Result<Outcome> {
    let line = line(&command);
    command.stdin(Stdio::piped());
    let mut running = Running::start(command)?;
    let input = running.child.stdin.take();
    let outcome = std::thread::scope(|scope| {
        scope.spawn(move || {
            if let Some(mut input) = input {
                // A command that does not read its input is no failure.
                let _ = input.write_all(stdin);
            }
        });
        running.wait(deadline)
    })?;
    outcome.with_context(|| format!("`{line}` had not ended after {deadline:?}"))
}

/// A background command, such as `kubectl logs -f`. It is killed with its process group when this is dropped, and when this
/// process ends in any other way.
#[derive(Debug)]
pub struct Running {
    line: String,
    child: Child,
    watchdog: Option<Child>,
    stdout: Arc<Mutex<Vec<u8>>>,
    stderr: Arc<Mutex<Vec<u8>>>,
    readers: Vec<std::thread::JoinHandle<()>>,
}

impl Running {
    /// Starts a command in a process group of its own.
    pub fn start(mut command: Command) -> Result<Self> {
        let line = line(&command);
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()
            .with_context(|| format!("starting `{line}`"))?;
        let (stdout, stderr) = (Arc::default(), Arc::default());
        let mut readers = Vec::new();
        if let Some(pipe) = child.stdout.take() {
            readers.push(collect(pipe, Arc::clone(&stdout)));
        }
        if let Some(pipe) = child.stderr.take() {
            readers.push(collect(pipe, Arc::clone(&stderr)));
        }
        let mut running = Self { line, child, watchdog: None, stdout, stderr, readers };
        running.watchdog = Some(process::watch_group(running.child.id())?);
        Ok(running)
    }

    /// Its stdout so far.
    #[must_use]
    pub fn stdout(&self) -> String {
        text(&self.stdout)
    }

    /// Its stderr so far.
    #[must_use]
    pub fn stderr(&self) -> String {
        text(&self.stderr)
    }

    /// Its outcome if it exits in time. Otherwise it is killed, and the result is `None`.
    pub fn wait(mut self, deadline: Duration) -> Result<Option<Outcome>> {
        let end = Instant::now() + deadline;
        loop {
            if let Some(status) =
                self.child.try_wait().with_context(|| format!("waiting for `{}`", self.line))?
            {
                // Its children may hold its pipes open indefinitely.
                self.kill();
                for reader in std::mem::take(&mut self.readers) {
                    let _ = reader.join();
                }
                return Ok(Some(Outcome {
                    command: self.line.clone(),
                    code: process::code(status),
                    stdout: self.stdout(),
                    stderr: self.stderr(),
                }));
            }
            if Instant::now() > end {
                return Ok(None);
            }
            std::thread::sleep(POLL);
        }
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    /// Closes its standard input, if that was piped.
    pub fn end_input(&mut self) {
        drop(self.child.stdin.take());
    }

    /// Waits until its output holds this text.
    #[track_caller]
    pub fn wait_for(&self, wanted: &str, deadline: Duration) -> Result<()> {
        super::poll(deadline, &format!("`{}` printing {wanted:?}", self.line), || {
            let stdout = self.stdout();
            if stdout.contains(wanted) {
                return Ok(Some(()));
            }
            bail!("it printed {stdout:?} and said {:?}", self.stderr())
        })
    }

    fn kill(&self) {
        process::kill_group(self.child.id());
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.kill();
        let _ = self.child.wait();
        let _ = self.watchdog.as_mut().map(Child::wait);
    }
}

fn collect(mut pipe: impl Read + Send + 'static, into: Arc<Mutex<Vec<u8>>>) -> std::thread::JoinHandle<()> {
    std::thread::spawn(move || {
        let mut buffer = [0; 8192];
        while let Ok(length @ 1..) = pipe.read(&mut buffer) {
            if let Ok(mut into) = into.lock() {
                into.extend_from_slice(&buffer[..length]);
            }
        }
    })
}

fn text(bytes: &Mutex<Vec<u8>>) -> String {
    bytes.lock().map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
}

/// The command line without the wrapper that enters a node.
fn line(command: &Command) -> String {
    let words: Vec<_> = std::iter::once(command.get_program())
        .chain(command.get_args())
        .map(|word| word.to_string_lossy())
        .collect();
    words.rsplit(|word| word == "--").next().unwrap_or(&words).join(" ")
}
