//! Files in volumes: the interface, its two back ends, and the volume of a run.

mod batches;
mod claims;
mod interface;
mod shared;
pub(crate) mod surveys;
mod volume;

pub(crate) use batches::Batches;
pub(crate) use claims::Claims;
pub(crate) use interface::{Deferred, Location, Room, Store, Tree, Trees};
pub(crate) use shared::SharedVolumes;
pub(crate) use volume::{Volume, contents};
