//! What both `gossip` and `sched` need, which do not depend on each other.

mod formats;

pub use formats::{BadFormats, Formats};
