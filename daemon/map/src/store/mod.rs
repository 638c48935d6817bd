//! Files in volumes: the interface, its two back ends, and the volume of a run.

mod batches;
mod claims;
mod interface;
mod shared;
mod shortage;
pub(crate) mod surveys;
mod upkeep;
mod volume;

pub(crate) use batches::Batches;
pub(crate) use claims::Claims;
pub(crate) use interface::{Deferred, Gate, Location, Room, Store, Tree, Trees};
pub(crate) use shared::SharedVolumes;
pub use upkeep::{MapVolume, Pruned};
pub(crate) use upkeep::{PIN_LIFETIME, pin_path};
pub(crate) use volume::{Volume, contents, done_in};
