//! Starts a task's command as a shell would: with its variables, and found in its `PATH`.

use crate::paths::VARIABLES;
use crate::settings::{SUBMISSION_VARIABLE, Settings};
use crate::sys;
use std::collections::BTreeMap;
use std::env;
use std::ffi::{CString, OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// With `_THREADS`, the variables of `--limit-threads`.
const LIBRARIES: &str =
    "OMP_NUM OPENBLAS_NUM MKL_NUM BLIS_NUM NUMEXPR_NUM NUMBA_NUM JULIA_NUM RAYON_NUM POLARS_MAX ROOT_MAX";

pub struct Launcher {
    variables: Vec<CString>,
    search_path: OsString,
    /// The image's, whatever `PATH` the tasks get.
    shell: Option<PathBuf>,
    no_input: File,
}

impl Launcher {
    pub fn new(settings: &Settings, directory: &Path) -> io::Result<Self> {
        let variables = variables(settings, directory)?;
        let search_path = variables.get(OsStr::new("PATH")).cloned().unwrap_or(DEFAULT_PATH.into());
        let shell = [env::var_os("PATH"), Some(DEFAULT_PATH.into())];
        let shell = shell.iter().flatten().find_map(|path| find(b"sh", path));
        let joined = variables.iter().map(|(name, value)| [name.as_bytes(), value.as_bytes()].join(&b'='));
        let variables = joined.map(CString::new).collect::<Result<_, _>>()?;
        Ok(Self { variables, search_path, shell, no_input: File::open("/dev/null")? })
    }

    /// Returns the ID of the process.
    pub fn start(&self, words: &[Vec<u8>], stdout: BorrowedFd, stderr: BorrowedFd) -> io::Result<i32> {
        let spawn = |program: &Path, before: &[&[u8]], words: &[Vec<u8>]| {
            let words = before.iter().copied().chain(words.iter().map(Vec::as_slice));
            let words = words.map(CString::new).collect::<Result<Vec<_>, _>>()?;
            sys::spawn(
                &sys::c_path(program)?,
                &words,
                &self.variables,
                [self.no_input.as_fd(), stdout, stderr],
            )
        };
        let missing = || io::Error::new(io::ErrorKind::NotFound, "the image has no such program in its PATH");
        let (name, arguments) = words.split_first().ok_or_else(missing)?;
        let Some(program) = find(name, &self.search_path) else {
            // It may be a builtin.
            return spawn(
                self.shell.as_ref().ok_or_else(missing)?,
                &[b"sh", b"-c", br#""$@""#, b"sh"],
                words,
            );
        };
        match (spawn(&program, &[], words), &self.shell) {
            (Err(error), Some(shell))
                if error.raw_os_error() == Some(sys::ENOEXEC) && !is_binary(&program) =>
            {
                spawn(shell, &[b"sh", program.as_os_str().as_bytes()], arguments)
            }
            (result, _) => result,
        }
    }
}

/// The environment of a task that starts in this directory.
pub fn variables(settings: &Settings, directory: &Path) -> io::Result<BTreeMap<OsString, OsString>> {
    let mut variables = BTreeMap::from_iter(env::vars_os());
    variables.remove(OsStr::new(SUBMISSION_VARIABLE));
    variables.insert("PWD".into(), directory.into());
    for library in LIBRARIES.split(' ').filter(|_| settings.limits_threads) {
        let value = variables.entry(format!("{library}_THREADS").into()).or_default();
        if value.is_empty() {
            *value = env::var_os("GAGGLE_CPUS").unwrap_or_default();
        }
    }
    if settings.has_variables {
        let exported = exports(&fs::read(VARIABLES)?);
        variables.extend(exported.ok_or_else(|| io::Error::other(format!("{VARIABLES} is malformed")))?);
    }
    Ok(variables)
}

fn find(name: &[u8], search_path: &OsStr) -> Option<PathBuf> {
    if name.contains(&b'/') {
        return Some(OsStr::from_bytes(name).into());
    }
    let mut candidates =
        env::split_paths(search_path).map(|directory| directory.join(OsStr::from_bytes(name)));
    candidates.find(|file| sys::may_execute(file) && !file.is_dir())
}

/// A program for another architecture must not be taken for a script without `#!`.
fn is_binary(program: &Path) -> bool {
    let mut start = [0; 4];
    File::open(program).and_then(|mut file| file.read_exact(&mut start)).is_ok() && start == *b"\x7fELF"
}

/// Reads lines of `export NAME='VALUE'`, in which a quote is written `'\''`.
fn exports(mut script: &[u8]) -> Option<Vec<(OsString, OsString)>> {
    let mut variables = Vec::new();
    while !script.is_empty() {
        script = script.strip_prefix(b"export ")?;
        let name = take_until(&mut script, b'=')?;
        let mut pieces = Vec::new();
        loop {
            script = script.strip_prefix(b"'")?;
            pieces.push(take_until(&mut script, b'\'')?);
            let Some(rest) = script.strip_prefix(br"\'") else { break };
            script = rest;
        }
        script = script.strip_prefix(b"\n")?;
        variables.push((OsStr::from_bytes(name).into(), OsString::from_vec(pieces.join(&b'\''))));
    }
    Some(variables)
}

fn take_until<'a>(text: &mut &'a [u8], end: u8) -> Option<&'a [u8]> {
    let (taken, rest) = text.split_at(text.iter().position(|byte| *byte == end)?);
    *text = &rest[1..];
    Some(taken)
}
