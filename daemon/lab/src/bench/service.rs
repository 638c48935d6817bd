//! A background program on a node: its engine or its daemon.
//!
//! All its state is in files of the node's directory, so that any process can stop it.

use super::desktop::Desktop;
use super::process;
use anyhow::{Context, Result, bail};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::{Pid, getpgid};
use std::ffi::OsStr;
use std::fs::OpenOptions;
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

/// The longest that entering a node takes on a loaded machine.
const ENTERED_WITHIN: Duration = Duration::from_secs(20);
/// SIGKILL is prompt; this only bounds a wedged disk.
const DEAD_WITHIN: Duration = Duration::from_secs(20);

/// One background program of a node.
#[derive(Debug, Clone, Copy)]
pub struct Service<'a> {
    desktop: &'a Desktop,
    name: &'static str,
}

impl<'a> Service<'a> {
    /// The service of this name; it need not run.
    #[must_use]
    pub(crate) fn new(desktop: &'a Desktop, name: &'static str) -> Self {
        Self { desktop, name }
    }

    fn file(&self, ending: &str) -> PathBuf {
        self.desktop.dir().join(format!("{}.{ending}", self.name))
    }

    /// Starts a program as this service; its output is added to the log.
    pub fn start<S: AsRef<OsStr>>(&self, program: &[S], environment: &[(String, String)]) -> Result<()> {
        if let Some(pid) = self.pid() {
            bail!("the {} of {} runs already as process {pid}", self.name, self.desktop.name());
        }
        let log = OpenOptions::new().create(true).append(true).open(self.file("log"))?;
        // The programs that enter the node must not load a library. libfaketime would leave files in the machine's /dev/shm.
        let (preload, others): (Vec<_>, Vec<_>) =
            environment.iter().partition(|(name, _)| name == "LD_PRELOAD");
        let prefix: Vec<_> =
            preload.iter().flat_map(|(name, value)| ["env".to_owned(), format!("{name}={value}")]).collect();
        let mut child = self
            .desktop
            .command(&prefix)?
            .args(program)
            .envs(others.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .spawn()
            .with_context(|| format!("starting the {}", self.name))?;
        let wrapper = child.id();
        // Each run has its own exit file: the previous run's exit may be recorded after this one has begun.
        let exit = self.file(&format!("{wrapper}.exit"));
        let _ = std::fs::remove_file(&exit);
        std::fs::write(self.file("run"), wrapper.to_string())?;
        // Reap the child, or it stays a zombie.
        std::thread::spawn(move || {
            if let Ok(status) = child.wait() {
                let _ = std::fs::write(exit, process::code(status).to_string());
            }
        });
        let pid = super::poll(ENTERED_WITHIN, &format!("the {} to start", self.name), || {
            Ok(match process::children(wrapper).first() {
                Some(&pid) => Some(Some(pid)),
                None => self.exit_code().map(|_| None),
            })
        })?;
        if let Some(pid) = pid {
            std::fs::write(self.file("pid"), pid.to_string())?;
        }
        Ok(())
    }

    /// Its host pid, if it runs.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        let pid: u32 = std::fs::read_to_string(self.file("pid")).ok()?.parse().ok()?;
        // Pids are reused, so check that the process belongs to this node.
        (process::runs(pid) && self.desktop.processes().contains(&pid)).then_some(pid)
    }

    /// The exit code of the last run, once it has ended.
    #[must_use]
    pub fn exit_code(&self) -> Option<i32> {
        let run = std::fs::read_to_string(self.file("run")).ok()?;
        std::fs::read_to_string(self.file(&format!("{run}.exit"))).ok()?.parse().ok()
    }

    /// Sends it a signal.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = self
            .pid()
            .with_context(|| format!("the {} of {} does not run", self.name, self.desktop.name()))?;
        process::signal(pid, signal)
    }

    /// Continues it after SIGSTOP. Its parent `nsenter` has stopped with it, and would never reap it.
    pub(crate) fn resume(&self) -> Result<()> {
        let Some(pid) = self.pid() else { return Ok(()) };
        let group = getpgid(Some(Pid::from_raw(i32::try_from(pid)?)))?;
        Ok(killpg(group, Signal::SIGCONT)?)
    }

    /// Kills its process, but not its children, and waits until it is gone.
    pub(crate) fn kill(&self) -> Result<()> {
        self.signal(Signal::SIGKILL)?;
        self.wait_end(DEAD_WITHIN)
    }

    /// Waits for it to exit.
    #[track_caller]
    pub fn wait_end(&self, deadline: Duration) -> Result<()> {
        super::poll(deadline, &format!("the {} of {} to end", self.name, self.desktop.name()), || {
            Ok(self.pid().is_none().then_some(()))
        })
    }

    /// Its whole log.
    #[must_use]
    pub(crate) fn log(&self) -> String {
        std::fs::read(self.file("log"))
            .map(|text| String::from_utf8_lossy(&text).into_owned())
            .unwrap_or_default()
    }

    /// The tail of its log.
    #[must_use]
    pub(crate) fn log_tail(&self, bytes: u64) -> String {
        let Ok(mut file) = std::fs::File::open(self.file("log")) else { return String::new() };
        let length = file.metadata().map_or(0, |metadata| metadata.len());
        let mut text = Vec::new();
        let _ = file.seek(SeekFrom::Start(length.saturating_sub(bytes)));
        let _ = file.read_to_end(&mut text);
        String::from_utf8_lossy(&text).into_owned()
    }

    /// Forgets a run that a crash of the whole node has ended.
    pub(crate) fn forget(&self) {
        let _ = std::fs::remove_file(self.file("pid"));
    }
}
