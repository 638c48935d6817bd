//! Clock skew and clock jumps.
//!
//! libfaketime shifts only the daemon's wall clock. The monotonic clock is unaffected, as when a real clock is set.

use super::super::{Desktop, Up, machine};
use anyhow::{Context, Result, ensure};
use std::path::PathBuf;

impl Desktop {
    /// Start options that let [`Desktop::set_clock`] set the daemon's clock.
    pub fn with_own_clock(&self, up: Up) -> Result<Up> {
        let library = machine::faketime()?;
        if !self.clock_file().exists() {
            self.set_clock(0)?;
        }
        let file = self.clock_file().display().to_string();
        let variables = [
            ("LD_PRELOAD", library),
            ("FAKETIME_TIMESTAMP_FILE", file.as_str()),
            ("FAKETIME_NO_CACHE", "1"),
            ("DONT_FAKE_MONOTONIC", "1"),
            ("FAKETIME_DONT_RESET", "1"),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        Ok(Up { environment: [up.environment, variables.to_vec()].concat(), ..up })
    }

    /// Offsets the daemon's clock from the real time by this many seconds, at once.
    pub fn set_clock(&self, seconds: i64) -> Result<()> {
        ensure!(seconds.abs() < 100 * 365 * 86_400, "{seconds} s is no clock that anybody has");
        // Atomically, so that the daemon never reads an empty file.
        let (file, fresh) = (self.clock_file(), self.clock_file().with_extension("new"));
        std::fs::write(&fresh, format!("{seconds:+}\n"))?;
        std::fs::rename(&fresh, &file).with_context(|| format!("writing {}", file.display()))
    }

    /// Whether its daemon was ever started with a clock of its own.
    pub(in crate::bench) fn has_own_clock(&self) -> bool {
        self.clock_file().exists()
    }

    fn clock_file(&self) -> PathBuf {
        self.dir().join("clock")
    }
}
