//! `gaggle map`: one task per file or parameter value. The client uploads, submits a Workflow (on Kubernetes, a Job) and
//! downloads. All state is in a volume, under hashes of what each result depends on.
//!
//! A module imports only those below it in this table.
//!
//! | Module | Job |
//! |---|---|
//! | `cli` | Turns the command line into a `Spec`, and chooses the store and the runner. Also fetches a run by its name, and has the leader's round over all volumes |
//! | `session` | Carries out one run |
//! | `report` | The summary, and the only code that prints |
//! | `runner` | Installs packages; submits, follows and stops Workflows or Jobs |
//! | `inputs` | Reads lists, tables, packages and files, and hashes them |
//! | `output` | The local directory of results, and its receipts |
//! | `run` | The description, plan and volume of a run |
//! | `store` | Files in shared volumes or claims, and their removal |
//! | `cluster` | Requests to the API, and the helper pod on Kubernetes |
//! | `local_docker` | Asks this computer's Docker about an image |
//! | `manifest` | Workflows, Jobs, pods and their scripts. Pure |
//! | `plan` | Tasks and keys; what is up to date, what to submit and what to accept. Pure |
//! | `event`, `spec` | What a run reports, and its description |

mod cli;
mod cluster;
mod event;
mod inputs;
mod local_docker;
mod manifest;
mod output;
mod plan;
mod report;
mod run;
mod runner;
mod session;
mod spec;
mod store;

pub use cli::args::MapArgs;
pub use cli::fetch::{Fetched, fetch};
pub use cli::janitor::{Janitor, KEEP_RESULTS, Tended};
pub use cli::run::run;
pub use cli::runs::Runs;
pub use plan::retention::{Amount, Selection, StoredRun};
pub use store::{MapVolume, Pruned};

#[cfg(test)]
mod tests;
