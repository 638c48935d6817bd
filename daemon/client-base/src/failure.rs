//! How a command ends that could not do what it was asked: one line on standard error, and an exit code.

use super::request_error::RequestError;
use std::io::ErrorKind;
use std::process::ExitCode;

/// The command failed, and everything about it has been printed already.
#[derive(Debug, thiserror::Error)]
#[error("the command failed")]
pub struct AlreadyReported;

/// The command did as much as the user asked for at least, and has printed what is missing.
#[derive(Debug, thiserror::Error)]
#[error("some results are missing")]
pub struct Incomplete;

/// The command line asks for something that makes no sense; exit code 2, as for every usage error.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Usage(pub String);

/// A command that was run in a pod ended so. The exit code becomes ours.
#[derive(Debug, thiserror::Error)]
#[error("command terminated with exit code {0}")]
pub struct Terminated(pub u8);

/// We were told to end by a signal. The exit code is the one that shells give to what a signal ended.
#[derive(Debug, thiserror::Error)]
#[error("ended by signal {}", *.0 as u8)]
pub struct Killed(pub Signal);

/// With the numbers that POSIX gives them.
#[derive(Clone, Copy, Debug)]
pub enum Signal {
    /// SIGHUP, or a closed console.
    Hangup = 1,
    /// SIGINT, or Ctrl-C.
    Interrupt = 2,
    /// SIGTERM.
    Terminate = 15,
}

const FAILED: u8 = 1;
/// The exit code of a usage error.
pub const MISUSED: u8 = 2;
const INCOMPLETE: u8 = 3;

/// Prints an error the way kubectl users know it.
pub fn report(error: &anyhow::Error) -> ExitCode {
    if error.is::<AlreadyReported>() {
        return ExitCode::from(FAILED);
    }
    if error.is::<Incomplete>() {
        return ExitCode::from(INCOMPLETE);
    }
    if is_closed_pipe(error) {
        return ExitCode::SUCCESS;
    }
    if let Some(terminated) = error.downcast_ref::<Terminated>() {
        eprintln!("{terminated}");
        return ExitCode::from(terminated.0);
    }
    if let Some(Killed(signal)) = error.downcast_ref::<Killed>() {
        return ExitCode::from(*signal as u8 | 128);
    }
    print(error);
    ExitCode::from(if error.is::<Usage>() { MISUSED } else { FAILED })
}

/// Whether the reader of a pipe has seen enough (`gaggle get pods | head`), which is not an error of ours.
pub fn is_closed_pipe(error: &anyhow::Error) -> bool {
    error.downcast_ref::<std::io::Error>().is_some_and(|io| io.kind() == ErrorKind::BrokenPipe)
}

/// Prints one error of several, for commands that go on with the next object.
pub fn print(error: &anyhow::Error) {
    match error.downcast_ref::<RequestError>() {
        Some(refused @ RequestError::Refused(_)) => eprintln!("{refused}"),
        _ => eprintln!("error: {error:#}"),
    }
}

/// Collects whether any of several things failed, each of which was printed when it did.
#[derive(Debug, Default)]
pub struct Tally {
    failed: bool,
}

impl Tally {
    /// Returns the value, or records the failure and prints the error unless it was already reported.
    pub fn note<T>(&mut self, result: anyhow::Result<T>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                self.failed = true;
                if !error.is::<AlreadyReported>() {
                    print(&error);
                }
                None
            }
        }
    }

    /// Fails with [`AlreadyReported`] if any recorded result was an error.
    pub fn finish(self) -> anyhow::Result<()> {
        if self.failed { Err(AlreadyReported.into()) } else { Ok(()) }
    }
}
