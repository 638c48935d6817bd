//! Network delay. A process on the switch holds each frame back, because not every kernel has netem.

use super::super::{Bench, Layout, poll};
use anyhow::{Context, Result, ensure};
use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::sync::Arc;
use std::time::Duration;

const SCRIPT: &str = include_str!("wire.py");
/// The standard input of the process, which ends when it becomes readable. Any process can therefore end it.
const PIPE: &str = "delay.pipe";
const TIMEOUT: Duration = Duration::from_secs(20);

/// A delay between all nodes that ends when this is dropped.
#[derive(Debug)]
pub struct LongWires(Arc<Layout>);

impl Bench {
    /// Delays every frame between two nodes by this time.
    ///
    /// # Errors
    /// If the delay cannot be set up. The network is then as before.
    pub fn lengthen_wires(&self, one_way: Duration) -> Result<LongWires> {
        self.delay(one_way)?;
        Ok(LongWires(Arc::clone(&self.layout)))
    }

    /// As [`Bench::lengthen_wires`], until [`Bench::end_delay`].
    pub(crate) fn delay(&self, one_way: Duration) -> Result<()> {
        self.end_delay()?;
        let pipe = self.layout.dir.join(PIPE);
        nix::unistd::mkfifo(&pipe, Mode::S_IRWXU).with_context(|| format!("creating {}", pipe.display()))?;
        let log = self.layout.dir.join("delay.log");
        let output = File::create(&log)?;
        // A frame crosses the links of two nodes.
        let half_ms = one_way.as_secs_f64() * 500.0;
        let indexes: Vec<String> = self.desktops().iter().map(|node| node.index().to_string()).collect();
        let mut child = self
            .visitor(&format!("exec python3 -c \"$0\" {half_ms} {}", indexes.join(" ")))?
            .arg(SCRIPT)
            .stdin(File::options().read(true).write(true).open(&pipe)?)
            .stdout(output.try_clone()?)
            .stderr(output)
            .process_group(0)
            .spawn()?;
        let has_started = poll(TIMEOUT, "the delay to start", || {
            let has_started = fs::read_to_string(&log)?.starts_with("laid");
            Ok((has_started || child.try_wait()?.is_some()).then_some(has_started))
        })?;
        std::thread::spawn(move || child.wait());
        ensure!(has_started, "cannot delay the network: {}", fs::read_to_string(&log)?);
        Ok(())
    }

    pub(crate) fn end_delay(&self) -> Result<()> {
        end_delay(&self.layout)
    }
}

fn end_delay(layout: &Layout) -> Result<()> {
    let pipe = layout.dir.join(PIPE);
    if !pipe.exists() {
        return Ok(());
    }
    poll(TIMEOUT, "the delay to end", || {
        // Opening fails once the pipe has no reader.
        match File::options().write(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(&pipe) {
            Ok(mut input) => input.write_all(b"\n").map(|()| None).map_err(Into::into),
            Err(_) => Ok(Some(())),
        }
    })?;
    Ok(fs::remove_file(pipe)?)
}

impl Drop for LongWires {
    fn drop(&mut self) {
        if let Err(error) = end_delay(&self.0) {
            eprintln!("the network delay did not end: {error:#}");
        }
    }
}
