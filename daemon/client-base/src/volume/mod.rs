//! Shared volumes: their claims, and files into and out of them. Also the source of a served volume.

pub mod claims;
pub mod content;
mod download;
mod progress;
mod remote;
pub mod serve;
mod upload;

pub use download::{Source, download_into, restore_into};
pub use progress::{Progress, counter};
pub use remote::{Remote, below, own_name, path_of, printable, receive};
pub use upload::{Local, Sources, Upload, is_unchanged, list_uploads, send_all, walk};

/// Files that are transferred at once.
pub const PARALLEL: usize = 4;
