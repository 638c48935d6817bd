//! The progress bar and the summary of a transfer.

use indicatif::{HumanBytes, ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use std::cell::Cell;
use std::io::{self, Write};

/// The counters of one transfer.
pub struct Progress {
    /// Shown only on a terminal.
    pub bar: ProgressBar,
    /// Files and bytes.
    copied: Cell<(u64, u64)>,
    skipped: Cell<u64>,
    /// Takes the warnings of a transfer that prints nothing itself.
    warn: Option<Box<dyn Fn(String)>>,
}

impl Progress {
    /// One that draws its bar on standard error.
    pub fn new(total_bytes: u64) -> Self {
        let bar = ProgressBar::new(total_bytes).with_finish(ProgressFinish::AndClear);
        if let Ok(style) =
            ProgressStyle::with_template("{bar:32} {bytes}/{total_bytes} {bytes_per_sec} {eta} {wide_msg}")
        {
            bar.set_style(style);
        }
        Self { bar, copied: Cell::default(), skipped: Cell::default(), warn: None }
    }

    /// One that prints nothing, until the caller gives its bar a draw target.
    pub fn hidden(warn: impl Fn(String) + 'static) -> Self {
        let progress = Self { warn: Some(Box::new(warn)), ..Self::new(0) };
        progress.bar.set_draw_target(ProgressDrawTarget::hidden());
        progress
    }

    /// The bar has moved on with the bytes.
    pub fn copied(&self, size: u64) {
        self.copied.update(|(files, bytes)| (files + 1, bytes + size));
    }

    /// Counts a file that was there already.
    pub fn skipped(&self, size: u64) {
        self.skipped.update(|files| files + 1);
        self.bar.inc(size);
    }

    /// Warns of a file that cannot be copied, such as a socket.
    pub fn unsupported(&self, name: &dyn std::fmt::Display) {
        let warning = format!("skipped {name}: it is not a file, directory or symbolic link");
        match &self.warn {
            Some(warn) => warn(warning),
            None => self.bar.suspend(|| eprintln!("Warning: {warning}")),
        }
    }

    /// Clears the bar, and says what was copied.
    pub fn summary(&self) -> String {
        self.bar.finish_and_clear();
        let (files, bytes) = self.copied.get();
        format!("{files} copied ({}), {} already there", HumanBytes(bytes), self.skipped.get())
    }

    /// Prints the summary.
    pub fn finish(self) -> io::Result<()> {
        writeln!(io::stdout(), "{}", self.summary())
    }
}

/// A bar that counts items instead of bytes, and is cleared when it is dropped.
pub fn counter(verb: &str, count: usize, noun: &str) -> anyhow::Result<ProgressBar> {
    let style = ProgressStyle::with_template(&format!("{verb} {{bar:32}} {{pos}}/{{len}} {noun} {{eta}}"))?;
    Ok(ProgressBar::new(count as u64).with_style(style).with_finish(ProgressFinish::AndClear))
}
