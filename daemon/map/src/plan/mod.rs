//! The tasks of a run and every decision about them. Pure: no I/O, clock or randomness.

mod command;
pub(crate) mod decide;
mod digest;
mod division;
mod facts;
mod files;
mod history;
mod image;
mod item;
pub(crate) mod journal;
pub(crate) mod layout;
pub(crate) mod links;
mod nodes;
mod places;
mod results;
pub(crate) mod selection;
mod state;
mod stored;
mod submission;
mod survey;
mod tasks;

pub(crate) use command::{Command, Step, escape, is_identifier, quote, repeated};
pub(crate) use digest::{cache_name, digest, of_entry};
pub(crate) use facts::{Facts, Mark};
pub(crate) use files::{Files, Version};
pub(crate) use history::{History, LOG_LINES};
pub(crate) use image::{Identity, Image};
pub(crate) use item::{Further, Input, Item, Source, VolumeFile};
pub(crate) use journal::Found;
pub(crate) use places::Placed;
pub(crate) use results::{Delivery, Results};
pub(crate) use state::State;
pub(crate) use stored::{Reduce, Seal, Stored, files};
pub(crate) use submission::{Kind, Lifecycle, Members, Placement, Pods, Submission, Work};
pub(crate) use survey::{Entries, Survey};
pub(crate) use tasks::{Plan, Task};
