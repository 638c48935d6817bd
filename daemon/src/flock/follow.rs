//! Follow streams over the transport: this node's view at a voter's newest revision, and others' at ours.

use super::FOLLOW;
use gaggle_gossip::PeerId;
use gaggle_gossip::transport::Transport;
use gaggle_sched::raft::{self, Group};
use gaggle_sched::state::{Lineage, View};
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc, watch};

/// Non-voters served at once: as many peers as the transport keeps, since a cluster may have a single voter.
const FOLLOWERS: usize = 1024;

/// A status of the group, as the voter that is followed told it.
pub(super) struct Heard {
    pub from: PeerId,
    pub status: raft::Status,
}

/// Follows a voter on another desktop until the stream breaks; says why it did. `is_alive` vouches for a silent one.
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
    match raft::follow::follow_while_alive(view, expected, stream, told, is_alive).await {
        Ok(never) => match never {},
        // With its causes, which say what the other side said.
        Err(error) => format!("{:#}", anyhow::Error::from(error)),
    }
}

/// Serves followers until the transport ends.
pub(super) async fn serve_followers(transport: Transport, view: View, part: watch::Receiver<Option<Group>>) {
    serve(transport, view, part, Group::status).await;
}

async fn serve<P: Send + Sync + 'static>(
    transport: Transport,
    view: View,
    part: watch::Receiver<Option<P>>,
    status_of: fn(&P) -> watch::Receiver<raft::Status>,
) {
    let mut acceptor = match transport.accept(FOLLOW, 64) {
        Ok(acceptor) => acceptor,
        Err(error) => return tracing::error!(%error, "cannot serve non-voting replicas"),
    };
    let places = Arc::new(Semaphore::new(FOLLOWERS));
    while let Some((peer, stream)) = acceptor.next().await {
        // Not a voter, or too many: the stream ends, and the follower chooses again.
        let Some(status) = part.borrow().as_ref().map(status_of) else { continue };
        let Ok(place) = places.clone().try_acquire_owned() else { continue };
        let (view, mut ends) = (view.clone(), part.clone());
        tokio::spawn(async move {
            let _place = place;
            tokio::select! {
                result = raft::follow::serve(view, status, stream) => {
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
    use gaggle_sched::state::Revision;

    #[tokio::test(start_paused = true)]
    async fn one_voter_serves_more_than_128_non_voters() {
        let (hub, voter, view) = (MemoryHub::new(), PeerId::random(), View::default());
        let group = GroupId::from_random([7; 8]);
        let lineage = Lineage { group: group.as_str().to_owned(), epoch: 1 };
        view.write(|store| store.found(lineage.clone()));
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
        let part = watch::Sender::new(Some(status.subscribe()));
        tokio::spawn(serve(hub.transport(voter), view, part.subscribe(), Clone::clone));
        tokio::task::yield_now().await;
        let mut streams = Vec::new();
        for number in 1..=140 {
            let ((heard, mut hears), replica) = (mpsc::channel(1), View::default());
            let transport = hub.transport(PeerId::random());
            let stream = tokio::spawn(follow_peer(transport, voter, replica.clone(), None, heard, || false));
            assert!(hears.recv().await.is_some(), "non-voter {number} was refused: {:?}", stream.await);
            assert_eq!(replica.read(|store| store.lineage().cloned()).as_ref(), Some(&lineage));
            streams.push(stream);
        }
        assert!(streams.iter().all(|stream| !stream.is_finished()));
    }
}
