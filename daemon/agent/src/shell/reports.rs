//! Messages from tasks to the loop.

use crate::engine::Facts;
use crate::engine::{Engine, EngineError, Exit, Image};
use crate::identity::{Observed, PodId};
use crate::planner::{Health, PodNote};
use crate::spec::PullSpec;
use gaggle_base::storage::DrainError;
use gaggle_sched::images::Published;
use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::jiff::Timestamp;
use std::sync::Arc;
use std::time::Duration;

pub(crate) enum Report {
    /// The engine is connected, with this listing.
    Linked(Box<Listing>),
    Unreachable(EngineError),
    /// The connected engine has stopped responding.
    Silent {
        engine: Arc<dyn Engine>,
        error: EngineError,
    },
    /// Whether the connected engine can run pods.
    Tried {
        engine: Arc<dyn Engine>,
        result: Result<(), EngineError>,
    },
    Created {
        observed: Box<Observed>,
        image: String,
    },
    SandboxUp {
        id: String,
        ips: Vec<String>,
    },
    Started {
        id: String,
        at: Timestamp,
    },
    Ended {
        id: String,
        exit: Exit,
        message: String,
    },
    Gone {
        id: String,
    },
    /// A removal failed, and is retried later.
    Failed {
        id: String,
    },
    StopEnded {
        id: String,
        ok: bool,
    },
    Refused {
        uid: String,
        container: Option<String>,
        reason: &'static str,
        message: String,
    },
    /// All actions of a pod's plan are done.
    Done {
        uid: String,
    },
    /// Nothing of a deleted pod is left here.
    Forgotten {
        uid: String,
    },
    /// The pod's writes to shared volumes are committed, or lost.
    Drained {
        uid: String,
        result: Result<(), DrainError>,
    },
    /// Work on the inputs or outputs of a workflow's pod has ended.
    Workflow {
        uid: String,
        progress: TaskProgress,
    },
    Note {
        pod: PodId,
        note: PodNote,
    },
    /// The engine has frozen, thawed or resized a container, or failed to.
    Changed {
        uid: String,
        id: String,
        outcome: Result<Change, String>,
    },
    ImagesChanged,
    Images(Option<Vec<Image>>),
    PullProgress {
        request: PullSpec,
        current: u64,
        total: u64,
    },
    PullEnded {
        request: PullSpec,
        result: Result<Source, String>,
        /// The new image list, if it changed.
        images: Option<Vec<Image>>,
        took: Duration,
        with_waiting: Duration,
    },
    Probed {
        id: String,
        health: Health,
    },
    /// A container's `postStart` hook has finished. An error uses Kubernetes' wording.
    HookEnded {
        id: String,
        result: Result<(), String>,
    },
}

pub(crate) struct Listing {
    pub engine: Arc<dyn Engine>,
    pub facts: Facts,
    pub containers: Vec<Observed>,
    pub images: Vec<Image>,
    /// The ids of frozen containers.
    pub frozen: Vec<String>,
}

/// Where an image came from, for the Events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Registry,
    /// It was here. Holds why it did not come from the registry.
    Present(String),
    /// Another node had it. Holds why it did not come from the registry.
    Peer(String),
    /// An older build stands in for this one.
    Outdated(Published),
}

#[derive(Debug)]
pub(crate) enum TaskProgress {
    Staged,
    Reported(String),
    TryAgain,
    /// The reason why a transfer waits has changed.
    Waits,
}

/// What the engine was asked to do with a container.
pub(crate) enum Change {
    Frozen(bool),
    Resized((String, u32), Box<ResourceRequirements>),
}
