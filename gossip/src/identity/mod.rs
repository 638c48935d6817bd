//! What a node is and what it belongs to: the passphrase that a cluster shares, the keys that derive from it, and the
//! key that is this node's own.
//!
//! Owns secrets at rest and in memory. Must never know sockets, peers' addresses or what the derived keys are for:
//! whoever needs a key names its purpose to [`ClusterKey::derive`].

mod cluster_key;
mod invitation;
mod node_key;
mod passphrase;
mod peer_text;
mod spelling;

pub use cluster_key::{ClusterKey, StretchError};
pub use invitation::{CodeError, InvitationCode};
pub use node_key::{IdentityError, NodeKey};
pub use passphrase::{Passphrase, PassphraseError, Strength};
pub use peer_text::peer_text;
pub use spelling::{Typo, as_generated, spellings, typo};
