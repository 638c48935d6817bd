//! Deciding which cluster a node belongs to, and noticing when it finds no other node.
//!
//! 1. Each spelling of the given passphrase yields a candidate key. An invitation is exchanged for one.
//! 2. A data directory that is in use keeps its key, which must be among the candidates, unless a rekey has replaced one of
//!    those. It takes a candidate that one of its known peers holds, since it has then missed a rekey.
//! 3. Otherwise the candidate that a node on the network holds wins, and without one the normal spelling.
//! 4. Until the node meets a peer or stores an object, its cluster is unused. It then gives way to another passphrase, and
//!    to a node that turns up with another candidate, for which the candidates stay in `spellings.key`.

use super::{Milestone, new_key, unused};
use crate::invitation::invitee;
use crate::node::datadir::{DataDir, write_atomically};
use crate::node::options::UpOptions;
use crate::node::{erase, firewall};
use crate::remote::data_port::DEFAULT_DATA_PORT;
use futures::StreamExt;
use gaggle_gossip::PeerId;
use gaggle_gossip::identity::{ClusterKey, InvitationCode, Passphrase, spellings, typo};
use gaggle_gossip::intent::Intent;
use gaggle_gossip::transport::{Transport, find_nodes, holds_key};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const SPELLINGS_FILE: &str = "spellings.key";
const LIKE_AN_INVITATION: &str =
    "using these digits as a passphrase. If they are an invitation, stop and add --invitation";
/// How long mDNS answers are awaited.
pub(super) const SEARCH_FOR: Duration = Duration::from_millis(1500);
pub(super) const PROBES_AT_ONCE: usize = 32;
/// How long a node that expects peers looks for them before it says that it found none.
pub(crate) const ALONE_AFTER: Duration = Duration::from_secs(6);

/// The daemon has stopped in order to start again with another key.
#[derive(Debug, thiserror::Error)]
#[error("found a cluster that was created with another spelling of this passphrase; restarting to join it")]
pub(crate) struct Respelled;

/// The keys that the given passphrase may stand for, the preferred one first. None without a passphrase.
pub(crate) fn candidates(options: &UpOptions) -> anyhow::Result<Vec<ClusterKey>> {
    let Some(passphrase) = &options.passphrase else { return Ok(Vec::new()) };
    spellings(passphrase.expose(), options.strength)?
        .iter()
        .map(|passphrase| Ok(ClusterKey::stretch(passphrase)?))
        .collect()
}

/// Opens the data directory and makes it belong to the cluster that `options` mean.
pub(crate) async fn enrol(
    options: &UpOptions,
    report: &(impl Fn(Milestone) + Sync),
) -> anyhow::Result<(DataDir, ClusterKey)> {
    // A passphrase that is refused leaves nothing behind.
    let code = invitee::given(options)?;
    let mut keys = if code.is_some() { Vec::new() } else { candidates(options)? };
    let dir = DataDir::open(&options.data_dir)?;
    unused::mark_if_new(&dir)?;
    let mut receipt = None;
    if let Some(code) = &code
        && !invitee::is_redeemed(&options.data_dir, code)?
    {
        let waiting = |why: &str| {
            report(Milestone::Problem(format!("waiting for a host to take the invitation: {why}")))
        };
        let (key, granted) = invitee::fetch_key(options, code, waiting).await?;
        keys.push(key);
        receipt = Some(granted);
    }
    new_key::catch_up(options, &dir, &mut keys, report).await?;
    if keys.is_empty() {
        keys.push(match dir.cluster_key()? {
            Some(key) => key,
            None => {
                let passphrase = Passphrase::generate();
                report(Milestone::MadePassphrase { passphrase: passphrase.as_str().to_owned() });
                ClusterKey::stretch(&passphrase)?
            }
        });
        keys.extend(other_spellings(options).into_iter().filter(|_| dir.path("cluster.json").exists()));
    }
    let own = keys.iter().position(|key| dir.holds(key));
    let mistake = options
        .passphrase
        .as_ref()
        .and_then(|passphrase| typo(passphrase.expose()))
        .filter(|_| own.is_none() && code.is_none());
    let is_code =
        |passphrase: &crate::node::options::Passphrase| InvitationCode::parse(passphrase.expose()).is_ok();
    if own.is_none() && code.is_none() && options.passphrase.as_ref().is_some_and(is_code) {
        report(Milestone::Problem(LIKE_AN_INVITATION.into()));
    }
    let is_settled = (own.is_some() && keys.len() == 1) || !unused::is_unused(&dir);
    let found = match !is_settled && (keys.len() > 1 || mistake.is_some()) {
        true => find_cluster(options, &keys, None).await,
        false => None,
    };
    if let Some(mistake) = mistake.filter(|_| found.is_none()) {
        report(Milestone::Problem(format!("{mistake} (ignore this if you chose the passphrase yourself)")));
    }
    let key = keys.remove(found.or(own).unwrap_or(0));
    if !is_settled && !dir.holds(&key) && dir.cluster_key()?.is_some() {
        erase::erase(&dir)?;
        unused::mark_if_new(&dir)?;
        report(Milestone::Problem(
            "discarded this node's previous cluster, which had no other node and no objects".into(),
        ));
    }
    dir.belong_to(&key)?;
    new_key::require_current(&options.data_dir, &key)?;
    if let Some(receipt) = receipt {
        receipt.write(&options.data_dir)?;
    }
    if is_settled || found.is_some() || keys.is_empty() {
        forget_spellings(options);
    } else {
        let bytes: Vec<u8> = keys.iter().flat_map(|key| *key.as_bytes()).collect();
        write_atomically(&spellings_file(options), &bytes)?;
    }
    Ok((dir, key))
}

/// The index of the key that a node other than `own` holds.
async fn find_cluster(options: &UpOptions, keys: &[ClusterKey], own: Option<PeerId>) -> Option<usize> {
    let named: Vec<String> = options.peers.iter().map(ToString::to_string).collect();
    let probes = find_nodes(&named, own, SEARCH_FOR).map(|address| async move {
        for (index, key) in keys.iter().enumerate() {
            if holds_key(address, key).await.ok()? {
                return Some(index);
            }
        }
        None
    });
    probes.buffer_unordered(PROBES_AT_ONCE).filter_map(std::future::ready).boxed().next().await
}

fn spellings_file(options: &UpOptions) -> PathBuf {
    options.data_dir.join(SPELLINGS_FILE)
}

fn other_spellings(options: &UpOptions) -> Vec<ClusterKey> {
    let bytes = std::fs::read(spellings_file(options)).unwrap_or_default();
    bytes.as_chunks().0.iter().map(|key| ClusterKey::from_bytes(*key)).collect()
}

pub(super) fn forget_spellings(options: &UpOptions) {
    // Usually it does not exist. One that stays has no effect on a cluster in use.
    let _ = std::fs::remove_file(spellings_file(options));
}

/// Watches a node until its first peer connects. Returns only if it should move to another spelling's cluster.
pub(super) async fn watch_alone(
    options: UpOptions,
    transport: Transport,
    intent: Intent,
    report: Arc<impl Fn(Milestone)>,
) -> Respelled {
    let (mut connected, mut refusals) = (transport.connected(), transport.refusals());
    let explain = async {
        tokio::time::sleep(ALONE_AFTER).await;
        if options.passphrase.is_some() || !options.peers.is_empty() || !transport.known().borrow().is_empty()
        {
            report(Milestone::Problem(found_nobody(&options)));
        }
        std::future::pending::<()>().await;
    };
    let other_cluster = async {
        let keys = other_spellings(&options);
        // A node with another key shows as a refused connection.
        refusals.mark_changed();
        while !keys.is_empty() && refusals.changed().await.is_ok() {
            if find_cluster(&options, &keys, Some(transport.local())).await.is_some() {
                if unused::is_marked(&options.data_dir) && intent.keys().is_empty() {
                    return;
                }
                explain_conflict(&*report);
                break;
            }
        }
        std::future::pending().await
    };
    tokio::select! {
        () = async { drop(connected.wait_for(|peers| !peers.is_empty()).await) } => forget_spellings(&options),
        () = other_cluster => return Respelled,
        () = explain => {}
    }
    std::future::pending().await
}

/// Objects are never discarded unasked.
fn explain_conflict(report: &impl Fn(Milestone)) {
    report(Milestone::Problem(
        "another cluster uses a different spelling of this passphrase. To join it and lose this node's objects, run \
         `gaggle reset`, then `gaggle up --ask`"
            .into(),
    ));
}

/// The likely causes, with their remedies.
pub(crate) fn found_nobody(options: &UpOptions) -> String {
    format!(
        "no other node found. That is fine if this is the first or only one that is on. Otherwise:\n  \
         - The passphrase may differ. Run `gaggle up` again with the right one.\n  \
         - A firewall may be in the way. Open it on every node.\n{}\n  \
         - The network may not pass multicast (Wi-Fi, another subnet). Name any node with --peer HOST.\n  \
         `gaggle doctor` checks these.",
        firewall::instructions(&firewall::tcp_ports(options.listen, DEFAULT_DATA_PORT, options.api_listen))
    )
}
