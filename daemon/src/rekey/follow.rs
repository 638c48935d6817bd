//! What a node does when others have another key: it takes the key that it has prepared, or says how to get theirs.

use super::{Rekey, Request};
use crate::consensus::ConsensusStatus;
use crate::node::datadir::peek_remembered;
use crate::node::keys;
use futures::{FutureExt, StreamExt};
use gaggle_gossip::transport::{Target, find_nodes, holds_key};
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A refusal that goes on is reported again about every minute.
const REFUSAL_COUNTS_FOR: Duration = Duration::from_secs(150);
/// While a rekey restarts the nodes, each is briefly without quorum and refuses some others.
const EXPLAIN_AFTER: Duration = Duration::from_secs(8);
const PROBES_AT_ONCE: usize = 32;

/// `named` are the `--peer` options. `problems` gets the advice for a node whose peer has another key, and no notice
/// that [stops](super::missed) this one.
pub(crate) async fn watch_other_keys(
    rekey: Rekey,
    named: Vec<String>,
    status: watch::Receiver<ConsensusStatus>,
    problems: watch::Sender<Vec<String>>,
) {
    let mut refusals = rekey.transport.refusals();
    refusals.mark_changed();
    while refusals.changed().await.is_ok() {
        let mut had_quorum = Instant::now();
        let mut member = None;
        loop {
            let Some(refusal) = refusals.borrow_and_update().clone() else { break };
            if status.borrow().quorum {
                had_quorum = Instant::now();
                member = None;
            }
            if refusal.at.elapsed().is_ok_and(|age| age < REFUSAL_COUNTS_FOR) {
                let known = peek_remembered(&rekey.dir).peers;
                if rekey.follow(&[&known[..], &named].concat()).await {
                    return;
                }
                member = member.or(Some(refusal.address.ip()).filter(|ip| is_among(*ip, &known)));
            } else if member.is_none() {
                break;
            }
            set(&problems, member.filter(|_| had_quorum.elapsed() > EXPLAIN_AFTER));
            sleep(LOOK_EVERY).await;
        }
        set(&problems, None);
    }
}

fn is_among(ip: IpAddr, known: &[String]) -> bool {
    known.iter().filter_map(|text| Target::parse(text).ok()?.literal()).any(|address| address.ip() == ip)
}

fn set(problems: &watch::Sender<Vec<String>>, member: Option<IpAddr>) {
    let now = Vec::from_iter(member.map(|ip| {
        format!(
            "the node at {ip} has another passphrase now. If `gaggle rekey` changed it without this node, stop this daemon \
             and run `gaggle up --ask`, or add --service"
        )
    }));
    problems.send_if_modified(|shown| std::mem::replace(shown, now) != *shown);
}

impl Rekey {
    /// Commits the prepared key if another node has it. Returns whether it did.
    async fn follow(&self, known: &[String]) -> bool {
        let prepared = keys::prepared(&self.dir).inspect_err(|error| tracing::warn!("{error:#}"));
        let Ok(Some(key)) = prepared else { return false };
        let key = &key;
        let probes = find_nodes(known, Some(self.transport.local()), LOOK_EVERY)
            .map(|address| async move { holds_key(address, key).await.unwrap_or(false) });
        if !probes.buffer_unordered(PROBES_AT_ONCE).any(std::future::ready).boxed().await {
            return false;
        }
        let stored = self.store(Request::Commit(*key.as_bytes())).await;
        let stored =
            stored.inspect_err(|error| tracing::warn!("cannot take the cluster's new key: {error:#}"));
        stored.map(|()| self.restart.notify_one()).is_ok()
    }
}
