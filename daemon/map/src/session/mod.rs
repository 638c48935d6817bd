//! One run, on any store and runner. The decisions are those of [`crate::plan`].

mod board;
pub(crate) mod cache;
pub(crate) mod delivery;
pub(crate) mod head_start;
pub(crate) mod in_place;
mod leftovers;
mod logs;
pub(crate) mod other_files;
mod pace;
pub(crate) mod pins;
pub(crate) mod preview;
mod rescue;
pub(crate) mod room;
pub(crate) mod setting;
pub(crate) mod shell;
pub(crate) mod start;
pub(crate) mod steps;
mod supervisor;
pub(crate) mod upload;
