//! Files in volumes: the interface, its two back ends, and the volume of a run.

mod batches;
mod claims;
mod interface;
mod run;
mod shared;
mod upload;
mod volume;

pub(crate) use batches::Batches;
pub(crate) use claims::Claims;
#[cfg(test)]
pub(crate) use interface::{Deferred, Tree, Trees};
pub(crate) use interface::{Location, Store};
pub(crate) use run::Run;
pub(crate) use shared::SharedVolumes;
pub(crate) use upload::Upload;
pub(crate) use volume::Volume;
