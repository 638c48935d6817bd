//! Environments: images that hold the packages which a pod has installed. [`gaggle_sched::environments`] has the protocol.

mod save;
mod seed;

pub(crate) use save::{Saver, is_wanted};
pub(crate) use seed::{Seed, Seeds};
