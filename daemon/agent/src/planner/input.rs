//! The planner's input.

use super::image_index::ImageIndex;
use super::memory::Memory;
use crate::hold::May;
use crate::identity::Observed;
use crate::spec::Context;
use k8s_openapi::jiff::Timestamp;

/// Everything a pod is planned from.
#[derive(Clone, Copy)]
pub struct Input<'a> {
    /// The pod, and what its containers are built from.
    pub context: Context<'a>,
    /// The pod's containers on the engine, in any order.
    pub observed: &'a [Observed],
    /// What the agent remembers of the pod that the engine does not show.
    pub memory: &'a Memory,
    /// The images on this node.
    pub images: &'a ImageIndex,
    /// What fencing permits for the pod.
    pub may: May,
    /// The current time. The planner reads no clock.
    pub now: Timestamp,
}
