//! What the user is told.

mod doubts;
pub(crate) mod failures;
pub(crate) mod moves;
pub(crate) mod names;
pub(crate) mod outdated;
pub(crate) mod printer;
pub(crate) mod record;
pub(crate) mod summary;
