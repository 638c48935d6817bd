//! The local directory of results.

pub(crate) mod aside;
pub(crate) mod clashes;
pub(crate) mod directory;
pub(crate) mod lock;
pub(crate) mod missing;
pub(crate) mod moving;
pub(crate) mod notes;
pub(crate) mod origins;
pub(crate) mod receipts;
pub(crate) mod relocated;
