//! Distinct node names for machines that share a host name.
//!
//! The leader gives a name to one node. Another node that wants it stores a name with a suffix from its
//! key, and restarts under that.

use crate::consensus::ConsensusStatus;
use crate::node::datadir::write_atomically;
use crate::node::options::{NodeName, UpOptions};
use anyhow::Context;
use gaggle_common::ticks;
use gaggle_gossip::PeerId;
use gaggle_gossip::membership::{Member, Members};
use gaggle_sched::controller::node;
use gaggle_sched::state::{Key, Store, View};
use std::time::Duration;
use tokio::sync::watch;

/// Holds the wanted name and the one used in its place.
pub(crate) const NAME_FILE: &str = "name.json";
/// Between checks while no member and no status changes.
const CHECK_EVERY: Duration = Duration::from_secs(5);
const SUFFIX_LENGTH: usize = 5;
/// The name is also a label value.
const MAX_LENGTH: usize = 63;

/// The daemon has stopped in order to start again under another name.
#[derive(Debug, thiserror::Error)]
#[error("another node is named {wanted}, so this one restarts as {name} (choose your own name with --name)")]
pub(crate) struct Renamed {
    wanted: NodeName,
    name: NodeName,
}

/// The name that an earlier run took in place of `options.name`, if any.
pub(super) fn substitute(options: &UpOptions) -> anyhow::Result<Option<NodeName>> {
    let path = options.data_dir.join(NAME_FILE);
    let read = || -> anyhow::Result<_> {
        let (wanted, name): (String, String) = serde_json::from_slice(&std::fs::read(&path)?)?;
        Ok((wanted == options.name.as_str()).then_some(name.parse()?))
    };
    if !path.exists() {
        return Ok(None);
    }
    read().with_context(|| format!("cannot read {}: delete it and start again", path.display()))
}

/// Stores a distinct name for the next start.
pub(super) fn rename(options: &UpOptions, peer: PeerId) -> anyhow::Result<Renamed> {
    let wanted = options.name.clone();
    let name = with_suffix(&wanted, &peer.to_string())?;
    let names = serde_json::to_vec(&(wanted.as_str(), name.as_str()))?;
    write_atomically(&options.data_dir.join(NAME_FILE), &names)?;
    Ok(Renamed { wanted, name })
}

fn with_suffix(name: &NodeName, peer: &str) -> anyhow::Result<NodeName> {
    let suffix = peer[peer.len().saturating_sub(SUFFIX_LENGTH)..].to_ascii_lowercase();
    anyhow::ensure!(
        !name.as_str().ends_with(&suffix),
        "another node is named {name}: choose a name with --name"
    );
    let host: String =
        name.as_str().chars().take_while(|c| *c != '.').take(MAX_LENGTH - SUFFIX_LENGTH - 1).collect();
    Ok(format!("{host}-{suffix}").parse()?)
}

/// Returns once the name belongs to another node that is running or switched off. The name of a dead node
/// passes to this one instead, as a reinstalled machine needs.
pub(super) async fn until_taken(
    name: NodeName,
    me: PeerId,
    view: View,
    mut members: watch::Receiver<Members>,
    mut status: watch::Receiver<ConsensusStatus>,
) {
    loop {
        let current = status.borrow_and_update().current;
        let known = members.borrow_and_update().clone();
        if current && view.read(|store| is_taken(store, name.as_str(), me, &known)) {
            return;
        }
        tokio::select! {
            Ok(()) = members.changed() => {}
            Ok(()) = status.changed() => {}
            () = ticks::tick(CHECK_EVERY) => {}
        }
    }
}

fn is_taken(store: &Store, name: &str, me: PeerId, members: &[Member]) -> bool {
    let Some(object) = store.get(&Key::new(super::facts::nodes(), "", name)) else { return false };
    let Some(holder) = object.annotation(node::PEER).filter(|peer| *peer != me.to_string()) else {
        return false;
    };
    let uses_it = |member: &Member| {
        let claims = member.node.as_ref().is_some_and(|facts| facts.name == name && !facts.leaving);
        claims && member.alive && member.connected && member.peer.to_string() == holder
    };
    node::is_switched_off(object) || members.iter().any(uses_it)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_suffix_is_added_once_and_fits_a_label() {
        let renamed = |name: &str| with_suffix(&name.parse().unwrap(), "12D3KooWAbC7x");
        assert_eq!(renamed("localhost.localdomain").unwrap().as_str(), "localhost-abc7x");
        assert_eq!(renamed(&"a".repeat(63)).unwrap().as_str().len(), 63);
        assert!(renamed("fedora-abc7x").is_err());
    }
}
