//! The oldest release that this one runs beside. Every release names itself in libp2p's identify exchange.

use std::collections::BTreeMap;
use std::sync::Arc;

use libp2p::PeerId;
use semver::Version;

/// Older nodes get no stream, as across a network partition.
pub const OLDEST_PEER: Version = Version::new(0, 4, 0);

/// For tests: another version that this node gives to its peers.
const VERSION_VARIABLE: &str = "GAGGLE_IDENTIFY_AS";

/// The peers that ran a release before [`OLDEST_PEER`] when they last connected, each with its version.
pub type Outdated = Arc<BTreeMap<PeerId, Version>>;

/// This node's identification.
pub(super) fn agent() -> String {
    format!("gaggle/{}", std::env::var(VERSION_VARIABLE).as_deref().unwrap_or(env!("CARGO_PKG_VERSION")))
}

/// The version in a peer's identification, if it is too old.
pub(super) fn too_old(agent: &str) -> Option<Version> {
    agent.strip_prefix("gaggle/")?.parse().ok().filter(|version| *version < OLDEST_PEER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_earlier_releases_are_too_old() {
        assert_eq!(too_old("gaggle/0.3.0"), Some(Version::new(0, 3, 0)));
        assert_eq!(["gaggle/0.4.0", "gaggle/0.10.0", &agent()].map(too_old), [None, None, None]);
    }
}
