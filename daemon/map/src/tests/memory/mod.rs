//! A cluster in memory, with the rules of gaggle or those of Kubernetes. Its pods go on while no client is there.

mod client;
mod pods;

pub(super) use client::Client;
pub(super) use pods::{Cluster, Node};
