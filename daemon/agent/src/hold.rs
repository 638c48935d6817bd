//! Fencing by the time of the last leader contact: the agent's half of [`gaggle_sched::controller::identity`].
//!
//! An at-most-once pod runs only for [`IDENTITY_HOLD`] after contact with a leader that has quorum, on a clock that counts
//! suspend. Then it is killed, and restarts only after a write proposed later has been committed, so that the local replica shows
//! whether it still belongs here. Other pods run indefinitely, but a daemon that has just started waits for the group before it
//! starts pods from a stale replica.

use gaggle_base::boottime::boottime_ms;
use gaggle_sched::controller::identity::{IDENTITY_FREED_AFTER, IDENTITY_HOLD};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const HOLD_MS: u64 = IDENTITY_HOLD.as_millis() as u64;
/// After a stall this long (a suspend), the loop cannot know whether a leader contact is fresh.
const GAP_MS: u64 = (IDENTITY_FREED_AFTER.as_millis() - IDENTITY_HOLD.as_millis()) as u64;
/// How long a new daemon waits for the group before starting pods from its saved replica. Joining or bootstrapping a group takes
/// a third of that.
pub(crate) const START_PATIENCE: Duration = Duration::from_secs(20);
/// Minimum interval between writes of the contact time. An idle leader polls less often, so no write waits for a timer.
const NOTE_EVERY: Duration = Duration::from_millis(400);
/// Fixed length of the file's only line, so that updates succeed on a full disk.
const LINE_BYTES: usize = 64;

/// What fencing permits for a pod's containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum May {
    /// No restriction.
    Run,
    /// Running containers continue; none starts until the group has been reached.
    Keep,
    /// The pod may already run elsewhere, so it is killed.
    Stop,
}

/// The last leader contact, and the fencing state derived from it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Heard {
    /// Last contact with a leader that has quorum; 0 for never.
    pub at_ms: u64,
    /// When this daemon started.
    pub started_ms: u64,
    /// A write proposed after the last fencing has been committed.
    pub confirmed: bool,
    /// A confirmation has arrived since this daemon started.
    pub ever: bool,
}

impl Heard {
    /// Whether at-most-once pods must be fenced now.
    pub fn is_over(&self, now_ms: u64) -> bool {
        is_over(self.at_ms, now_ms)
    }

    /// Records that a write proposed at `asked_ms` is committed and visible in the local replica.
    pub fn confirm(&mut self, asked_ms: u64, now_ms: u64) {
        self.ever = true;
        self.confirmed |= !is_over(asked_ms.min(self.at_ms), now_ms);
    }

    /// Whether a pod is waiting for a confirmation from the group.
    pub fn wants_confirmation(&self, identities: bool, now_ms: u64) -> bool {
        !self.ever || (identities && !self.confirmed && !self.is_over(now_ms))
    }

    /// What fencing permits for a pod at `now_ms`. `single` says whether it is an at-most-once pod.
    pub fn may(&self, single: bool, now_ms: u64) -> May {
        if !single {
            let patient = now_ms.saturating_sub(self.started_ms) < START_PATIENCE.as_millis() as u64;
            return if self.ever || !patient { May::Run } else { May::Keep };
        }
        match (self.is_over(now_ms), self.confirmed) {
            (true, _) => May::Stop,
            (false, true) => May::Run,
            (false, false) => May::Keep,
        }
    }
}

/// [`Heard`], shared between the daemon's tasks. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Hold {
    /// Last contact ([`boottime_ms`]) with a leader that has quorum; 0 for never.
    heard: watch::Receiver<u64>,
    /// The contact time that the previous daemon saved.
    inherited_ms: u64,
    started_ms: u64,
    confirmed: Arc<AtomicBool>,
    ever: Arc<AtomicBool>,
}

impl Hold {
    pub(crate) fn new(heard: watch::Receiver<u64>, inherited_ms: u64) -> Self {
        let (confirmed, ever) = (Arc::default(), Arc::default());
        Self { heard, inherited_ms, started_ms: boottime_ms(), confirmed, ever }
    }

    fn now(&self) -> Heard {
        Heard {
            at_ms: self.inherited_ms.max(*self.heard.borrow()),
            started_ms: self.started_ms,
            confirmed: self.confirmed.load(Ordering::SeqCst),
            ever: self.ever.load(Ordering::SeqCst),
        }
    }

    /// Whether at-most-once pods must be fenced now.
    pub(crate) fn is_over(&self) -> bool {
        self.now().is_over(boottime_ms())
    }

    /// Discards the confirmation, so that at-most-once pods need a new one.
    pub(crate) fn lapse(&self) {
        self.confirmed.store(false, Ordering::SeqCst);
    }

    /// Records that a write proposed at `asked_ms` is committed and visible in the local replica.
    pub(crate) fn confirm(&self, asked_ms: u64) {
        let mut heard = self.now();
        heard.confirm(asked_ms, boottime_ms());
        self.ever.store(heard.ever, Ordering::SeqCst);
        if heard.confirmed {
            self.confirmed.store(true, Ordering::SeqCst);
        }
    }

    pub(crate) fn was_confirmed(&self) -> bool {
        self.now().ever
    }

    /// Whether a pod is waiting for a confirmation from the group.
    pub(crate) fn wants_confirmation(&self, identities: bool) -> bool {
        self.now().wants_confirmation(identities, boottime_ms())
    }

    pub(crate) fn may(&self, single: bool) -> May {
        self.now().may(single, boottime_ms())
    }
}

fn is_over(heard_ms: u64, now_ms: u64) -> bool {
    now_ms.saturating_sub(heard_ms) >= HOLD_MS
}

/// Whether a loop that ticks several times a second stalled for too long to trust a leader contact.
pub fn slept(last_ms: u64, now_ms: u64) -> bool {
    now_ms.saturating_sub(last_ms) >= GAP_MS
}

/// Identifies the current boot. Times saved in another boot are meaningless on this one's clock.
fn boot_id() -> String {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}

fn line(boot: &str, heard_ms: u64) -> Vec<u8> {
    let mut line = format!("{boot} {heard_ms}").into_bytes();
    line.resize(LINE_BYTES, b' ');
    line
}

fn moment(line: &str, boot: &str) -> Option<u64> {
    let (of, at) = line.trim().split_once(' ')?;
    (of == boot && !boot.is_empty()).then(|| at.trim().parse().ok()).flatten()
}

/// The contact time saved during this boot, or 0.
pub fn noted(file: &Path) -> u64 {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    moment(&text, &boot_id()).unwrap_or(0)
}

/// Saves each leader contact for the next daemon, until the channel closes. No fsync is needed: the value is meaningless after a
/// reboot.
pub(crate) async fn note_forever(file: PathBuf, mut heard: watch::Receiver<u64>) {
    let boot = boot_id();
    let mut warned = false;
    let mut earliest = Instant::now();
    while heard.changed().await.is_ok() {
        if Instant::now() < earliest {
            tokio::time::sleep_until(earliest).await;
        }
        earliest = Instant::now() + NOTE_EVERY;
        let text = line(&boot, *heard.borrow_and_update());
        let path = file.clone();
        let written = tokio::task::spawn_blocking(move || write_in_place(&path, &text)).await;
        if let (Ok(Err(error)), false) = (written, warned) {
            warned = true;
            tracing::warn!(%error, file = %file.display(),
                "failed to save the time of the last leader contact: at-most-once pods will stop if this \
                 daemon restarts");
        }
    }
}

fn write_in_place(path: &Path, line: &[u8]) -> io::Result<()> {
    if let Some(dir) = path.parent() {
        std::fs::DirBuilder::new().recursive(true).mode(0o711).create(dir)?;
    }
    let mut options = std::fs::OpenOptions::new();
    let file = options.create(true).truncate(false).write(true).mode(0o600).open(path)?;
    file.write_all_at(line, 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hold(heard_ms: u64) -> (watch::Sender<u64>, Hold) {
        let (sender, heard) = watch::channel(heard_ms);
        (sender, Hold::new(heard, 0))
    }

    #[test]
    fn an_identity_waits_for_the_group_runs_and_stops() {
        let (sender, hold) = hold(0);
        assert_eq!((hold.may(true), hold.may(false)), (May::Stop, May::Keep));
        hold.confirm(boottime_ms());
        assert_eq!((hold.may(true), hold.may(false)), (May::Stop, May::Run), "no leader has been heard");
        sender.send_replace(boottime_ms());
        assert_eq!(hold.may(true), May::Keep);
        assert!(hold.wants_confirmation(true) && !hold.wants_confirmation(false));
        hold.confirm(boottime_ms());
        assert_eq!(hold.may(true), May::Run);
        sender.send_replace(boottime_ms() - HOLD_MS);
        assert_eq!((hold.may(true), hold.may(false)), (May::Stop, May::Run));
        hold.lapse();
        sender.send_replace(boottime_ms());
        assert_eq!(hold.may(true), May::Keep, "heard again, but what the view shows may be old");
    }

    #[test]
    fn an_answer_to_an_old_question_confirms_no_identity() {
        let (_sender, hold) = hold(boottime_ms());
        hold.confirm(boottime_ms() - HOLD_MS);
        assert_eq!((hold.may(true), hold.may(false)), (May::Keep, May::Run));
    }

    #[test]
    fn a_desktop_that_slept_trusts_nothing() {
        assert!(slept(1_000, 1_000 + GAP_MS) && !slept(1_000, 1_000 + GAP_MS - 1));
        assert!(is_over(0, HOLD_MS) && !is_over(1, HOLD_MS));
    }

    #[test]
    fn what_another_life_noted_counts_for_nothing() {
        let text = String::from_utf8(line("boot-a", 1234)).unwrap();
        assert_eq!(text.len(), LINE_BYTES);
        assert_eq!(moment(&text, "boot-a"), Some(1234));
        for (text, boot) in [(text.as_str(), "boot-b"), ("", "boot-a"), ("boot-a x", "boot-a"), (" 7", "")] {
            assert_eq!(moment(text, boot), None, "{text:?}");
        }
    }

    #[test]
    fn a_note_is_written_over_in_place() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("heard");
        assert_eq!(noted(&file), 0);
        for moment in [123_456, 7] {
            write_in_place(&file, &line(&boot_id(), moment)).unwrap();
            assert_eq!(noted(&file), moment);
        }
    }
}
