//! Windows, which has no `sudo`, no file modes and no change times.

use super::{FileId, terminal_size};
use crate::failure::Signal;
use cap_std::fs::{Dir, OpenOptions};
use gaggle_base::platform::NO_SYMLINKS;
use std::ffi::OsString;
use std::fs::Metadata;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;
use tokio::signal::windows::{ctrl_break, ctrl_close};
use winapi_util::sysinfo::{ComputerNameKind, get_computer_name};
use winapi_util::{Handle, HandleRef, console};

pub use tokio::signal::windows::{CtrlC, ctrl_c};

/// The console reports a new size only among its input events, which another thread reads.
const RESIZE_POLL: Duration = Duration::from_millis(250);

// The flags of `SetConsoleMode`.
const PROCESSED_INPUT: u32 = 0x1;
const LINE_INPUT: u32 = 0x2;
const ECHO_INPUT: u32 = 0x4;
const VIRTUAL_TERMINAL_INPUT: u32 = 0x200;
const VIRTUAL_TERMINAL_PROCESSING: u32 = 0x4;
const DISABLE_NEWLINE_AUTO_RETURN: u32 = 0x8;

/// Waits for Ctrl-Break, or for the console to close.
pub async fn termination() -> io::Result<Signal> {
    let mut broken = ctrl_break()?;
    let mut closed = ctrl_close()?;
    Ok(tokio::select! {
        _ = broken.recv() => Signal::Terminate,
        _ = closed.recv() => Signal::Hangup,
    })
}

/// Yields when the console's size has changed, which it finds by polling.
pub fn resizes() -> io::Result<impl futures::Stream<Item = ()>> {
    Ok(futures::stream::unfold(terminal_size(), async |before| {
        while terminal_size() == before {
            tokio::time::sleep(RESIZE_POLL).await;
        }
        Some(((), terminal_size()))
    }))
}

/// The console's earlier modes.
#[derive(Debug)]
pub struct RawMode {
    input: u32,
    /// `None` if the output is redirected.
    output: Option<u32>,
}

impl RawMode {
    /// Passes on every key until the result is dropped. Fails if standard input is no console.
    pub fn enter() -> io::Result<Self> {
        let before = Self {
            input: console::mode(HandleRef::stdin())?,
            output: console::mode(HandleRef::stdout()).ok(),
        };
        let cooked = PROCESSED_INPUT | LINE_INPUT | ECHO_INPUT;
        console::set_mode(HandleRef::stdin(), before.input & !cooked | VIRTUAL_TERMINAL_INPUT)?;
        if let Some(mode) = before.output {
            let raw = mode | VIRTUAL_TERMINAL_PROCESSING | DISABLE_NEWLINE_AUTO_RETURN;
            console::set_mode(HandleRef::stdout(), raw)?;
        }
        Ok(before)
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // A console that is gone needs no mode.
        let _ = console::set_mode(HandleRef::stdin(), self.input);
        let _ = self.output.map(|mode| console::set_mode(HandleRef::stdout(), mode));
    }
}

/// This computer's DNS host name, without the domain.
pub fn hostname() -> io::Result<OsString> {
    get_computer_name(ComputerNameKind::PhysicalDnsHostname)
}

/// The user who typed the command, from `%USERNAME%`.
pub fn login_name() -> Option<String> {
    std::env::var("USERNAME").ok()
}

/// Does nothing: the process already runs as the user who typed the command.
pub fn run_as_invoker(_: &mut tokio::process::Command) {}

/// The user's profile directory.
pub fn login_home() -> Option<std::path::PathBuf> {
    std::env::home_dir()
}

/// No user has this id, and no [`browser`] is started that would need it.
pub fn login_uid() -> u32 {
    u32::MAX
}

/// Does nothing: new files already belong to the user who typed the command.
pub fn give_to_invoker<'a>(_: &Path, _: impl IntoIterator<Item = &'a Path>) -> io::Result<()> {
    Ok(())
}

pub(crate) fn create_public_dir(dir: &Path) -> io::Result<()> {
    std::fs::create_dir_all(dir)
}

/// A login, as the owner of files. None can be obtained on Windows.
#[derive(Clone, Copy, Debug)]
pub struct Owner(());

impl Owner {
    /// Always fails with [`ErrorKind::Unsupported`].
    pub fn named(_: &str) -> io::Result<Option<Self>> {
        Err(ErrorKind::Unsupported.into())
    }

    pub(crate) fn take(self, _: &Path) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }
}

pub(super) fn is_roots_alone(_: &Path) -> bool {
    false
}

/// Always `None`: only on Linux can the dashboard tell which user has opened a link.
pub fn browser() -> Option<tokio::process::Command> {
    None
}

/// The volume's serial number and the file's index.
pub fn file_id(path: &Path) -> io::Result<FileId> {
    let file = winapi_util::file::information(Handle::from_path_any(path)?)?;
    Ok((file.volume_serial_number(), file.file_index()))
}

/// Any file may be a script. `docker build` makes the same choice.
pub fn is_executable(_: &Metadata) -> bool {
    true
}

/// Size and modification time can stay the same when a file changes, so no hash is kept.
pub fn last_change(_: &Metadata) -> Option<(i64, String)> {
    None
}

pub(crate) fn lasting_change(_: &std::fs::File, metadata: &Metadata) -> io::Result<Option<(i64, String)>> {
    Ok(last_change(metadata))
}

/// Creates a file that must not exist yet. The mode is ignored.
pub fn create_file(dir: &Dir, path: &Path, _mode: u32) -> io::Result<cap_std::fs::File> {
    dir.open_with(path, OpenOptions::new().write(true).create_new(true))
}

pub(crate) fn open_without_waiting(path: &Path) -> io::Result<std::fs::File> {
    std::fs::File::open(path)
}

pub(crate) fn open_in(dir: &Dir, path: &Path) -> io::Result<std::fs::File> {
    Ok(dir.open(path)?.into_std())
}

/// Always fails with [`ErrorKind::Unsupported`].
pub fn symlink(_target: impl AsRef<Path>, _link: &Path) -> io::Result<()> {
    Err(io::Error::new(ErrorKind::Unsupported, NO_SYMLINKS))
}

/// Always fails, like [`symlink`].
pub fn symlink_in(_: &Dir, target: &Path, link: &Path) -> io::Result<()> {
    symlink(target, link)
}

/// Always fails with [`ErrorKind::Unsupported`].
pub fn sync_directory(_: &Path) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}
