//! What both `gossip` and `sched` need, which do not depend on each other.

mod formats;
pub mod panics;
pub mod tasks;
pub mod ticks;

pub use formats::{BadFormats, Formats};
