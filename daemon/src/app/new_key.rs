//! What a rekey means for a node's start: it takes the key that it has committed or has missed, and no former one.

use super::join::{PROBES_AT_ONCE, SEARCH_FOR, forget_spellings};
use super::{Excluded, Milestone};
use crate::invitation::invitee::Receipt;
use crate::node::datadir::{DataDir, peek_key, peek_remembered};
use crate::node::keys;
use crate::node::options::UpOptions;
use crate::rekey::missed::{self, notices_at};
use crate::rekey::notices::Notices;
use crate::rekey::set_aside;
use anyhow::{Result, ensure};
use futures::StreamExt;
use gaggle_api::tokens::SigningKey;
use gaggle_client_base::failure::Usage;
use gaggle_gossip::identity::ClusterKey;
use gaggle_gossip::transport::{Target, find_nodes, holds_key, peer_at};
use std::collections::HashSet;
use std::path::Path;

const FORMER: &str = "`gaggle rekey` has replaced that passphrase";
const UNCONFIRMED: &str = "no node with this passphrase confirms the rekey that left this node out. Switch on one that took \
                           part, and try again. To overrule a hostile rekey instead, add --replace-passphrase";

/// Brings the directory's key up to date. Empties `given`, the candidates of the passphrase, if that is a former one.
pub(super) async fn catch_up(
    options: &UpOptions,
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
    let replaces = options.replaces_passphrase;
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
        let mut report_more = "";
        if let Some(old) = &peek_key(path) {
            match find_notices(options, old, key).await {
                Some(found) => {
                    let has_run = found.replaced_at(old).is_some_and(|at| set_aside::has_run_since(path, at));
                    // From here on, a crash leaves a node that does not start with its old key.
                    Notices::update(path, |notices| notices.merge(found))?;
                    if has_run {
                        set_aside::give_up_replica(dir)?;
                        report_more =
                            ", except for writes that the cluster lacks; `gaggle status` will list any";
                    }
                }
                // It overrules any rekey that it was told of, and the cluster's state may be only here.
                None if replaces => Notices::update(path, |notices| notices.forget(old))?,
                None => ensure!(Notices::read(path)?.replaced_at(old).is_none(), UNCONFIRMED),
            }
        }
        keys::commit(path, key)?;
        apply()?;
        report(Milestone::Problem(format!(
            "took the cluster's new passphrase; this node keeps its data{report_more}"
        )));
    }
    Ok(())
}

/// The notices of a node that has the `new` key, if they say that the `old` one was replaced.
async fn find_notices(options: &UpOptions, old: &ClusterKey, new: &ClusterKey) -> Option<Notices> {
    let probes = find_nodes(&places(options), None, SEARCH_FOR).map(|address| async move {
        holds_key(address, new).await.ok().filter(|holds| *holds)?;
        notices_at(address, old).await
    });
    probes.buffer_unordered(PROBES_AT_ONCE).filter_map(std::future::ready).boxed().next().await
}

/// Refuses a key that this node has been told is replaced.
pub(super) fn require_current(dir: &Path, key: &ClusterKey) -> Result<()> {
    ensure!(Notices::read(dir)?.replaced_at(key).is_none(), Excluded(missed::ADVICE.into()));
    Ok(())
}

/// The remembered peers and the named ones.
fn places(options: &UpOptions) -> Vec<String> {
    let named = options.peers.iter().map(ToString::to_string);
    peek_remembered(&options.data_dir).peers.into_iter().chain(named).collect()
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
pub(crate) async fn concerns(options: &UpOptions, given: &[ClusterKey]) -> Result<bool> {
    Ok(options.replaces_passphrase
        || is_former(options, given)?
        || held_by_a_peer(options, given).await.is_some())
}

fn is_former(options: &UpOptions, given: &[ClusterKey]) -> Result<bool> {
    given.iter().try_fold(false, |found, key| Ok(found || keys::is_former(&options.data_dir, key)?))
}

/// A machine that joins another cluster gets a new ID. So a known ID with another key is this node's own cluster.
async fn held_by_a_peer<'a>(options: &UpOptions, given: &'a [ClusterKey]) -> Option<&'a ClusterKey> {
    let remembered = peek_remembered(&options.data_dir).peers;
    let known =
        &HashSet::<_>::from_iter(remembered.iter().filter_map(|text| Target::parse(text).ok()?.peer()));
    if known.is_empty() {
        return None;
    }
    let probes = find_nodes(&places(options), None, SEARCH_FOR).map(|address| async move {
        for (index, key) in given.iter().enumerate() {
            if peer_at(address, key).await.is_some_and(|peer| known.contains(&peer)) {
                return Some(index);
            }
        }
        None
    });
    given.get(probes.buffer_unordered(PROBES_AT_ONCE).filter_map(std::future::ready).boxed().next().await?)
}
