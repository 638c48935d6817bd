//! Keeps the passphrase out of the process list.
//!
//! Anybody on a desktop may read the arguments of every process. So a daemon that was given its passphrase as an
//! argument, or in its environment, replaces itself at once by the same program without it, and gets the passphrase
//! through a pipe that only the two know.

use super::Place;
use super::up::UpArgs;
use crate::node::options::{MAX_PASSPHRASE_BYTES, OptionError, Passphrase};
use anyhow::Context;
use std::ffi::OsString;
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;

/// Gives the passphrase where an argument is not wanted.
const VARIABLE: &str = "GAGGLE_PASSPHRASE";
/// The number of the inherited pipe's reading end.
const PIPE_VARIABLE: &str = "GAGGLE_PHRASE_FD";
/// Permission bits of the group and of everybody.
const READABLE_BY_OTHERS: u32 = 0o044;

/// The passphrase that this process was given, by argument, file or environment, in that order. Must run before any
/// other thread does. Returns only in a process whose arguments and environment do not contain it.
pub(crate) fn take_passphrase(place: &Place, args: &UpArgs) -> anyhow::Result<Option<Passphrase>> {
    if let Some(number) = std::env::var_os(PIPE_VARIABLE) {
        forget(PIPE_VARIABLE);
        forget(VARIABLE);
        return receive(&number).map(Some);
    }
    if args.passphrase.is_empty() {
        if let Some(file) = &args.passphrase_file {
            forget(VARIABLE);
            return read_passphrase_file(file).map(Some);
        }
        return from_environment()?.map_or(Ok(None), |passphrase| replace_process(place, args, &passphrase));
    }
    replace_process(place, args, &Passphrase::new(&args.passphrase.join(" "))?)
}

fn from_environment() -> anyhow::Result<Option<Passphrase>> {
    let Some(text) = std::env::var_os(VARIABLE).filter(|text| !text.is_empty()) else { return Ok(None) };
    Ok(Some(Passphrase::new(text.to_str().ok_or(OptionError::UnprintablePassphrase)?)?))
}

pub(super) fn read_passphrase_file(file: &PathBuf) -> anyhow::Result<Passphrase> {
    let named = || format!("the passphrase file {}", file.display());
    let mut bytes = Vec::new();
    // More than allowed in any encoding shows that the file is too long, however long it is.
    let limit = 2 * MAX_PASSPHRASE_BYTES as u64 + 8;
    let opened = File::open(file).with_context(named)?;
    if opened.metadata().with_context(named)?.mode() & READABLE_BY_OTHERS != 0 {
        let file = file.display();
        eprintln!("Warning: other users can read the passphrase file: chmod 600 {file}");
    }
    opened.take(limit).read_to_end(&mut bytes).with_context(named)?;
    let text = decode(bytes).context("it is neither UTF-8 nor UTF-16 text").with_context(named)?;
    Passphrase::new(&text).with_context(named)
}

/// UTF-8, or UTF-16 with a byte order mark, which PowerShell and Notepad write.
fn decode(bytes: Vec<u8>) -> Option<String> {
    let unit = match bytes[..] {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return String::from_utf8(bytes).ok(),
    };
    let units = bytes[2..].as_chunks::<2>().0.iter().map(|pair| unit(*pair));
    char::decode_utf16(units).collect::<Result<_, _>>().ok()
}

/// Starts the same program again, in this process, with the passphrase in a pipe.
fn replace_process(
    place: &Place,
    args: &UpArgs,
    passphrase: &Passphrase,
) -> anyhow::Result<Option<Passphrase>> {
    let hidden = "cannot hide the passphrase from the process list; give it with --passphrase-file FILE";
    // A pipe holds far more than a passphrase, so that this does not block; unlike std's, its ends are inherited.
    let (reading, writing) = nix::unistd::pipe().context(hidden)?;
    File::from(writing).write_all(passphrase.expose().as_bytes()).context(hidden)?;
    let failed = own_command(place, args).env(PIPE_VARIABLE, reading.as_raw_fd().to_string()).exec();
    Err(anyhow::Error::new(failed).context(hidden))
}

/// This program with these arguments, and without the passphrase.
pub(crate) fn own_command(place: &Place, args: &UpArgs) -> std::process::Command {
    let program = std::env::current_exe()
        .ok()
        .filter(|path| path.exists())
        .unwrap_or_else(|| PathBuf::from("/proc/self/exe"));
    let mut own_arguments = std::env::args_os();
    let mut command = std::process::Command::new(program);
    command
        .arg0(own_arguments.next().unwrap_or_else(|| OsString::from("gaggle")))
        .args(args.without_passphrase(place));
    command.env_remove(VARIABLE);
    command
}

fn receive(number: &OsString) -> anyhow::Result<Passphrase> {
    let meant_for_itself = || format!("{PIPE_VARIABLE} is set by gaggle for itself: unset it");
    let number: RawFd = number.to_str().and_then(|text| text.parse().ok()).with_context(meant_for_itself)?;
    // The standard streams are not ours to close.
    anyhow::ensure!(number > 2 && is_pipe(number), meant_for_itself());
    // SAFETY: `replace_process` left this pipe open for us alone, and nothing else in this process, which has
    // just begun, knows its number.
    let pipe = unsafe { OwnedFd::from_raw_fd(number) };
    let mut text = String::new();
    File::from(pipe)
        .take(MAX_PASSPHRASE_BYTES as u64 + 1)
        .read_to_string(&mut text)
        .with_context(meant_for_itself)?;
    Ok(Passphrase::new(&text)?)
}

fn is_pipe(number: RawFd) -> bool {
    use std::os::unix::fs::FileTypeExt;
    let name = format!("/dev/fd/{number}");
    std::fs::metadata(name).is_ok_and(|about| about.file_type().is_fifo())
}

fn forget(variable: &str) {
    // SAFETY: no other thread runs yet: this is called before the runtime is built.
    unsafe { std::env::remove_var(variable) }
}
