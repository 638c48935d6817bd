//! Reading what the user has named.

mod base;
pub(crate) mod companions;
pub(crate) mod docker_login;
pub(crate) mod files;
pub(crate) mod grid;
pub(crate) mod hashing;
mod hints;
pub(crate) mod includes;
mod mentions;
pub(crate) mod named;
pub(crate) mod packages;
pub(crate) mod references;
pub(crate) mod registry;
pub(crate) mod rows;
pub(crate) mod secrets;
pub(crate) mod subset;
pub(crate) mod table;
pub(crate) mod zone;
