//! What a run needs from whatever runs its tasks.

use super::tracker::Followed;
use crate::manifest::job::Profile;
use crate::plan::decide::Division;
use crate::plan::{History, Image, Plan, Provider, State, Submission, Task, Work};
use anyhow::Result;
use async_trait::async_trait;
use gaggle_base::capacity::NodeCapacity;
use gaggle_client_base::volume::serve::NamedFile;
use k8s_openapi::ByteString;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::convert::Infallible;

#[async_trait(?Send)]
pub(crate) trait Runner {
    /// Makes the image and the volume available. Returns the image's build, and what receipts call this cluster.
    async fn open(&self) -> Result<(Image, String)>;

    /// Refuses a run that could never start, and waits until it is the only writer of its results. `reduce` is the key
    /// of its reduce step.
    async fn check(&self, plan: &Plan, reduce: Option<&str>) -> Result<()>;

    /// Empty if the cluster does not show them.
    async fn nodes(&self) -> Result<Vec<NodeCapacity>> {
        Ok(Vec::new())
    }

    /// Where the nodes provide the worker's program, tasks go through a queue.
    async fn provider(&self) -> Result<Provider> {
        Ok(Provider::Client)
    }

    /// Whether the image of a submission is out of reach, and can be made again.
    async fn lacks_image(&self, _: &Submission) -> Result<bool> {
        Ok(false)
    }

    /// Makes such an image of [`Self::open`] again, with the same id.
    async fn restore(&self, image: &Image) -> Result<Image> {
        Ok(image.clone())
    }

    /// What pods must be fitted to on Kubernetes, after [`Self::check`].
    fn pod_profile(&self) -> Option<Profile> {
        None
    }

    /// Whether the user has chosen tasks that can see each other's files, as those of a batch on Kubernetes do.
    fn shares_files(&self) -> bool {
        false
    }

    /// The submissions that use the volume. It may leave out those that ended before the first call and need no clean-up.
    async fn list(&self) -> Result<Vec<Submission>>;

    /// The tasks of a submission that have begun. Empty if a marker is proof of success. `None` if it was deleted.
    async fn states(&self, name: &str) -> Result<Option<HashMap<String, State>>>;

    async fn divide<'a>(&self, plan: &Plan, tasks: &[&'a Task]) -> Result<Division<'a>>;

    async fn submit(&self, plan: &Plan, work: &Work<'_>) -> Result<Submission>;

    /// Shows its pods to the tracker until it has ended. Tasks that get no state are submitted again.
    async fn follow(&self, followed: Followed<'_>) -> Result<History>;

    /// Keeps the pods of a running submission off these nodes. Returns whether it can, which a Job cannot.
    async fn avoid(&self, _name: &str, _nodes: &BTreeSet<String>) -> Result<bool> {
        Ok(false)
    }

    async fn stop(&self, name: &str) -> Result<()>;

    /// Comes last, also after an error or an interruption.
    async fn close(&self) -> Result<()> {
        Ok(())
    }
}

/// What is the same for Workflows and Jobs.
#[async_trait(?Send)]
pub(crate) trait Namespace {
    /// One command at a time may look for related submissions and add its own.
    async fn lock(&self) -> Result<()>;

    /// Also after a [`Self::lock`] that was interrupted.
    async fn unlock(&self);

    /// The last lines of a pod's log.
    async fn log(&self, pod: &str, lines: usize) -> Result<Vec<u8>>;

    /// The Secret has the name of its submission, whose pods wait for it, and is deleted with that at the latest.
    async fn create_secret(&self, owner: &Submission, files: &BTreeMap<String, ByteString>) -> Result<()>;

    async fn delete_secret(&self, name: &str) -> Result<()>;

    /// Serves the files to a submission's pods, in a claim of its name that is deleted with it at the latest.
    async fn serve(&self, owner: &Submission, files: Vec<NamedFile>) -> Result<Infallible>;

    /// For each set of files that are read in place, whether one is no longer known to be in its version.
    async fn have_changed(&self, sets: Vec<Vec<NamedFile>>) -> Result<Vec<bool>>;

    /// Whether some command serves the claim.
    async fn has_source(&self, name: &str) -> Result<bool>;

    async fn delete_served(&self, name: &str) -> Result<()>;
}
