//! What `gaggle map` and the other client commands share: the connection to the API, transfers of files, and what differs
//! between operating systems.

pub mod choice;
pub mod connection;
pub mod duration;
pub mod failure;
pub mod file;
pub mod flags;
pub mod follow;
pub mod json;
pub mod logins;
pub mod outage;
mod place;
pub mod platform;
pub mod pod;
pub mod query;
mod request_error;
pub mod terminal;
pub mod text;
pub mod usage;
pub mod volume;
pub mod workflow;

pub use place::Place;
