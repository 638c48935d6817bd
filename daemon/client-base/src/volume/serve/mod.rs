//! The source of a served volume: this process answers for local files, with its own rights.

mod claim;
mod directory;
mod named;
mod reading;

pub use claim::{Link, ServedClaim};
pub use directory::Directory;
pub use named::{NamedFile, NamedFiles};
pub use reading::{Files, attributes_of};
