//! What a rekey means for a node's start: it takes the key that it has committed or has missed, and no former one.

use super::join::{PROBES_AT_ONCE, SEARCH_FOR, forget_spellings};
use super::{Milestone, MoreOptions};
use crate::datadir::{DataDir, peek_key, peek_remembered};
use crate::invitation::invitee::Receipt;
use crate::node::keys;
use crate::options::UpOptions;
use crate::tokens::SigningKey;
use anyhow::{Result, ensure};
use futures::StreamExt;
use gaggle_client::failure::Usage;
use gaggle_gossip::identity::ClusterKey;
use gaggle_gossip::transport::{Target, find_nodes, peer_at};
use std::collections::HashSet;
use std::path::Path;

const FORMER: &str = "`gaggle rekey` has replaced that passphrase";

/// Brings the directory's key up to date. Empties `given`, the candidates of the passphrase, if that is a former one.
pub(super) async fn catch_up(
    options: &UpOptions,
    more: MoreOptions,
    dir: &DataDir,
    given: &mut Vec<ClusterKey>,
    report: &(impl Fn(Milestone) + Sync),
) -> Result<()> {
    let path = &options.data_dir;
    let apply = || -> Result<()> {
        if let Some(new) = keys::committed(path)? {
            forget_spellings(options);
            renew_account(path, &new)?;
        }
        keys::apply_committed(dir)?.iter().for_each(|error| report(Milestone::Problem(format!("{error:#}"))));
        Ok(())
    };
    apply()?;
    let replaces = more.replaces_passphrase;
    ensure!(!(replaces && given.is_empty()), Usage("--replace-passphrase needs the new passphrase".into()));
    let has_joined = peek_key(path).is_some() || dir.path("cluster.json").exists();
    if given.is_empty() || !has_joined || given.iter().any(|key| dir.holds(key)) {
        return Ok(());
    }
    if is_former(options, given)? {
        ensure!(!replaces, Usage(format!("{FORMER}: choose another")));
        // A script or a container's command line may still have it.
        report(Milestone::Problem(format!("{FORMER}; using the key that this node has stored")));
        given.clear();
    } else if let Some(key) = if replaces { given.first() } else { held_by_a_peer(options, given).await } {
        keys::commit(path, key)?;
        apply()?;
        report(Milestone::Problem("took the cluster's new passphrase; this node keeps its data".into()));
    }
    Ok(())
}

fn renew_account(dir: &Path, new: &ClusterKey) -> Result<()> {
    if let Some(mut receipt) = Receipt::read(dir)?
        && let Some(account) = &mut receipt.account
        && let Some(claims) = peek_key(dir).and_then(|old| SigningKey::of(&old).verify(&account.token))
    {
        account.token = SigningKey::of(new).sign(&claims);
        receipt.write(dir)?;
    }
    Ok(())
}

/// Whether [`catch_up`] would accept these keys for the node's own cluster.
pub(crate) async fn concerns(options: &UpOptions, more: MoreOptions, given: &[ClusterKey]) -> Result<bool> {
    Ok(more.replaces_passphrase
        || is_former(options, given)?
        || held_by_a_peer(options, given).await.is_some())
}

fn is_former(options: &UpOptions, given: &[ClusterKey]) -> Result<bool> {
    given.iter().try_fold(false, |found, key| Ok(found || keys::is_former(&options.data_dir, key)?))
}

/// A machine that joins another cluster gets a new ID. So a known ID with another key is this node's own cluster.
async fn held_by_a_peer<'a>(options: &UpOptions, given: &'a [ClusterKey]) -> Option<&'a ClusterKey> {
    let mut places = peek_remembered(&options.data_dir).peers;
    let known = &HashSet::<_>::from_iter(places.iter().filter_map(|text| Target::parse(text).ok()?.peer()));
    if known.is_empty() {
        return None;
    }
    places.extend(options.peers.iter().map(ToString::to_string));
    let probes = find_nodes(&places, None, SEARCH_FOR).map(|address| async move {
        for (index, key) in given.iter().enumerate() {
            if peer_at(address, key).await.is_some_and(|peer| known.contains(&peer)) {
                return Some(index);
            }
        }
        None
    });
    given.get(probes.buffer_unordered(PROBES_AT_ONCE).filter_map(std::future::ready).boxed().next().await?)
}
