//! Reading what the user has named.

pub(crate) mod files;
pub(crate) mod grid;
pub(crate) mod hashing;
pub(crate) mod includes;
pub(crate) mod secrets;
pub(crate) mod table;
