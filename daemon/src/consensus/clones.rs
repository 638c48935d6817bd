//! Detection of a node key that two daemons use at once, as happens when a disk is cloned.
//!
//! Two such daemons cannot connect to each other, so there are two indirect checks:
//!
//! 1. Every daemon reports its start time to two peers. A peer that hears two runs of one key overlap
//!    tells the later run.
//! 2. A daemon dials the addresses at which its data directory ran before. This needs no third node.

use super::rpc::{Rpc, serve};
use crate::node::datadir::write_atomically;
use gaggle_common::ticks;
use gaggle_gossip::PeerId;
use gaggle_gossip::membership::Members;
use gaggle_gossip::transport::Transport;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::watch;

const PROTOCOL: &str = "/gaggle/runs/1";
const FRAME_LIMIT: usize = 1024;
const WITNESSES: usize = 2;
/// How often a daemon reports for [`ALERT_FOR`] after gossip has shown a new run of its key, its own included.
const REPORT_EVERY: Duration = Duration::from_secs(1);
const ALERT_FOR: Duration = Duration::from_secs(10);
/// How often it reports otherwise. With two unanswered reports, that is still within [`FORGET_AFTER`].
const IDLE_REPORT_EVERY: Duration = Duration::from_secs(5);
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// Longer than the last report of a restarted daemon can be delayed.
const MIN_OVERLAP: Duration = Duration::from_secs(3);
const FORGET_AFTER: Duration = Duration::from_secs(10);
/// Runs that a witness tracks; it ignores further ones.
const MAX_RUNS: usize = 4096;
/// Addresses that are remembered, newest first.
const MAX_ADDRESSES: usize = 8;

/// When each run, by key and start time, reported first and last.
#[derive(Default)]
struct Witness(BTreeMap<(PeerId, u64), (Instant, Instant)>);

impl Witness {
    /// Notes a report, and returns whether an earlier run of the key is still going.
    fn report(&mut self, peer: PeerId, started_ms: u64, now: Instant) -> bool {
        self.0.retain(|_, (_, last)| now.duration_since(*last) < FORGET_AFTER);
        let first = self.0.get(&(peer, started_ms)).map_or(now, |(first, _)| *first);
        if self.0.len() < MAX_RUNS {
            self.0.insert((peer, started_ms), (first, now));
        }
        let mut earlier = self.0.range((peer, 0)..(peer, started_ms));
        earlier.any(|(_, (since, last))| last.saturating_duration_since(first.max(*since)) >= MIN_OVERLAP)
    }
}

/// Answers the reports of peers: with the addresses of the key's connections if it is in use twice.
pub(super) async fn serve_witness(transport: Transport) {
    let acceptor = match transport.accept(PROTOCOL, 64) {
        Ok(acceptor) => acceptor,
        Err(error) => return tracing::error!(%error, "cannot check peers for cloned keys"),
    };
    let (witness, connected) = (Arc::new(Mutex::new(Witness::default())), transport.connected());
    serve(acceptor, FRAME_LIMIT, move |peer, request| {
        let mut witness = witness.lock().unwrap_or_else(PoisonError::into_inner);
        let cloned = rmp_serde::from_slice(&request)
            .is_ok_and(|started_ms| witness.report(peer, started_ms, Instant::now()));
        let addresses = connected.borrow().get(&peer).filter(|_| cloned).map(|link| link.addresses.clone());
        std::future::ready(rmp_serde::to_vec(&addresses).unwrap_or_default())
    })
    .await;
}

/// Returns once another daemon is found to use this node's key, with its addresses as far as they are
/// known. `file` remembers this node's addresses; `reachable` picks those that other machines can dial.
pub(crate) async fn until_cloned(
    transport: Transport,
    mut members: watch::Receiver<Members>,
    started_ms: u64,
    file: PathBuf,
    reachable: fn(&[IpAddr]) -> Vec<IpAddr>,
) -> BTreeSet<IpAddr> {
    let rpc = Rpc::new(transport.clone(), PROTOCOL, FRAME_LIMIT);
    let mut former = None;
    let me = transport.local();
    let newest_run = |members: &Members| members.iter().find(|one| one.peer == me).map(|own| own.generation);
    let mut run = newest_run(&members.borrow());
    let mut alerted = Instant::now();
    loop {
        let period = if alerted.elapsed() < ALERT_FOR { REPORT_EVERY } else { IDLE_REPORT_EVERY };
        tokio::select! {
            () = ticks::tick(period) => {}
            Ok(now) = members.wait_for(|now| newest_run(now) != run) => {
                run = newest_run(&now);
                alerted = Instant::now();
            }
        }
        let listening = transport.listening().borrow().clone();
        let own: Vec<IpAddr> = listening.iter().map(SocketAddr::ip).collect();
        if former.is_none() {
            let reachable = reachable(&own);
            let current =
                listening.iter().filter(|at| reachable.contains(&at.ip()) && !at.ip().is_loopback());
            let current: Vec<SocketAddr> = current.copied().collect();
            if !current.is_empty() {
                former = Some(dial_former(&transport, file.clone(), current).await);
            }
        }
        // An address that was this machine's for a moment is no evidence.
        former.iter_mut().for_each(|former| former.retain(|address| !own.contains(&address.ip())));
        if let Some(address) = former.iter().flatten().find(|address| transport.found_own_key_at(address)) {
            return [address.ip()].into();
        }
        let witnesses: Vec<PeerId> = transport.connected().borrow().keys().take(WITNESSES).copied().collect();
        rpc.forget_all_but(|peer| witnesses.contains(peer));
        for witness in witnesses {
            let answer =
                rpc.call(witness, rmp_serde::to_vec(&started_ms).unwrap_or_default(), ANSWER_WITHIN).await;
            if let Ok(Ok(Some(addresses))) =
                answer.map(|bytes| rmp_serde::from_slice::<Option<Vec<SocketAddr>>>(&bytes))
            {
                return addresses.iter().map(SocketAddr::ip).filter(|ip| !own.contains(ip)).collect();
            }
        }
    }
}

async fn dial_former(transport: &Transport, file: PathBuf, current: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let former = tokio::task::spawn_blocking(move || remember(&file, &current)).await.unwrap_or_default();
    for address in &former {
        if let Err(error) = transport.dial(&address.to_string()).await {
            tracing::warn!(%address, %error, "cannot check a former address for a cloned key");
        }
    }
    former
}

/// Adds the current addresses to the file, and returns the others in it.
fn remember(file: &Path, current: &[SocketAddr]) -> Vec<SocketAddr> {
    // Only a hint: a missing or damaged file is written again.
    let before = std::fs::read_to_string(file).unwrap_or_default();
    let mut former: Vec<SocketAddr> = before.lines().filter_map(|line| line.parse().ok()).collect();
    former.retain(|address| current.iter().all(|own| own.ip() != address.ip()));
    let lines: String =
        current.iter().chain(&former).take(MAX_ADDRESSES).map(|address| format!("{address}\n")).collect();
    if lines != before
        && let Err(error) = write_atomically(file, lines.as_bytes())
    {
        tracing::warn!(%error, "cannot remember this node's addresses");
    }
    former
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_of_two_overlapping_runs_is_told_and_a_restart_is_not() {
        let (restarted, cloned, start) = (PeerId::random(), PeerId::random(), Instant::now());
        let mut witness = Witness::default();
        for second in 0..20 {
            let now = start + Duration::from_secs(second);
            assert!(!witness.report(cloned, 1, now));
            // The last report of the first run arrives late.
            assert!(second > 6 || !witness.report(restarted, 1, now));
            if second >= 5 {
                assert!(!witness.report(restarted, 2, now));
                assert_eq!(witness.report(cloned, 2, now), second >= 8);
            }
        }
    }
}
