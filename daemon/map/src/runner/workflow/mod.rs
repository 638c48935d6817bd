//! The runner on gaggle, where each submission is an Argo Workflow.

pub(crate) mod image;
pub(crate) mod preflight;
pub(crate) mod runner;
pub(crate) mod status;
pub(crate) mod stopping;
