//! The calls of the C library that `std` lacks. The constants and layouts are the same on x86-64 and AArch64, with glibc and musl.

use std::ffi::{CStr, CString, c_char, c_int, c_long, c_short, c_uint, c_ulong};
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, IntoRawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::ExitStatus;
use std::ptr;
use std::time::Duration;

pub const SIGINT: c_int = 2;
const SIGKILL: c_int = 9;
pub const SIGTERM: c_int = 15;
pub const SIGCHLD: c_int = 17;
pub const ENOEXEC: i32 = 8;

type SignalSet = [c_ulong; 128 / size_of::<c_ulong>()];
/// Larger than the types of `posix_spawn` in any C library.
type Opaque = [u64; 64];

#[repr(C)]
struct Polled {
    descriptor: c_int,
    wanted: c_short,
    found: c_short,
}

unsafe extern "C" {
    fn access(path: *const c_char, mode: c_int) -> c_int;
    fn close(descriptor: c_int) -> c_int;
    safe fn kill(pid: c_int, signal: c_int) -> c_int;
    fn mkfifo(path: *const c_char, mode: c_uint) -> c_int;
    fn poll(list: *mut Polled, length: c_ulong, timeout_ms: c_int) -> c_int;
    fn prctl(option: c_int, ...) -> c_int;
    fn signalfd(descriptor: c_int, set: &SignalSet, flags: c_int) -> c_int;
    fn sigprocmask(how: c_int, set: &SignalSet, old: *mut SignalSet) -> c_int;
    fn syscall(number: c_long, ...) -> c_long;
    fn wait4(pid: c_int, status: &mut c_int, options: c_int, usage: &mut [c_long; 36]) -> c_int;
    fn posix_spawn_file_actions_init(actions: &mut Opaque) -> c_int;
    fn posix_spawn_file_actions_adddup2(actions: &mut Opaque, from: c_int, to: c_int) -> c_int;
    fn posix_spawn_file_actions_destroy(actions: &mut Opaque) -> c_int;
    fn posix_spawnattr_init(attributes: &mut Opaque) -> c_int;
    fn posix_spawnattr_setflags(attributes: &mut Opaque, flags: c_short) -> c_int;
    fn posix_spawnattr_setsigdefault(attributes: &mut Opaque, set: &SignalSet) -> c_int;
    fn posix_spawn(
        pid: &mut c_int,
        path: *const c_char,
        actions: &Opaque,
        attributes: &Opaque,
        words: *const *const c_char,
        variables: *const *const c_char,
    ) -> c_int;
}

fn checked(result: c_int) -> io::Result<c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

pub fn c_path(path: &Path) -> io::Result<CString> {
    Ok(CString::new(path.as_os_str().as_bytes())?)
}

/// Signals that are blocked, and read from a descriptor.
pub struct Signals(File);

impl Signals {
    pub fn catch(signals: &[c_int]) -> io::Result<Self> {
        const SIG_BLOCK: c_int = 0;
        const SFD_CLOEXEC: c_int = 0o2_000_000;
        let mut set: SignalSet = [0; _];
        signals.iter().for_each(|signal| set[0] |= 1 << (signal - 1));
        // SAFETY: the set has the library's size, and the descriptor is new.
        unsafe {
            checked(sigprocmask(SIG_BLOCK, &set, ptr::null_mut()))?;
            Ok(Self(File::from_raw_fd(checked(signalfd(-1, &set, SFD_CLOEXEC))?)))
        }
    }

    /// Waits for a signal. Its sender is 0 if that is outside this process namespace.
    pub fn next_sender(&self) -> io::Result<u32> {
        let mut info = [0; 128];
        (&self.0).read_exact(&mut info)?;
        Ok(u32::from_ne_bytes([info[12], info[13], info[14], info[15]]))
    }
}

impl AsFd for Signals {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Starts a program in a session of its own, with these standard streams and with no signal blocked or ignored.
/// `std::process::Command` would pass on this process's signal mask.
pub fn spawn(
    path: &CStr,
    words: &[CString],
    variables: &[CString],
    streams: [BorrowedFd; 3],
) -> io::Result<c_int> {
    const SETSIGDEF: c_short = 0x04;
    const SETSIGMASK: c_short = 0x08;
    const SETSID: c_short = 0x80;
    let pointers =
        |list: &[CString]| Vec::from_iter(list.iter().map(|text| text.as_ptr()).chain([ptr::null()]));
    let words = pointers(words);
    let variables = pointers(variables);
    let mut actions: Opaque = [0; _];
    let mut attributes: Opaque = [0; _];
    let mut pid = 0;
    // SAFETY: both objects are initialised before their use, and both lists end with a null pointer.
    let code = unsafe {
        posix_spawn_file_actions_init(&mut actions);
        for (stream, number) in streams.iter().zip(0..) {
            posix_spawn_file_actions_adddup2(&mut actions, stream.as_raw_fd(), number);
        }
        posix_spawnattr_init(&mut attributes);
        posix_spawnattr_setflags(&mut attributes, SETSIGDEF | SETSIGMASK | SETSID);
        posix_spawnattr_setsigdefault(&mut attributes, &[!0; _]);
        let code =
            posix_spawn(&mut pid, path.as_ptr(), &actions, &attributes, words.as_ptr(), variables.as_ptr());
        posix_spawn_file_actions_destroy(&mut actions);
        code
    };
    if code == 0 { Ok(pid) } else { Err(io::Error::from_raw_os_error(code)) }
}

pub enum Reaped {
    /// `code` is as in a shell.
    Child {
        pid: c_int,
        code: u8,
        peak_bytes: u64,
    },
    AllRunning,
    NoChildren,
}

/// Collects a child that has ended, without waiting.
pub fn reap() -> Reaped {
    const WNOHANG: c_int = 1;
    const MAXRSS: usize = 4;
    let mut status = 0;
    let mut usage = [0; _];
    // SAFETY: `usage` is larger than `struct rusage`.
    match unsafe { wait4(-1, &mut status, WNOHANG, &mut usage) } {
        ..0 => Reaped::NoChildren,
        0 => Reaped::AllRunning,
        pid => {
            let status = ExitStatus::from_raw(status);
            let code = status.code().unwrap_or(128 + status.signal().unwrap_or(0)) as u8;
            Reaped::Child { pid, code, peak_bytes: usage[MAXRSS] as u64 * 1024 }
        }
    }
}

/// Kills all other processes of the container. Where that has no process namespace of its own, only the command's group.
pub fn kill_task(command: c_int) {
    kill(if std::process::id() == 1 { -1 } else { -command }, SIGKILL);
}

/// Makes this process the parent of descendants that lose theirs, as process 1 is.
pub fn adopt_orphans() -> io::Result<()> {
    const SET_CHILD_SUBREAPER: c_int = 36;
    // SAFETY: this option takes a number.
    checked(unsafe { prctl(SET_CHILD_SUBREAPER, 1 as c_ulong, 0 as c_ulong, 0 as c_ulong, 0 as c_ulong) })
        .map(drop)
}

/// Wakes the thread that waits for children.
pub fn raise_sigchld() {
    kill(1, SIGCHLD);
}

/// Waits until one of the descriptors can be read without blocking, and tells which can.
pub fn readable<const N: usize>(descriptors: [Option<BorrowedFd>; N], timeout: Duration) -> [bool; N] {
    const POLLIN: c_short = 1;
    let number = |descriptor: Option<BorrowedFd>| descriptor.map_or(-1, |open| open.as_raw_fd());
    let mut list = descriptors.map(|open| Polled { descriptor: number(open), wanted: POLLIN, found: 0 });
    let timeout_ms = timeout.as_micros().div_ceil(1000).try_into().unwrap_or(c_int::MAX);
    // SAFETY: the list has this length. After an error nothing counts as found.
    unsafe { poll(list.as_mut_ptr(), N as c_ulong, timeout_ms) };
    list.map(|polled| polled.found != 0)
}

/// Gives this thread a table of descriptors of its own, with only the standard streams. A task then does not inherit the
/// thread's files in the volume, each of which would cost a request to the mount when `exec` closes it.
///
/// Docker's seccomp profile refuses `unshare`. Before Linux 5.9 this call fails too, which only costs time.
///
/// # Safety
/// From here on the thread must not exchange descriptors with others, nor use any that it had.
pub unsafe fn detach_descriptors() {
    const CLOSE_RANGE: c_long = 436;
    const UNSHARE: c_long = 2;
    // SAFETY: the caller uses none of the closed descriptors.
    unsafe { syscall(CLOSE_RANGE, 3 as c_long, c_int::MAX as c_long, UNSHARE) };
}

pub fn may_execute(path: &Path) -> bool {
    may(path, 1)
}

pub fn may_write(path: &Path) -> bool {
    may(path, 2)
}

fn may(path: &Path, mode: c_int) -> bool {
    // SAFETY: the path ends with a zero.
    c_path(path).is_ok_and(|path| unsafe { access(path.as_ptr(), mode) } == 0)
}

pub fn make_pipe(path: &Path) -> io::Result<()> {
    // SAFETY: the path ends with a zero.
    checked(unsafe { mkfifo(c_path(path)?.as_ptr(), 0o644) }).map(drop)
}

/// Unlike `drop`, it reports a write that has failed late.
pub fn close_checked(file: File) -> io::Result<()> {
    // SAFETY: the descriptor is owned.
    checked(unsafe { close(file.into_raw_fd()) }).map(drop)
}
