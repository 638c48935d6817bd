//! The local directory of results.

pub(crate) mod directory;
pub(crate) mod missing;
pub(crate) mod moving;
pub(crate) mod notes;
pub(crate) mod origins;
pub(crate) mod receipts;
pub(crate) mod strays;
