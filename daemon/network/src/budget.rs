//! The share of a node's nftables table that one namespace may fill. The table is loaded as a whole, and new pods of all
//! namespaces wait for that.
//!
//! Costs are in set elements, and follow the time that `nft` takes.

use std::collections::BTreeMap;

const LIMIT: usize = 300_000;
pub(crate) const RULE: usize = 10;
pub(crate) const RULE_WITH_SETS: usize = 100;
/// It also holds a socket.
pub(crate) const PUBLISHED_PORT: usize = 300;
/// Matching this many pods against a selector costs one element.
pub(crate) const MATCHES_PER_ELEMENT: usize = 4;
pub(crate) const EXCEEDED_REASON: &str = "TooManyRules";

#[derive(Debug)]
pub(crate) struct Exceeded;

#[derive(Default)]
pub(crate) struct Budget(BTreeMap<String, usize>);

impl Budget {
    pub(crate) fn spend(&mut self, namespace: &str, cost: usize) -> Result<(), Exceeded> {
        let spent = self.0.entry(namespace.to_owned()).or_default();
        *spent = Some(spent.saturating_add(cost)).filter(|total| *total <= LIMIT).ok_or(Exceeded)?;
        Ok(())
    }
}
