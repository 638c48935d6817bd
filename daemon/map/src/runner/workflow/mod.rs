//! The runner on gaggle, where each submission is an Argo Workflow.

pub(crate) mod environment;
pub(crate) mod image;
mod install;
pub(crate) mod preflight;
mod private_image;
pub(crate) mod runner;
pub(crate) mod status;
pub(crate) mod stopping;
