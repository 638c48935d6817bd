//! This node's leases and promises, persisted before they are sent.

use super::{Answer, LeaseAsk, position_in};
use crate::consensus::ConsensusStatus;
use crate::consensus::carry_over::CarryOver;
use gaggle_base::boottime::boottime_ms;
use gaggle_gossip::PeerId;
use gaggle_sched::controller::node;
use gaggle_sched::quorum::founding::{self, Ask, NoPromise, Position};
use gaggle_sched::quorum::lease::{Grants, LEASE_MS, PromiseRecord};
use gaggle_sched::quorum::roster::{Count, Roster};
use gaggle_sched::raft;
use gaggle_sched::state::{Lineage, Revision, View};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, OwnedMutexGuard, watch};

/// How long a lease waits for the disk to record a new member list. After that a later lease reports it.
const NOTED_WITHIN: Duration = Duration::from_millis(200);

/// A leader that asked this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::consensus) struct HeardLeader {
    pub(crate) lineage: Lineage,
    pub(crate) peer: PeerId,
    pub(crate) term: u64,
    pub(crate) quorate: bool,
    pub(crate) count: Count,
    pub(crate) at_ms: u64,
}

impl HeardLeader {
    /// Whether it was heard within a lease.
    pub(crate) fn is_recent(&self) -> bool {
        boottime_ms().saturating_sub(self.at_ms) < LEASE_MS
    }
}

/// The member's side of leases and promises. Clones share it.
#[derive(Clone)]
pub(in crate::consensus) struct Promises {
    shared: Arc<Shared>,
}

struct Shared {
    file: PathBuf,
    view: View,
    /// The lineage that this node follows, set by the shell.
    of: watch::Receiver<Option<Lineage>>,
    status: watch::Receiver<ConsensusStatus>,
    heard: watch::Sender<Option<HeardLeader>>,
    /// See [`Promises::led`].
    led: watch::Sender<u64>,
    kept: Mutex<Kept>,
    /// Held while the record changes, and taken before `kept`. Renewing a lease does not change the record.
    saving: Arc<Mutex<()>>,
    /// See [`Promises::object`].
    objects: AtomicBool,
    carry_over: CarryOver,
}

struct Kept {
    grants: Grants,
    /// The time of the last lease or promise, or of startup.
    given_ms: u64,
    /// A lineage whose state was last seen to await no nodes. It answers while the store is locked.
    awaits_none: Option<Lineage>,
}

/// Why this node promises nothing.
#[derive(Debug, thiserror::Error)]
pub(in crate::consensus) enum Unkept {
    #[error(transparent)]
    NoPromise(NoPromise),
    #[error("cannot write the promise to disk: {0}")]
    Disk(String),
}

impl Promises {
    /// Loads the stored promises.
    pub(crate) fn open(
        file: PathBuf,
        view: View,
        of: watch::Receiver<Option<Lineage>>,
        status: watch::Receiver<ConsensusStatus>,
        carry_over: CarryOver,
    ) -> Self {
        let now = boottime_ms();
        let grants = match raft::load_promises(&file) {
            Ok(record) => Grants::new(record.unwrap_or_default(), now),
            Err(error) => {
                let error = anyhow::Error::from(error);
                tracing::error!(
                    error = format!("{error:#}"),
                    "this node's stored promise is lost; it cannot take part in recovery until it follows \
                     a newer epoch"
                );
                Grants::lost(now)
            }
        };
        let kept = Mutex::new(Kept { grants, given_ms: now, awaits_none: None });
        let heard = watch::Sender::new(None);
        let led = watch::Sender::new(0);
        let saving = Arc::default();
        let objects = AtomicBool::new(false);
        Self {
            shared: Arc::new(Shared {
                file,
                view,
                of,
                status,
                heard,
                led,
                kept,
                saving,
                objects,
                carry_over,
            }),
        }
    }

    /// The pending merges, which every lease reports.
    pub(crate) fn carry_over(&self) -> &CarryOver {
        &self.shared.carry_over
    }

    /// The leader of this node's group that asked last.
    pub(crate) fn heard(&self) -> watch::Receiver<Option<HeardLeader>> {
        self.shared.heard.subscribe()
    }

    /// When ([`boottime_ms`]) an active leader that had this node's last answer last asked; 0 if none has since startup. A
    /// request alone is not enough: in a one-way partition the leader considers this node dead.
    pub(crate) fn led(&self) -> watch::Receiver<u64> {
        self.shared.led.subscribe()
    }

    /// Answers a leader, possibly this node. `from` is the peer as identified by the transport.
    ///
    /// It never waits for the store's lock, and for the disk only in the first lease of a lineage.
    pub(crate) async fn lease(&self, from: PeerId, ask: &LeaseAsk) -> Answer {
        let mine = self.shared.of.borrow().clone();
        if mine.as_ref() == Some(&ask.lineage) {
            if !self.may_lead(from) {
                return Answer::Stranger;
            }
            self.hear(from, ask);
        }
        let is_first = self.shared.kept.lock().await.grants.record().given.as_ref() != Some(&ask.lineage);
        let saving = if is_first { Some(self.shared.saving.lock().await) } else { None };
        let mut kept = self.shared.kept.lock().await;
        let mut grants = kept.grants.clone();
        if let Err(no_lease) = grants.grant(&ask.lineage, mine.as_ref(), boottime_ms()) {
            return Answer::NoLease(no_lease);
        }
        let roster = self.roster_in_force(&ask.lineage);
        if is_first {
            grants.note_roster(&ask.lineage, roster);
        } else if grants.record() != kept.grants.record() {
            return Answer::Unable("this node has just turned to another epoch".into());
        }
        if let Err(why) = self.keep(&mut kept, grants.clone()).await {
            return Answer::Unable(why);
        }
        kept.given_ms = boottime_ms();
        if ask.quorate && ask.holds && !self.may_await_nodes(&ask.lineage, &mut kept.awaits_none) {
            self.shared.led.send_replace(boottime_ms());
        }
        drop((kept, saving));
        let mut noted = grants.record().roster;
        grants.note_roster(&ask.lineage, roster);
        if grants.record().roster != noted
            && let Ok(saving) = self.shared.saving.clone().try_lock_owned()
        {
            let noting = tokio::spawn(self.clone().note_roster(ask.lineage.clone(), roster, saving));
            if let Ok(Ok(Some(saved))) = tokio::time::timeout(NOTED_WITHIN, noting).await {
                noted = saved;
            }
        }
        Answer::Lease { noted, merging: self.shared.carry_over.is_blocking() }
    }

    /// Records the member list while leases go on being renewed. Returns the revision that is on the disk then.
    async fn note_roster(
        self,
        lineage: Lineage,
        roster: Revision,
        _saving: OwnedMutexGuard<()>,
    ) -> Option<Revision> {
        let mut grants = self.shared.kept.lock().await.grants.clone();
        // After a promise, a list must not be reported as recorded: the candidate has not been refused for it.
        if grants.record().given.as_ref() != Some(&lineage) || grants.has_passed(&lineage) {
            return None;
        }
        grants.note_roster(&lineage, roster);
        self.save(grants.record().clone()).await.ok()?;
        self.shared.kept.lock().await.grants.note_roster(&lineage, roster);
        Some(grants.record().roster)
    }

    /// A group that resumed without some members cannot fence them, so its leases run no at-most-once pods.
    /// The view cannot rule that out while it holds another group's state.
    fn may_await_nodes(&self, lineage: &Lineage, awaits_none: &mut Option<Lineage>) -> bool {
        let seen = self.shared.view.try_read(|store| {
            let may_await = store.lineage().is_some_and(|held| held.group != lineage.group)
                || !node::awaited(store).is_empty();
            *awaits_none = store.lineage().filter(|_| !may_await).cloned();
            may_await
        });
        seen.unwrap_or_else(|| awaits_none.as_ref() != Some(lineage))
    }

    /// Sets whether this node refuses to begin a new epoch, because it expects an election.
    pub(crate) fn object(&self, objects: bool) {
        self.shared.objects.store(objects, Ordering::Relaxed);
    }

    /// As [`Promises::preview`], before any node has promised. An objection would come too late afterwards.
    pub(crate) async fn consent(&self, from: PeerId, ask: &Ask) -> Result<(), NoPromise> {
        self.preview(from, ask).await?;
        if self.shared.objects.load(Ordering::Relaxed) { Err(NoPromise::Led) } else { Ok(()) }
    }

    /// Whether this node would promise, as far as is known without reading its log.
    pub(crate) async fn preview(&self, from: PeerId, ask: &Ask) -> Result<(), NoPromise> {
        let mine = self.shared.of.borrow().clone();
        let position = self.shared.view.read(|store| position_in(&ask.lineage.group, store));
        let mut grants = self.shared.kept.lock().await.grants.clone();
        founding::promise(&mut grants, ask, &from.to_string(), mine.as_ref(), position, boottime_ms())
    }

    /// Gives the promise. This node holds `position` and has stopped its Raft instance.
    pub(crate) async fn promise(&self, from: PeerId, ask: &Ask, position: Position) -> Result<(), Unkept> {
        let _saving = self.shared.saving.lock().await;
        let mine = self.shared.of.borrow().clone();
        let mut kept = self.shared.kept.lock().await;
        let mut grants = kept.grants.clone();
        founding::promise(&mut grants, ask, &from.to_string(), mine.as_ref(), position, boottime_ms())
            .map_err(Unkept::NoPromise)?;
        self.keep(&mut kept, grants).await.map_err(Unkept::Disk)?;
        kept.given_ms = boottime_ms();
        Ok(())
    }

    /// Whether this node has promised not to go on with this lineage.
    pub(crate) async fn has_passed(&self, lineage: &Lineage) -> bool {
        self.shared.kept.lock().await.grants.has_passed(lineage)
    }

    /// The highest epoch of a group that this node has promised anything to; 0 if none.
    pub(crate) async fn reached(&self, group: &str) -> u64 {
        self.shared.kept.lock().await.grants.reached(group)
    }

    /// Time since the last lease or promise.
    pub(crate) async fn unled_ms(&self) -> u64 {
        boottime_ms().saturating_sub(self.shared.kept.lock().await.given_ms)
    }

    /// Persists a changed record before the answer is sent.
    async fn keep(&self, kept: &mut Kept, grants: Grants) -> Result<(), String> {
        if grants.record() != kept.grants.record() {
            self.save(grants.record().clone()).await?;
        }
        kept.grants = grants;
        Ok(())
    }

    async fn save(&self, record: PromiseRecord) -> Result<(), String> {
        let file = self.shared.file.clone();
        let saved = tokio::task::spawn_blocking(move || raft::save_promises(&file, &record)).await;
        let saved = saved.map_err(|error| error.to_string());
        let saved =
            saved.and_then(|saved| saved.map_err(|error| format!("{:#}", anyhow::Error::from(error))));
        saved.inspect_err(|why| tracing::error!(why, "failed to save a promise, so it was not given"))
    }

    /// 0 if it is not known now.
    fn roster_in_force(&self, lineage: &Lineage) -> Revision {
        let revision = self.shared.view.try_read(|store| {
            store
                .get(&Roster::key())
                .filter(|_| store.lineage() == Some(lineage))
                .map(|object| object.revision())
        });
        revision.flatten().unwrap_or_default()
    }

    /// If a leader is known, only it and its possible successors get leases: every lease delays a recovery.
    fn may_lead(&self, peer: PeerId) -> bool {
        let status = self.shared.status.borrow();
        status.leader.is_none_or(|leader| leader == peer) || status.voters.contains(&peer)
    }

    fn hear(&self, peer: PeerId, ask: &LeaseAsk) {
        let (lineage, at_ms) = (ask.lineage.clone(), boottime_ms());
        let (term, quorate, count) = (ask.term, ask.quorate, ask.count());
        let heard = HeardLeader { lineage, peer, term, quorate, count, at_ms };
        self.shared.heard.send_if_modified(|last| {
            let older =
                last.as_ref().is_some_and(|last| last.lineage == heard.lineage && last.term > heard.term);
            if older {
                return false;
            }
            // A repeated request is no change, unless the leader had fallen silent.
            let same = |last: &HeardLeader| HeardLeader { at_ms: heard.at_ms, ..last.clone() } == heard;
            let news = !last.as_ref().is_some_and(|last| same(last) && last.is_recent());
            *last = Some(heard);
            news
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use gaggle_sched::quorum::founding::NoPromise;
    use gaggle_sched::quorum::lease::{HOLD_MS, NoLease};
    use gaggle_sched::state::{Expect, Write};

    struct Node {
        dir: tempfile::TempDir,
        view: View,
        of: watch::Sender<Option<Lineage>>,
        status: watch::Sender<ConsensusStatus>,
    }

    fn lineage(epoch: u64) -> Lineage {
        Lineage { group: "00112233aabbccdd".into(), epoch }
    }

    fn question(epoch: u64) -> LeaseAsk {
        let lineage = lineage(epoch);
        LeaseAsk {
            lineage,
            term: 1,
            quorate: true,
            holds: true,
            there: 2,
            of: 3,
            roster: Revision::default(),
        }
    }

    fn founding(epoch: u64) -> Ask {
        let position = Position { epoch: 1, term: 9, revision: Revision(u64::MAX) };
        Ask { lineage: lineage(epoch), position, roster: Revision(u64::MAX) }
    }

    impl Node {
        fn new() -> Self {
            let (of, _) = watch::channel(Some(lineage(1)));
            let (status, _) = watch::channel(ConsensusStatus::default());
            let view = View::default();
            view.write(|store| store.found(lineage(1)));
            Self { dir: tempfile::tempdir().unwrap(), view, of, status }
        }

        fn file(&self) -> PathBuf {
            self.dir.path().join("word")
        }

        fn start(&self) -> Promises {
            let (of, status) = (self.of.subscribe(), self.status.subscribe());
            Promises::open(self.file(), self.view.clone(), of, status, CarryOver::default())
        }
    }

    #[tokio::test]
    async fn what_was_promised_is_on_the_disk_when_it_is_said() {
        let (node, leader) = (Node::new(), PeerId::random());
        let promises = node.start();
        assert!(matches!(promises.lease(leader, &question(1)).await, Answer::Lease { .. }));
        assert_eq!(raft::load_promises(&node.file()).unwrap().unwrap().given, Some(lineage(1)));
        assert!(promises.heard().borrow().as_ref().is_some_and(|heard| heard.quorate && heard.is_recent()));
        let held = promises.preview(leader, &founding(2)).await;
        assert_eq!(held, Err(NoPromise::Led));
        // The time of a lease is the machine's, which no test can turn.
        tokio::time::sleep(Duration::from_millis(HOLD_MS)).await;
        assert_eq!(promises.preview(leader, &founding(2)).await, Ok(()));
        assert!(!promises.has_passed(&lineage(1)).await, "to say that one would changes nothing");
        promises.promise(leader, &founding(2), Position::default()).await.unwrap();
        assert_eq!(promises.reached(&lineage(1).group).await, 2);

        let again = node.start();
        assert!(again.has_passed(&lineage(1)).await);
        let answer = again.lease(leader, &question(1)).await;
        assert!(matches!(answer, Answer::NoLease(NoLease::Passed(2))), "{answer:?}");
    }

    #[tokio::test]
    async fn what_cannot_be_written_down_is_not_promised() {
        let (node, leader) = (Node::new(), PeerId::random());
        let promises = node.start();
        // A directory in the way of the file: not even root can write it.
        std::fs::create_dir(node.file()).unwrap();
        let answer = promises.lease(leader, &question(1)).await;
        assert!(matches!(answer, Answer::Unable(_)), "{answer:?}");
        std::fs::remove_dir(node.file()).unwrap();
        assert!(matches!(promises.lease(leader, &question(1)).await, Answer::Lease { .. }));
    }

    #[tokio::test]
    async fn a_lease_is_renewed_while_the_store_is_locked_and_the_disk_is_busy() {
        let (node, leader) = (Node::new(), PeerId::random());
        let promises = node.start();
        let noted = async || match promises.lease(leader, &question(1)).await {
            Answer::Lease { noted, .. } => noted,
            other => panic!("{other:?}"),
        };
        assert_eq!(noted().await, Revision::default());
        let value = Roster::default().object();
        let roster = Write::Put { key: Roster::key(), value, expect: Expect::Any, intent: None };
        let listed = node.view.write(|store| store.apply(&roster.into())).unwrap().revision;

        let busy_disk = promises.shared.saving.lock().await;
        assert_eq!(noted().await, Revision::default(), "the list is not on the disk yet");
        drop(busy_disk);
        promises.shared.led.send_replace(0);
        assert_eq!(node.view.write(|_| noted().now_or_never()), Some(Revision::default()));
        assert_ne!(*promises.led().borrow(), 0, "at-most-once pods go on");
        while noted().await != listed {
            tokio::time::sleep(NOTED_WITHIN).await;
        }
        assert_eq!(raft::load_promises(&node.file()).unwrap().unwrap().roster, listed);
    }

    #[tokio::test]
    async fn strangers_and_other_foundings_get_no_lease() {
        let (node, leader, stranger) = (Node::new(), PeerId::random(), PeerId::random());
        let promises = node.start();
        node.status.send_modify(|status| status.leader = Some(leader));
        assert!(matches!(promises.lease(stranger, &question(1)).await, Answer::Stranger));
        assert!(promises.heard().borrow().is_none(), "and is not taken for the leader");
        assert!(matches!(promises.lease(leader, &question(1)).await, Answer::Lease { .. }));
        let answer = promises.lease(leader, &question(7)).await;
        assert!(matches!(answer, Answer::NoLease(NoLease::Elsewhere(_))), "{answer:?}");
    }

    #[tokio::test]
    async fn a_damaged_record_promises_nothing() {
        let (node, peer) = (Node::new(), PeerId::random());
        std::fs::write(node.file(), b"nonsense").unwrap();
        let promises = node.start();
        assert_eq!(promises.preview(peer, &founding(2)).await, Err(NoPromise::Unsure));
        let early = promises.lease(peer, &question(1)).await;
        assert!(
            matches!(early, Answer::NoLease(NoLease::Held(_))),
            "it may have been given to another: {early:?}"
        );
        // The time of a lease is the machine's, which no test can turn.
        tokio::time::sleep(Duration::from_millis(HOLD_MS)).await;
        assert!(matches!(promises.lease(peer, &question(1)).await, Answer::Lease { .. }));
    }
}
