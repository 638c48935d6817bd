//! The leader's task queues. Each leases the tasks of one submission of `gaggle map` to the workers of its
//! [pool](gaggle_workflow::pool).
//!
//! A queue is only in memory. The task list and the journals in the volume are the truth, and workers repeat what they hold
//! in each request, so a new leader rebuilds it.
//!
//! | Module | Job |
//! |---|---|
//! | `service` | Finds the pools while this node leads, and answers workers |
//! | `driver` | Keeps one queue in step with its volume, its pods and its pool |
//! | `run` | What those two share |
//! | `reader` | Tells people about the tasks, on any node |
//! | `board` | What has become of each task. Pure |
//! | `volume` | Reads task lists and journals |
//! | `core` | Every decision: which task runs where and when, and how many workers there are. Pure |

mod board;
mod core;
mod driver;
mod reader;
mod run;
mod service;
mod volume;

pub use reader::Reader;
pub use service::Service;
pub use volume::{Error, ReadRange};
