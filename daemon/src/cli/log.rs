//! A daemon's log lines on their way to standard error.
//!
//! Where they go may stand still: a disk that is busy, a journal that nobody reads, a terminal that was stopped with Ctrl-S. The
//! daemon's threads serve the network, and must not wait for that; so a thread of its own writes, and lines that find no room are
//! counted instead.

use nix::sys::signal::SigSet;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::{Duration, Instant};

/// Lines that wait. More of them at once are an avalanche, whose beginning says what happened.
const WAITING: usize = 4096;
/// How long the end of a process waits for its last lines.
const LAST_WORDS: Duration = Duration::from_secs(1);
/// Between two looks whether there is room for the last message.
const AGAIN: Duration = Duration::from_millis(5);

enum Message {
    Line(Vec<u8>),
    /// Answered when everything before it is written.
    End(SyncSender<()>),
}

/// Takes lines without ever waiting. Each write is one line, as `tracing` makes them.
#[derive(Clone)]
pub(crate) struct Lines {
    sender: SyncSender<Message>,
    lost: Arc<AtomicU64>,
}

impl Lines {
    /// Begins to write to `out`.
    ///
    /// # Errors
    /// When there can be no thread.
    pub(super) fn to(out: impl Write + Send + 'static) -> io::Result<Self> {
        let (sender, waiting) = sync_channel(WAITING);
        let lost = Arc::default();
        let lines = Self { sender, lost: Arc::clone(&lost) };
        std::thread::Builder::new().name("log".into()).spawn(move || write(out, &waiting, &lost))?;
        Ok(lines)
    }

    /// Waits until what was said is written, but not for long.
    pub(super) fn finish(&self) {
        let (done, written) = sync_channel(1);
        let (mut end, until) = (Message::End(done), Instant::now() + LAST_WORDS);
        while let Err(TrySendError::Full(waiting)) = self.sender.try_send(end) {
            if Instant::now() >= until {
                return;
            }
            end = waiting;
            std::thread::sleep(AGAIN);
        }
        let _ = written.recv_timeout(LAST_WORDS);
    }
}

impl Write for Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if let Err(TrySendError::Full(_)) = self.sender.try_send(Message::Line(line.to_vec())) {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Nobody may be reading any more, which is no reason to stop: errors are passed over.
fn write(mut out: impl Write, waiting: &Receiver<Message>, lost: &AtomicU64) {
    // A signal goes to any thread that takes it: what the others do not want must not end the process through this one.
    if let Err(error) = SigSet::all().thread_block() {
        let _ = writeln!(out, "this log's thread takes signals: {error}");
    }
    for message in waiting {
        match message {
            Message::Line(line) => _ = out.write_all(&line),
            Message::End(done) => _ = done.send(()),
        }
        let missing = lost.swap(0, Ordering::Relaxed);
        if missing > 0 {
            let _ = writeln!(
                out,
                "… {missing} lines of this log are missing: it could not be written fast enough"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Mutex, mpsc};

    /// Somewhere that takes nothing before it is let.
    struct Stuck {
        let_go: mpsc::Receiver<()>,
        written: Arc<Mutex<Vec<u8>>>,
    }

    impl Write for Stuck {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            // Let go for good when the other end is gone.
            let _ = self.let_go.recv();
            self.written.lock().unwrap().extend(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn who_says_something_never_waits_for_who_writes_it_down() {
        let (gate, let_go) = mpsc::channel();
        let written = Arc::new(Mutex::new(Vec::new()));
        let mut lines = Lines::to(Stuck { let_go, written: written.clone() }).unwrap();
        let said = WAITING + 100;
        for number in 0..said {
            lines.write_all(format!("line {number}\n").as_bytes()).unwrap();
        }
        drop(gate);
        lines.finish();
        let text = String::from_utf8(written.lock().unwrap().clone()).unwrap();
        let there = text.lines().filter(|line| line.starts_with("line ")).count();
        let missing = text.lines().find_map(|line| line.strip_prefix("… ")?.split(' ').next()?.parse().ok());
        assert!(there >= WAITING, "{there}");
        assert_eq!(there + missing.unwrap_or(0), said);
    }
}
