//! Linux and macOS.

use super::FileId;
use crate::failure::Signal;
use cap_std::fs::{Dir, OpenOptions, OpenOptionsExt};
use nix::sys::termios::{SetArg, Termios, cfmakeraw, tcgetattr, tcsetattr};
use nix::unistd::{self, Uid, User};
use std::env::var_os;
use std::ffi::OsString;
use std::fs::{File, Metadata};
use std::io::{self, stdin};
use std::os::unix::fs::{FileExt, MetadataExt, lchown};
use std::path::Path;
use std::process::Stdio;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

pub use std::os::unix::fs::symlink;
pub use tokio::signal::unix::Signal as CtrlC;

/// From now on, Ctrl-C goes to the returned stream and does not end the process.
pub fn ctrl_c() -> io::Result<CtrlC> {
    signal(SignalKind::interrupt())
}

/// Waits for a request to end, other than Ctrl-C.
pub async fn termination() -> io::Result<Signal> {
    let mut terminated = signal(SignalKind::terminate())?;
    let mut hung_up = signal(SignalKind::hangup())?;
    Ok(tokio::select! {
        _ = terminated.recv() => Signal::Terminate,
        _ = hung_up.recv() => Signal::Hangup,
    })
}

/// Yields when the terminal's size has changed.
pub fn resizes() -> io::Result<impl futures::Stream<Item = ()>> {
    let mut changes = signal(SignalKind::window_change())?;
    Ok(futures::stream::poll_fn(move |context| changes.poll_recv(context)))
}

/// The terminal passes on every key, until this is dropped.
#[derive(Debug)]
pub struct RawMode(Termios);

impl RawMode {
    /// # Errors
    /// If standard input is no terminal.
    pub fn enter() -> nix::Result<Self> {
        let before = tcgetattr(stdin())?;
        let mut raw = before.clone();
        cfmakeraw(&mut raw);
        tcsetattr(stdin(), SetArg::TCSADRAIN, &raw)?;
        Ok(Self(before))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // A terminal that is gone needs no mode.
        let _ = tcsetattr(stdin(), SetArg::TCSADRAIN, &self.0);
    }
}

/// This computer's name.
pub fn hostname() -> io::Result<OsString> {
    Ok(unistd::gethostname()?)
}

/// The user who typed `sudo`.
pub(super) fn invoker() -> Option<User> {
    let uid = std::env::var("SUDO_UID").ok().filter(|_| unistd::geteuid().is_root())?.parse().ok()?;
    User::from_uid(Uid::from_raw(uid)).ok()?
}

/// The user who typed the command, unless that is root.
pub fn login_name() -> Option<String> {
    let user = invoker().or_else(|| User::from_uid(unistd::geteuid()).ok()?)?;
    (!user.uid.is_root()).then_some(user.name)
}

/// The home directory of the user who typed the command. `sudo` sets `$HOME` to root's.
pub fn login_home() -> Option<std::path::PathBuf> {
    invoker().map(|user| user.dir).or_else(std::env::home_dir)
}

/// The user who typed the command.
pub fn login_uid() -> u32 {
    invoker().map_or_else(unistd::geteuid, |user| user.uid).as_raw()
}

/// Gives the user who typed `sudo` what root owns along each path below `root`, where it lies in a directory of that user's.
pub fn give_to_invoker<'a>(root: &Path, paths: impl IntoIterator<Item = &'a Path>) -> io::Result<()> {
    let Some(user) = invoker().filter(|_| !super::file_user::is_acting_as_invoker()) else { return Ok(()) };
    for path in paths {
        let mut at = root.to_owned();
        let mut parent = root.metadata()?;
        for name in path {
            at.push(name);
            let Ok(entry) = at.symlink_metadata() else { break };
            if parent.uid() == user.uid.as_raw() && entry.uid() == 0 {
                lchown(&at, Some(user.uid.as_raw()), Some(user.gid.as_raw()))?;
            }
            if !entry.is_dir() {
                break;
            }
            parent = at.symlink_metadata()?;
        }
    }
    Ok(())
}

/// Creates a directory that all users can enter, whatever the umask.
pub(crate) fn create_public_dir(dir: &Path) -> io::Result<()> {
    std::fs::create_dir_all(dir)?;
    std::fs::set_permissions(dir, std::os::unix::fs::PermissionsExt::from_mode(0o755))
}

/// A login of this computer, as the owner of files.
#[derive(Clone, Copy, Debug)]
pub struct Owner(Uid);

impl Owner {
    /// `None` if there is no such login.
    pub fn named(login: &str) -> io::Result<Option<Self>> {
        Ok(User::from_name(login)?.map(|user| Self(user.uid)))
    }

    pub(crate) fn take(self, file: &Path) -> io::Result<()> {
        lchown(file, Some(self.0.as_raw()), None)
    }
}

/// Whether only root may write to the directory.
pub(super) fn is_roots_alone(dir: &Path) -> bool {
    dir.metadata().is_ok_and(|dir| dir.uid() == 0 && dir.mode() & 0o022 == 0)
}

/// The browser of the user who typed the command. Only on Linux can the dashboard tell which user has opened a link.
pub fn browser() -> Option<Command> {
    let has_browser = ["BROWSER", "DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| var_os(name).is_some());
    if !has_browser || !cfg!(target_os = "linux") {
        return None;
    }
    let program = var_os("BROWSER").filter(|name| !name.is_empty()).unwrap_or_else(|| "xdg-open".into());
    let mut command = Command::new(program);
    // In a process group of its own, the browser survives Ctrl-C.
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
    run_as_invoker(&mut command);
    Some(command)
}

/// Under `sudo`, makes a program run as the user who typed it, in that user's desktop session.
pub fn run_as_invoker(command: &mut Command) {
    if let Some(user) = invoker() {
        let runtime = format!("/run/user/{}", user.uid);
        command.uid(user.uid.as_raw()).gid(user.gid.as_raw());
        command.env("HOME", &user.dir).env("USER", &user.name).env("LOGNAME", &user.name);
        command.env("DBUS_SESSION_BUS_ADDRESS", format!("unix:path={runtime}/bus"));
        command.env("XDG_RUNTIME_DIR", runtime);
    }
}

/// Follows symbolic links.
pub fn file_id(path: &Path) -> io::Result<FileId> {
    std::fs::metadata(path).map(|metadata| (metadata.dev(), metadata.ino()))
}

/// Whether the file is a program.
pub fn is_executable(file: &Metadata) -> bool {
    file.mode() & 0o100 != 0
}

/// The second of a file's last change since 1970, and a text that differs after any change.
pub fn last_change(file: &Metadata) -> Option<(i64, String)> {
    Some(describe(file, file.ino()))
}

/// As [`last_change`], with a text that also outlasts a remount.
pub(crate) fn lasting_change(file: &File, metadata: &Metadata) -> io::Result<Option<(i64, String)>> {
    Ok(if renumbers_inodes(file)? {
        Some(describe(metadata, ends(file, metadata)?))
    } else {
        last_change(metadata)
    })
}

fn describe(file: &Metadata, identity: impl std::fmt::Display) -> (i64, String) {
    let times = [file.mtime(), file.mtime_nsec(), file.ctime(), file.ctime_nsec()];
    (file.ctime().max(file.mtime()), format!("{identity} {} {times:?} ", file.len()))
}

/// A hash of a file's start and end. In place of the inode, it tells apart files with equal sizes and times.
fn ends(file: &File, metadata: &Metadata) -> io::Result<blake3::Hash> {
    const BYTES: u64 = 4096;
    let mut hasher = blake3::Hasher::new();
    let mut bytes = vec![0; metadata.len().min(BYTES) as usize];
    for offset in [0, metadata.len().saturating_sub(BYTES)] {
        file.read_exact_at(&mut bytes, offset)?;
        hasher.update(&bytes);
    }
    Ok(hasher.finalize())
}

/// FAT, exFAT and many FUSE file systems number a file anew whenever it enters the kernel's cache.
#[cfg(target_os = "linux")]
fn renumbers_inodes(file: &File) -> io::Result<bool> {
    const FAT: u32 = 0x4d44;
    const EXFAT: u32 = 0x2011_bab0;
    const FUSE: u32 = 0x6573_5546;
    Ok(matches!(u32::try_from(rustix::fs::fstatfs(file)?.f_type), Ok(FAT | EXFAT | FUSE)))
}

#[cfg(not(target_os = "linux"))]
fn renumbers_inodes(file: &File) -> io::Result<bool> {
    let system = nix::sys::statfs::fstatfs(file)?;
    let name = system.filesystem_type_name();
    Ok(matches!(name, "msdos" | "exfat") || name.contains("fuse"))
}

/// Creates a file that its owner can read and write, whatever `mode` says, and that has no set-id bits.
pub fn create_file(dir: &Dir, path: &Path, mode: u32) -> io::Result<cap_std::fs::File> {
    dir.open_with(path, OpenOptions::new().write(true).create_new(true).mode(mode & 0o777 | 0o600))
}

/// Opens a file for reading, and does not wait if a FIFO has taken its place.
pub(crate) fn open_without_waiting(path: &Path) -> io::Result<File> {
    std::os::unix::fs::OpenOptionsExt::custom_flags(File::options().read(true), nix::libc::O_NONBLOCK)
        .open(path)
}

/// As [`open_without_waiting`], below a directory.
pub(crate) fn open_in(dir: &Dir, path: &Path) -> io::Result<File> {
    Ok(dir.open_with(path, OpenOptions::new().read(true).custom_flags(nix::libc::O_NONBLOCK))?.into_std())
}

/// Creates a symbolic link below a directory.
pub fn symlink_in(dir: &Dir, target: &Path, link: &Path) -> io::Result<()> {
    dir.symlink_contents(target, link)
}

/// Makes the directory's entries durable.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_inodes_a_file_is_known_by_its_ends() {
        let ends_of = |parts: &[&[u8]]| {
            let file = tempfile::tempfile().unwrap();
            file.write_all_at(&parts.concat(), 0).unwrap();
            ends(&file, &file.metadata().unwrap()).unwrap()
        };
        let middle = &[0; 10_000];
        assert_eq!(ends_of(&[b"a", middle]), ends_of(&[b"a", middle]));
        assert_ne!(ends_of(&[b"a", middle]), ends_of(&[b"b", middle]));
        assert_ne!(ends_of(&[middle, b"a"]), ends_of(&[middle, b"b"]));
        assert_ne!(ends_of(&[]), ends_of(&[b"a"]));
    }
}
