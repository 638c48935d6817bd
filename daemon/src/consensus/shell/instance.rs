//! The life cycle of the local Raft instance: bootstrap, invitation, removal and failure.

use super::{STALE, Shell, millis};
use crate::consensus::lease::position_in;
use crate::consensus::raft_net::RaftNetwork;
use crate::consensus::{ConsensusConfig, orphans};
use crate::node::options::NodeKind;
use gaggle_gossip::PeerId;
use gaggle_gossip::identity::peer_text;
use gaggle_sched::quorum::{Own, Tenure, TenureRules, Theirs};
use gaggle_sched::raft::{
    self, FileSystem, Gate, Group, GroupConfig, GroupError, GroupId, Retention, Salvaged, SetAside, Storage,
    Timings,
};
use gaggle_sched::state::{Lineage, Resource, View};
use rand::Rng;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// An instance whose core or files failed is restarted from disk after this.
const REVIVE_AFTER: Duration = Duration::from_secs(1);
/// The delay after a disk error.
const REVIVE_AGAIN: Duration = Duration::from_secs(3);
/// First epochs are drawn below this: of two groups founded apart, one pair in millions has revisions that mean different
/// things and compare as equal. Revisions stay below 2^63, as etcd's do.
const FIRST_EPOCHS: u64 = 1 << 22;

impl Shell {
    pub(super) async fn found(&mut self, why: String) {
        let (id, epoch) = {
            let mut random = rand::rng();
            (GroupId::from_random(random.random()), random.random_range(1..FIRST_EPOCHS))
        };
        tracing::info!(group = %id, epoch, why, "bootstrapping a Raft group");
        let config = raft_config(&self.config, self.me, self.leases.gate());
        match Group::found(config, self.network.clone(), self.view.clone(), id.clone(), epoch).await {
            Ok(group) => {
                self.of.send_replace(Some(Lineage { group: id.to_string(), epoch }));
                self.instance.send_replace(Some(group));
            }
            Err(error) => {
                self.why = format!("cannot bootstrap a Raft group: {error}");
                tracing::error!(%error, "failed to bootstrap the Raft group");
            }
        }
    }

    /// Raft frames arrive although this node has no instance: the leader that it follows is making it a voter.
    pub(super) async fn accept(&mut self, from: PeerId) -> Option<Group> {
        if let Some(group) = &*self.instance.borrow() {
            return Some(group.clone());
        }
        let of = self.of.borrow().clone().filter(|_| self.kind == NodeKind::Host)?;
        if self.aside.is_some() || self.promises.has_passed(&of).await {
            tracing::debug!(peer = %from, "this node has promised a newer epoch");
            return None;
        }
        let status = self.known()?;
        let leads = status.leader.as_deref() == Some(from.to_string().as_str());
        if !leads || status.group.as_str() != of.group {
            tracing::debug!(peer = %from, "Raft frames from a peer that is not the leader we follow");
            return None;
        }
        let config = raft_config(&self.config, self.me, self.leases.gate());
        let mut voters = status.voters.clone();
        voters.insert(from.to_string());
        if status.voters.contains(&peer_text(self.me)) {
            // It would be asked to go on with a log that is gone: it says so (see `lost`), and is voted out first.
            tracing::debug!(peer = %from, "this node is counted as a voter, and has no log");
            return None;
        }
        // An instance that could not be restarted is obsolete: the group adds this node again.
        self.revive_at = None;
        if let Err(error) = self.forget_instance().await {
            tracing::warn!(error, "failed to remove the previous Raft files");
        }
        let (network, view) = (self.network.clone(), self.view.clone());
        match Group::join(config, network, view, status.group.clone(), of.epoch, voters).await {
            Ok(group) => {
                tracing::info!(leader = %from, "becoming a voter");
                self.instance.send_replace(Some(group.clone()));
                self.tenure = Tenure::default();
                Some(group)
            }
            Err(error) => {
                tracing::error!(%error, "failed to become a voter");
                None
            }
        }
    }

    /// Stops the Raft instance, for a recovery or to follow another group, and reads its files. They stay until they are
    /// forgotten.
    pub(super) async fn set_aside(&mut self) {
        self.revive_at = None;
        if let Some(group) = self.instance.send_replace(None) {
            self.lead.send_replace(None);
            group.stop().await;
        }
        if self.aside.is_none() {
            self.aside = match raft::salvage(&self.config.raft).await {
                Ok(left) => left,
                Err(error) => {
                    let error = anyhow::Error::from(error);
                    tracing::error!(
                        error = format!("{error:#}"),
                        "the unapplied entries of the Raft log are lost"
                    );
                    None
                }
            };
        }
    }

    /// Restarts the instance that was set aside, unless this node has promised a later epoch.
    pub(super) async fn take_up_again(&mut self) {
        self.aside = None;
        let config = raft_config(&self.config, self.me, self.leases.gate());
        match Group::resume(config, self.network.clone(), self.view.clone()).await {
            Ok(group) => _ = self.instance.send_replace(group),
            Err(error) => {
                tracing::error!(%error, "failed to restart the local Raft instance; will retry");
                self.revive_at = Some(Instant::now() + REVIVE_AFTER);
            }
        }
    }

    /// Stops the Raft instance and deletes its files, but keeps client writes and results.
    pub(super) async fn give_up_instance(&mut self) {
        self.set_aside().await;
        orphans::keep_intent_of_view(&self.view, &self.intent).await;
        if let Some(left) = &self.aside {
            orphans::keep_intent(&left.store, &self.intent).await;
        }
        let is_newer = |left: &Salvaged| {
            left.position() > self.view.read(|store| position_in(&left.lineage.group, store))
        };
        let newest = self.aside.take().filter(is_newer).map_or_else(
            || self.view.clone(),
            |left| {
                let view = View::default();
                view.write(|store| store.replace(left.store, left.lineage));
                view
            },
        );
        self.promises.carry_over().save(newest).await;
        self.drop_instance().await;
    }

    /// Stops the Raft instance and deletes its files.
    pub(super) async fn drop_instance(&mut self) {
        self.aside = None;
        // The next instance may start before the next check.
        self.tenure = Tenure::default();
        if let Some(group) = self.instance.send_replace(None) {
            self.lead.send_replace(None);
            group.stop().await;
        }
        // The files are this node's only record of its cluster. Without them or a saved replica it would restart as a new node,
        // and the remaining nodes might lack quorum.
        if let Err(why) = self.save_now().await {
            tracing::warn!(why, "failed to save the local replica");
        }
        if let Err(error) = self.forget_instance().await {
            tracing::warn!(error, "failed to remove the previous Raft files");
        }
    }

    /// Deletes the instance's files, off the threads that serve the network.
    pub(super) async fn forget_instance(&self) -> Result<(), String> {
        let dir = self.config.raft.clone();
        let forgotten = tokio::task::spawn_blocking(move || Group::forget(&storage(), &dir)).await;
        let forgotten = forgotten.map_err(|error| error.to_string())?;
        forgotten.map_err(|error| format!("{:#}", anyhow::Error::from(error)))
    }

    /// A removed voter is not always notified: it finds out when the leader's voter set omits it.
    pub(super) async fn drop_unnamed_instance(&mut self) {
        let Some(own) = self.own_status() else {
            self.tenure = Tenure::default();
            return;
        };
        let me = peer_text(self.me);
        let heard =
            self.heard.as_ref().filter(|(_, at)| at.elapsed() < STALE).map(|(heard, _)| &heard.status);
        let theirs = heard
            .filter(|status| status.leader.is_some())
            .map(|status| Theirs { names: status.voters.contains(&me), applied: status.applied });
        let (names, led) = (own.voters.contains(&me), own.leader.is_some());
        let learns = self.instance.borrow().as_ref().is_some_and(Group::learns);
        let own = Own { names, learns, led, named_at: own.named_at };
        if self.tenure.is_over(own, theirs, &self.view.read(TenureRules::for_state), millis(self.started)) {
            tracing::info!("no longer a voter");
            self.stop_following();
            self.drop_instance().await;
        }
    }

    /// Restarts from disk an instance whose core failed (a disk error, a bug), as often as needed: a full disk may have room
    /// again.
    pub(super) async fn revive_failed_instance(&mut self) {
        let group = self.instance.borrow().clone();
        let due = match &group {
            Some(group) => {
                let status = group.status();
                let failed = status.borrow().failed.clone();
                if failed.is_none() && status.has_changed().is_ok() {
                    self.revive_at = None;
                    self.trouble = None;
                    return;
                }
                *self.revive_at.get_or_insert_with(|| {
                    tracing::error!(why = failed, "the local Raft instance failed");
                    Instant::now() + REVIVE_AFTER
                })
            }
            None => match self.revive_at {
                Some(at) => at,
                None => return,
            },
        };
        if Instant::now() < due {
            return;
        }
        if let Some(group) = group {
            self.instance.send_replace(None);
            self.lead.send_replace(None);
            group.stop().await;
        }
        match take_up(&self.config, self.me, self.leases.gate(), self.network.clone(), &self.view).await {
            Ok(group) => {
                tracing::info!("restarted the local Raft instance");
                self.revive_at = None;
                self.trouble = None;
                self.instance.send_replace(group);
            }
            Err(error) => {
                let why = format!("{:#}", anyhow::Error::from(error));
                if self.trouble.as_ref() != Some(&why) {
                    tracing::error!(why, "failed to restart the local Raft instance; will retry");
                }
                self.trouble = Some(why);
                self.revive_at = Some(Instant::now() + REVIVE_AGAIN);
            }
        }
    }

    /// The group counts this node as a voter, and there is no log here to vote with.
    pub(super) fn lost(&self) -> bool {
        let heard = self.heard.as_ref().filter(|(_, at)| at.elapsed() < STALE);
        let me = peer_text(self.me);
        self.instance.borrow().is_none() && heard.is_some_and(|(heard, _)| heard.status.voters.contains(&me))
    }

    /// Frames of newer voters are accepted although our own log, which may be behind, does not name them.
    pub(super) fn update_instance_voters(&self) {
        let heard = self.heard.as_ref().filter(|(_, at)| at.elapsed() < STALE);
        if let (Some(group), Some((heard, _))) = (&*self.instance.borrow(), heard) {
            group.tell(heard.status.voters.clone());
        }
    }
}

/// Restarts the Raft instance from disk, if there is one. Corrupt files are set aside: the node then has no instance, and their
/// readable contents go into its replica.
pub(in crate::consensus) async fn take_up(
    config: &ConsensusConfig,
    me: PeerId,
    gate: Gate,
    network: Arc<RaftNetwork>,
    view: &View,
) -> Result<Option<Group>, GroupError> {
    let error = match Group::resume(raft_config(config, me, gate), network, view.clone()).await {
        Err(error) if error.is_damage() => error,
        other => return other,
    };
    let why = format!("{:#}", anyhow::Error::from(error));
    let dir = config.raft.clone();
    let set_aside = tokio::task::spawn_blocking(move || Group::set_aside(&dir)).await;
    let set_aside =
        set_aside.map_err(|error| GroupError::Dir { path: config.raft.clone(), source: error.into() })?;
    let SetAside { to, lineage, state } = set_aside?;
    let known = lineage.is_some();
    if let (Some(state), Some(lineage)) = (state, lineage) {
        view.write(|store| {
            if store.lineage() != Some(&lineage) || store.revision() < state.revision() {
                store.replace(state, lineage);
            }
        });
    }
    let set_aside = to.display();
    let others = view.read(|store| store.list(&Resource::fixed("nodes"), None).count()) > 1;
    if others || !known {
        tracing::error!(
            why, %set_aside,
            "this node's Raft log is damaged and set aside; it will be fetched from the other voters. If \
             there are none, objects written by users are restored and the rest is lost"
        );
    } else {
        tracing::error!(
            why, %set_aside,
            "the Raft log is damaged and set aside, and no other node has a copy: statuses, bindings and \
             events since the last snapshot are lost, and objects written by users are restored. If you \
             have a backup of the data directory, stop gaggle and restore it instead"
        );
    }
    Ok(None)
}

/// The storage for the Raft files.
pub(super) fn storage() -> Arc<dyn Storage> {
    Arc::new(FileSystem)
}

pub(in crate::consensus) fn raft_config(config: &ConsensusConfig, me: PeerId, gate: Gate) -> GroupConfig {
    GroupConfig {
        dir: config.raft.clone(),
        storage: storage(),
        me: me.to_string(),
        timings: Timings::lan(),
        retention: Retention::default(),
        gate,
    }
}
