//! The rest of the daemon's handle on consensus.

use super::carry_over::{AfterMerge, CarryOver, Merger};
use super::erasure::Eraser;
use super::events::Tell;
use super::lease::{Leader, Leading, Promises, serve_leases};
use super::raft_net::{RaftNetwork, serve_proposals, serve_raft};
use super::shell::{Inlets, Outlets, Shell, Surroundings};
use super::{ConsensusStatus, NodeKind, Part, Runtimes, ToLeader, follow, is_guest};
use futures::FutureExt;
use futures::future::BoxFuture;
use gaggle_common::tasks;
use gaggle_gossip::intent::Intent;
use gaggle_gossip::membership::{Member, Membership, Topology};
use gaggle_gossip::transport::Transport;
use gaggle_sched::controller::{Note, node};
use gaggle_sched::quorum::roster::Roster;
use gaggle_sched::raft;
use gaggle_sched::scheduler::Lead;
use gaggle_sched::state::{Key, Lineage, Object, Propose, Resource, View};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

/// The capacity of the queue of peers' requests to the shell.
const ERRANDS: usize = 64;

const STILL_A_HOST: &str = "this node cannot be a guest, because it still counts toward the quorum of its cluster. \
                            Start it with --guest=false and run `gaggle down`, then join again. If it was the only node, erase its state \
                            with `gaggle reset`";

#[derive(Clone)]
pub(crate) struct ConsensusConfig {
    /// Where the Raft log and snapshots are kept.
    pub raft: PathBuf,
    /// Where a non-voter keeps its replica. Unmerged replicas are kept in the same directory.
    pub view: PathBuf,
    /// Where this node stores its promises.
    pub(crate) promise_file: PathBuf,
    pub kind: NodeKind,
    /// If set, the nodes present continue on their own after this long without a majority.
    pub(crate) autonomy: Option<Duration>,
    /// The largest voter set; the leader's value applies.
    pub voters: usize,
    /// Receives changes of the group and its voter set, to be stored as Events.
    pub notes: mpsc::Sender<Note>,
}

/// What [`Consensus::leave`] waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LeaveProgress {
    /// The group has no other host, so it stays on this disk.
    Last,
    /// Still a voter.
    Voting,
    /// No longer a voter, but still on the member list.
    InRoster,
    Left,
}

/// The handle on the shell.
#[derive(Clone)]
pub(crate) struct Consensus {
    pub status: watch::Receiver<ConsensusStatus>,
    /// `Some` while this node is the active leader.
    pub lead: watch::Receiver<Option<Lead>>,
    /// See `Promises::led`: when an active leader that holds this node's lease was last heard.
    pub led: watch::Receiver<u64>,
    /// True while this node leads and waits for results from other nodes. Nothing may be started or
    /// garbage-collected then.
    pub(crate) paused: watch::Receiver<bool>,
    pub(crate) kind: NodeKind,
    carry_over: CarryOver,
    leading: watch::Receiver<Leading>,
    pub propose: Arc<ToLeader>,
    view: View,
    membership: Membership,
    stop: mpsc::Sender<Stop>,
    recover: mpsc::Sender<RecoverOrder>,
}

/// An operator's request to continue with the nodes present.
pub(super) struct RecoverOrder {
    pub answer: oneshot::Sender<Result<String, String>>,
}

/// What stays on disk when the node stops.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Keep {
    Everything,
    /// The replica, without the Raft log.
    Replica,
    Nothing,
}

pub(super) struct Stop {
    pub keep: Keep,
    pub done: oneshot::Sender<()>,
}

impl Consensus {
    /// Loads the stored state and starts looking for peers. To be run on the consensus runtime.
    pub(crate) async fn start(
        runtimes: Runtimes,
        config: ConsensusConfig,
        transport: Transport,
        membership: Membership,
        view: View,
        intent: Intent,
    ) -> anyhow::Result<Self> {
        let kind = config.kind;
        let network = Arc::new(RaftNetwork::new(transport.clone(), runtimes.clone()));
        match raft::load_view(&config.view) {
            Ok(Some(saved)) => view.write(|store| *store = saved),
            Ok(None) => {}
            // A copy of what others hold: it is fetched again.
            Err(error) => tracing::warn!(%error, "the saved replica is unreadable; fetching it from peers"),
        }
        let tell = Tell::new(transport.local(), view.clone(), config.notes.clone());
        let (leader, leases) = Leader::new(
            transport.clone(),
            view.clone(),
            membership.clone(),
            tell.clone(),
            config.voters,
            runtimes.clone(),
        );
        let (of_tx, of) = watch::channel(view.read(|store| store.lineage().cloned()));
        let (status_tx, status) = watch::channel(ConsensusStatus::default());
        let carry_over = CarryOver::open(config.view.with_file_name("."))?;
        let promises =
            Promises::open(config.promise_file.clone(), view.clone(), of, status.clone(), carry_over.clone());

        // A node that has promised a later epoch than its Raft instance's keeps the files for the next epoch's founder.
        let salvaged = raft::salvage(&config.raft).await;
        if kind == NodeKind::Guest {
            let me = transport.local().to_string();
            let is_listed = view.read(Roster::of).is_some_and(|(roster, _)| roster.names(&me));
            anyhow::ensure!(matches!(salvaged, Ok(None)) && !is_listed, STILL_A_HOST);
        }
        let aside = match salvaged {
            Ok(Some(left)) if promises.has_passed(&left.lineage).await => Some(left),
            // Resuming reports any damage. Files that cannot be read now may hold an epoch that this node promised to leave.
            Err(error) if !error.is_damage() => return Err(error.into()),
            _ => None,
        };
        let resumed = match &aside {
            Some(_) => None,
            None => {
                let (me, gate) = (transport.local(), leases.gate());
                super::shell::take_up(&config, me, gate, network.clone(), &view).await?
            }
        };
        let of = match (&resumed, &aside) {
            (Some(group), _) => Some(Lineage { group: group.id().to_string(), epoch: group.epoch() }),
            (None, Some(aside)) => Some(aside.lineage.clone()),
            // If a node was always alone and has lost its log, no other node can continue its group. A new one is bootstrapped
            // from the replica.
            (None, None) => view.read(|store| {
                let me = transport.local().to_string();
                let mut nodes = store.list(&Resource::fixed("nodes"), None);
                let alone = nodes.all(|(_, object)| object.annotation(node::PEER) == Some(&me));
                store.lineage().filter(|_| !alone).cloned()
            }),
        };
        of_tx.send_replace(of);

        let (instance_tx, instance) = watch::channel(resumed);
        let (lead_tx, lead) = watch::channel(None);
        let (invitations_tx, invitations) = mpsc::channel(16);
        let (stop_tx, stop) = mpsc::channel(1);
        let (recover_tx, recover) = mpsc::channel(1);
        let (errands_tx, errands) = mpsc::channel(ERRANDS);

        let on_gossip =
            |name, task: BoxFuture<'static, ()>| runtimes.gossip.spawn(tasks::supervised(name, task));
        on_gossip(
            "raft server",
            serve_raft(transport.clone(), instance.clone(), invitations_tx, runtimes.clone()).boxed(),
        );
        tasks::spawn("proposal server", serve_proposals(transport.clone(), view.clone(), instance.clone()));
        tasks::spawn(
            "replica server",
            follow::serve_followers(transport.clone(), view.clone(), instance.clone(), membership.members()),
        );
        on_gossip(
            "lease server",
            serve_leases(transport.clone(), promises.clone(), errands_tx, runtimes.clone()).boxed(),
        );
        tasks::spawn("clone detection", super::clones::serve_witness(transport.clone()));
        let paused = leader.paused();
        on_gossip("leader leases", leader.run(promises.clone(), instance.clone()).boxed());
        let propose =
            Arc::new(ToLeader::new(transport.clone(), view.clone(), status.clone(), instance.clone()));
        let merger = Merger {
            carry_over: carry_over.clone(),
            view: view.clone(),
            intent: intent.clone(),
            propose: propose.clone(),
            status: status.clone(),
            of: of_tx.subscribe(),
        };
        runtimes.main.spawn(tasks::supervised("result merging", merger.run()));
        let outlets = Outlets { instance: instance_tx, of: of_tx, status: status_tx, lead: lead_tx };
        let inlets = Inlets { invitations, errands, recover, stop };
        let surroundings = Surroundings {
            kind,
            transport,
            membership: membership.clone(),
            view: view.clone(),
            network,
            tell,
        };
        let (led, leading) = (promises.led(), leases.leading());
        let dir = config.view.with_file_name(".");
        let shell = Shell::new(config, surroundings, intent.clone(), promises, leases, outlets, aside);
        let eraser = Eraser { view: view.clone(), intent, instance, replica: shell.replica_file(), dir };
        runtimes.main.spawn(tasks::supervised("erasure of Secrets", eraser.run()));
        tasks::spawn("consensus", shell.run(inlets));
        Ok(Self {
            status,
            lead,
            led,
            paused,
            kind,
            carry_over,
            leading,
            propose,
            view,
            membership,
            stop: stop_tx,
            recover: recover_tx,
        })
    }

    /// Whether this node holds results that the view may lack. Local data that the view does not refer to
    /// must not be deleted then.
    pub(crate) fn has_unmerged_results(&self) -> bool {
        self.carry_over.is_pending()
    }

    /// See [`AfterMerge`].
    pub(crate) fn propose_for_agent(&self) -> Arc<dyn Propose> {
        Arc::new(AfterMerge(self.carry_over.clone(), self.propose.clone()))
    }

    pub(crate) fn topology(&self) -> Arc<Topology> {
        self.membership.topology()
    }

    /// The peers whose leases this node holds while it leads.
    pub(crate) fn held(&self) -> Arc<BTreeSet<String>> {
        self.leading.borrow().held.clone()
    }

    /// Waits until [`Self::held`] may have changed.
    pub(crate) async fn held_changed(&mut self) -> Result<(), watch::error::RecvError> {
        self.leading.changed().await
    }

    /// Continues with the nodes present although they are no majority, on an operator's request. Returns what was done.
    ///
    /// # Errors
    /// A message that says why not, and what to do.
    pub(crate) async fn recover(&self) -> Result<String, String> {
        if self.kind == NodeKind::Guest {
            return Err("a guest cannot recover the cluster: run `gaggle recover` on a host".into());
        }
        let (awaited, release) =
            self.view.read(|store| (node::awaited(store).join(", "), node::stop_awaiting(store)));
        if !awaited.is_empty() && self.status.borrow().quorum {
            let failed = |why: String| format!("cannot stop waiting for {awaited}: {why}. Try again");
            let outcome = self.propose.propose(release).await.map_err(|error| failed(error.to_string()))?;
            outcome.map_err(|refused| failed(refused.to_string()))?;
            return Ok(format!("at-most-once pods no longer wait for {awaited}"));
        }
        let (answer, answered) = oneshot::channel();
        let order = RecoverOrder { answer };
        if self.recover.try_send(order).is_err() {
            return Err("a recovery is under way already, or this node is stopping".into());
        }
        answered.await.unwrap_or_else(|_| Err("this node is stopping".into()))
    }

    /// The progress of a leave, once this node's metadata says that it is leaving.
    pub(crate) fn leave_progress(&self, node: &str) -> LeaveProgress {
        let status = self.status.borrow().clone();
        if self.other_hosts().is_empty() {
            return LeaveProgress::Last;
        }
        if status.part != Part::Follower {
            return LeaveProgress::Voting;
        }
        let members = self.membership.members().borrow().clone();
        let mut own =
            members.iter().filter(|member| self.is_me(member)).filter_map(|member| member.node.as_ref());
        let returns = own.any(|facts| facts.problem == node::SWITCHED_OFF);
        let is_listed = self.is_listed(&self.propose.me().to_string(), node, returns);
        if is_listed { LeaveProgress::InRoster } else { LeaveProgress::Left }
    }

    /// Whether no other host could take over. One that has just left is still alive to gossip, and does not count.
    pub(crate) fn is_last_host(&self) -> bool {
        self.other_hosts().iter().all(|member| {
            member.node.as_ref().is_some_and(|facts| {
                let returns = facts.problem == node::SWITCHED_OFF;
                facts.leaving && !self.is_listed(&member.peer.to_string(), &facts.name, returns)
            })
        })
    }

    /// The other hosts of this node's group that gossip reports alive.
    fn other_hosts(&self) -> Vec<Member> {
        let own = self.status.borrow().group.clone();
        let members = self.membership.members().borrow().clone();
        let is_other_host = |member: &&Member| {
            let of_group = !own.is_empty() && member.group.as_ref().is_some_and(|group| group.group == own);
            member.alive && !self.is_me(member) && !is_guest(member) && of_group
        };
        members.iter().filter(is_other_host).cloned().collect()
    }

    /// Whether the cluster has yet to record a leaving node's departure. The Node of one that `returns` is kept.
    fn is_listed(&self, peer: &str, name: &str, returns: bool) -> bool {
        let key = Key::new(Resource::fixed("nodes"), "", name);
        let is_settled = |object: &Object| {
            object.annotation(node::PEER) != Some(peer) || (returns && node::is_switched_off(object))
        };
        self.view.read(|store| {
            let counts = Roster::of(store).is_some_and(|(roster, _)| roster.names(peer));
            counts || store.get(&key).is_some_and(|object| !is_settled(object))
        })
    }

    /// Whether this node votes or is on the member list, as far as it knows.
    pub(crate) fn counts_toward_quorum(&self) -> bool {
        let me = self.propose.me().to_string();
        self.status.borrow().part != Part::Follower
            || self.view.read(|store| Roster::of(store).is_some_and(|(roster, _)| roster.names(&me)))
    }

    /// Whether the cluster could go on without this node. One that has just left is still alive to gossip.
    pub(crate) fn can_hand_over(&self, node: &str) -> bool {
        let me = self.propose.me().to_string();
        let has_others = |roster: Roster| roster.members.iter().any(|peer| *peer != me);
        self.view.read(Roster::of).is_some_and(|(roster, _)| has_others(roster))
            && self.leave_progress(node) != LeaveProgress::Last
    }

    fn is_me(&self, member: &Member) -> bool {
        self.propose.me() == member.peer
    }

    /// Stops the local Raft instance. `forget` also deletes its files (the node has left, or joins another cluster).
    pub(crate) async fn stop(&self, forget: bool) {
        self.stop_keeping(if forget { Keep::Nothing } else { Keep::Everything }).await;
    }

    /// Stops a node that no longer counts toward quorum. It keeps its replica, so that it never starts
    /// an empty group when it returns.
    pub(crate) async fn retire(&self) {
        self.stop_keeping(Keep::Replica).await;
    }

    async fn stop_keeping(&self, keep: Keep) {
        let (done, finished) = oneshot::channel();
        if self.stop.send(Stop { keep, done }).await.is_ok() {
            let _ = finished.await;
        }
    }
}
