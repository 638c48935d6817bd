//! Replication streams: they keep a non-voter's replica at a voter's newest revision. Both the client and the server.

use super::FOLLOW;
use gaggle_gossip::PeerId;
use gaggle_gossip::membership::Members;
use gaggle_gossip::transport::Transport;
use gaggle_sched::raft::{self, Group};
use gaggle_sched::state::{Change, Lineage, View};
use gaggle_workflow::record::{NODES, RUNS};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, watch};

/// Non-voters served at once: as many peers as the transport keeps, since a cluster may have a single voter.
const FOLLOWERS: usize = 1024;

/// Up to this many non-voters of one voter get every change at once.
const UNPACED_FOLLOWERS: usize = 4;
/// With more, each stream pauses this long per non-voter, so a voter sends 50 non-urgent frames a second.
const PAUSE_PER_FOLLOWER: Duration = Duration::from_millis(20);

/// The least time between the previous frame and one with `change`, on one of `followers` streams.
///
/// Only the kinds that every task writes many times are delayed. `node` is the receiver's name, if it is known.
fn pause<'a>(change: &Change, followers: usize, node: impl Fn() -> Option<&'a str>) -> Duration {
    let resource = &change.key.resource;
    let is_elsewhere =
        |name| !change.object.iter().chain(&change.previous).any(|pod| pod.node() == Some(name));
    let may_wait = followers > UNPACED_FOLLOWERS
        && match resource.as_str() {
            "pods" => node().is_some_and(is_elsewhere),
            "events" => true,
            _ => resource.is_record() || [NODES, RUNS].contains(resource),
        };
    if may_wait { PAUSE_PER_FOLLOWER * followers as u32 } else { Duration::ZERO }
}

/// The group's status, as reported by the followed voter.
pub(super) struct Heard {
    pub from: PeerId,
    pub status: raft::Status,
}

/// Follows a voter on another node until the stream breaks, and returns why. `is_alive` vouches for a silent voter.
pub(super) async fn follow_peer(
    transport: Transport,
    from: PeerId,
    view: View,
    expected: Option<Lineage>,
    heard: mpsc::Sender<Heard>,
    is_alive: impl Fn() -> bool + Send + Sync,
) -> String {
    let stream = match transport.open(from, FOLLOW).await {
        Ok(stream) => stream,
        Err(error) => return error.to_string(),
    };
    let told = |status: raft::Status| {
        // A full channel only delays: the newest status comes with the next heartbeat.
        let _ = heard.try_send(Heard { from, status });
    };
    match raft::follow::follow(view, expected, stream, told, is_alive).await {
        Ok(never) => match never {},
        // Includes the causes, which hold the peer's message.
        Err(error) => format!("{:#}", anyhow::Error::from(error)),
    }
}

/// Serves non-voters until the transport ends.
pub(super) async fn serve_followers(
    transport: Transport,
    view: View,
    instance: watch::Receiver<Option<Group>>,
    members: watch::Receiver<Members>,
) {
    let name_of = move |peer| {
        let members = members.borrow();
        Some(members.iter().find(|member| member.peer == peer)?.node.as_ref()?.name.clone())
    };
    serve(transport, view, instance, Group::status, name_of).await;
}

async fn serve<P: Send + Sync + 'static>(
    transport: Transport,
    view: View,
    instance: watch::Receiver<Option<P>>,
    status_of: fn(&P) -> watch::Receiver<raft::Status>,
    name_of: impl Fn(PeerId) -> Option<String> + Clone + Send + Sync + 'static,
) {
    let mut acceptor = match transport.accept(FOLLOW, 64) {
        Ok(acceptor) => acceptor,
        Err(error) => return tracing::error!(%error, "cannot serve non-voting replicas"),
    };
    let places = Arc::new(Semaphore::new(FOLLOWERS));
    while let Some((peer, stream)) = acceptor.next().await {
        // Not a voter, or too many streams: this one ends, and the non-voter chooses again.
        let Some(status) = instance.borrow().as_ref().map(status_of) else { continue };
        let Ok(place) = places.clone().try_acquire_owned() else { continue };
        let (view, mut ends) = (view.clone(), instance.clone());
        let places = places.clone();
        let name_of = name_of.clone();
        tokio::spawn(async move {
            let _place = place;
            // Gossip may bring it later than the stream.
            let name = OnceLock::new();
            let node = || name.get().or_else(|| name_of(peer).map(|found| name.get_or_init(|| found)));
            let pause = |change: &Change| {
                pause(change, FOLLOWERS - places.available_permits(), || node().map(String::as_str))
            };
            tokio::select! {
                result = raft::follow::serve(view, status, stream, pause) => {
                    tracing::debug!(%peer, error = ?result.err(), "a non-voting replica disconnected");
                }
                _ = ends.wait_for(Option::is_none) => {}
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_gossip::transport::MemoryHub;
    use gaggle_sched::raft::{GroupId, Role};
    use gaggle_sched::state::{Key, Resource, Revision};
    use serde_json::{Value, json};
    use tokio::task::JoinHandle;
    use tokio::time::Instant;

    /// A voter on a network in memory, which calls every non-voter `here`.
    struct Voter {
        hub: MemoryHub,
        peer: PeerId,
        view: View,
        _status: watch::Sender<raft::Status>,
        _instance: watch::Sender<Option<watch::Receiver<raft::Status>>>,
    }

    async fn voter() -> Voter {
        let (hub, voter, view) = (MemoryHub::new(), PeerId::random(), View::default());
        let group = GroupId::from_random([7; 8]);
        let lineage = Lineage { group: group.as_str().to_owned(), epoch: 1 };
        view.write(|store| store.found(lineage));
        let status = watch::Sender::new(raft::Status {
            group,
            epoch: 1,
            term: 1,
            revision: Revision::default(),
            leader: Some(voter.to_string()),
            voters: [voter.to_string()].into(),
            named_at: 0,
            role: Role::Leader,
            quorum: true,
            applied: 0,
            failed: None,
            caught_up: true,
        });
        let instance = watch::Sender::new(Some(status.subscribe()));
        tokio::spawn(serve(hub.transport(voter), view.clone(), instance.subscribe(), Clone::clone, |_| {
            Some("here".into())
        }));
        tokio::task::yield_now().await;
        Voter { hub, peer: voter, view, _status: status, _instance: instance }
    }

    impl Voter {
        async fn followers(&self, count: usize) -> Vec<(View, JoinHandle<String>)> {
            let mut followers = Vec::new();
            for number in 1..=count {
                let ((heard, mut hears), replica) = (mpsc::channel(1), View::default());
                let transport = self.hub.transport(PeerId::random());
                let stream =
                    tokio::spawn(follow_peer(transport, self.peer, replica.clone(), None, heard, || false));
                assert!(hears.recv().await.is_some(), "non-voter {number} was refused: {:?}", stream.await);
                followers.push((replica, stream));
            }
            followers
        }

        fn put(&self, resource: &'static str, value: Option<Value>) -> Revision {
            let key = Key::new(Resource::fixed(resource), "default", "a");
            self.view.write(|store| store.follow(store.revision().next(), &key, value, None));
            self.view.revision()
        }
    }

    /// The simulated time until a replica has `revision`, without asking for it.
    async fn delay(replica: &View, revision: Revision) -> Duration {
        let began = Instant::now();
        replica.subscribe().wait_for(|now| *now >= revision).await.unwrap();
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn one_voter_serves_more_than_128_non_voters() {
        let voter = voter().await;
        let lineage = |view: &View| view.read(|store| store.lineage().cloned());
        for (replica, stream) in voter.followers(140).await {
            assert_eq!(lineage(&replica), lineage(&voter.view));
            assert!(!stream.is_finished());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn many_non_voters_get_late_only_what_they_neither_run_nor_wait_for() {
        let voter = voter().await;
        let (replica, _) = voter.followers(10).await.remove(0);
        let pod_on = |node: &str| Some(json!({"spec": {"nodeName": node}}));
        for (resource, value, may_wait) in [
            ("services", Some(json!({})), false),
            ("_inodes.storage.gaggle.dev", Some(json!("record")), true),
            ("events", Some(json!({})), true),
            ("pods", pod_on("elsewhere"), true),
            ("pods", pod_on("here"), false),
            ("pods", None, false),
        ] {
            let delay = delay(&replica, voter.put(resource, value.clone())).await;
            assert_eq!(!delay.is_zero(), may_wait, "{resource}: {value:?}");
            assert!(delay <= PAUSE_PER_FOLLOWER * 10);
        }
        let began = Instant::now();
        replica.reached(voter.put("events", None)).await;
        assert_eq!(began.elapsed(), Duration::ZERO);
        let objects = |view: &View| view.read(|store| store.snapshot().objects);
        assert_eq!(objects(&replica), objects(&voter.view));
    }

    #[tokio::test(start_paused = true)]
    async fn few_non_voters_get_every_change_at_once() {
        let voter = voter().await;
        let (replica, _) = voter.followers(UNPACED_FOLLOWERS).await.remove(0);
        for _ in 0..3 {
            assert_eq!(delay(&replica, voter.put("events", Some(json!({})))).await, Duration::ZERO);
        }
    }
}
