//! What the user is told.

pub(crate) mod printer;
pub(crate) mod summary;
