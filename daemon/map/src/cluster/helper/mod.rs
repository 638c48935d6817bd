//! Access to claims on Kubernetes, through a shell in a helper pod.

pub(crate) mod claim;
pub(crate) mod launcher;
pub(crate) mod pod;
pub(crate) mod shell;
