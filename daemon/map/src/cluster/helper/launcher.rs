//! Starting and deleting the helper pod.
//!
//! If only one node can mount the claims, the tasks follow the helper. So a scout first finds a node with room for both.

use crate::cluster::api::{Api, unique_name, unless_forbidden};
use crate::cluster::status::{self, Start};
use crate::manifest::job::{self, Profile, SINGLE_NODE};
use crate::plan::architecture_advice;
use anyhow::{Result, bail};
use gaggle_client_base::text::printable;
use gaggle_client_base::workflow::POLL;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::DeleteOptions;
use std::cell::RefCell;
use std::collections::HashSet;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// For how long pulls may fail for a cause that could pass.
const PULL_WITHIN: Duration = Duration::from_secs(30 * 60);
const EXPLAIN_EVERY: Duration = Duration::from_secs(5);
/// After this, the node that the scout has found is taken to be gone or full.
const SCHEDULED_WITHIN: Duration = Duration::from_secs(60);
/// Helpers in a row that may be lost before they run.
const MAX_LAUNCHES: usize = 5;
const NOT_PROVISIONED: &str =
    ". If the class has no ReadWriteMany, delete the claim and pass --access-mode ReadWriteOnce";

pub(crate) struct Launcher<'a> {
    api: Api<'a>,
    /// Its name, from just before it is created until it is deleted.
    pod: RefCell<Option<String>>,
    /// The kinds of message that were printed.
    told: RefCell<HashSet<String>>,
}

type Launch = Result<Running, Obstacle>;

pub(crate) struct Running {
    pub pod: String,
    pub image_id: String,
}

/// Why a helper does not run.
pub(crate) enum Obstacle {
    /// The image's user is root, or has a name that the kubelet cannot check.
    MaybeRoot,
    NoImage(String),
    Refused(String),
}

impl<'a> Launcher<'a> {
    pub(crate) fn new(api: Api<'a>) -> Self {
        Self { api, pod: RefCell::default(), told: RefCell::default() }
    }

    /// Replaces the pod, and waits until it runs.
    pub(crate) async fn launch(&self, profile: &Profile) -> Result<Launch> {
        if let Some(why) = self.api.refusal(job::helper_pod(self.api.spec, profile, None)).await? {
            return Ok(Err(Obstacle::Refused(why)));
        }
        self.launch_admitted(profile).await
    }

    /// [`Self::launch`] after a dry run that the caller has made.
    pub(crate) async fn launch_admitted(&self, profile: &Profile) -> Result<Launch> {
        for _ in 0..MAX_LAUNCHES {
            let node = self.scout(profile).await?;
            let name =
                self.replace("map-helper", job::helper_pod(self.api.spec, profile, node.as_deref())).await?;
            if let Some(launch) = self.await_start(&name, node.is_some()).await? {
                return Ok(launch);
            }
        }
        bail!("{MAX_LAUNCHES} helper pods were lost before they ran; see `kubectl get events`")
    }

    /// `None` if no node must be chosen, other pods have chosen it already, or the cluster refuses tasks of this size.
    async fn scout(&self, profile: &Profile) -> Result<Option<String>> {
        let claim = profile.single_node_claim.as_deref().filter(|_| profile.needs_room);
        let Some(claim) = claim else { return Ok(None) };
        let template = job::scout_pod(self.api.spec, profile);
        if self.has_company(claim).await? || self.api.refusal(template.clone()).await?.is_some() {
            return Ok(None);
        }
        let name = self.replace("map-scout", template).await?;
        let mut explained = Instant::now();
        loop {
            let Some(pod) = self.poll(&name).await? else { return Ok(None) };
            let node = status::node(&pod);
            if node.is_some() || self.has_company(claim).await? {
                return Ok(node.map(str::to_owned));
            }
            self.explain("a node that can mount the claim and has room for a task", &name, &mut explained)
                .await?;
        }
    }

    /// Whether tasks or another command's helper use the claim.
    async fn has_company(&self, claim: &str) -> Result<bool> {
        let fields = "spec.nodeName!=,status.phase!=Succeeded,status.phase!=Failed";
        let add = |is_used: &mut bool, pod: Pod| {
            *is_used |= pod.metadata.deletion_timestamp.is_none() && pod.metadata.name != *self.pod.borrow();
        };
        self.api.fold(&format!("{SINGLE_NODE}={claim}"), fields, add).await
    }

    /// `None` if the pod was lost first, or has not got the node that it `is_pinned` to.
    async fn await_start(&self, name: &str, is_pinned: bool) -> Result<Option<Launch>> {
        let image = &self.api.spec.program.image;
        let began = Instant::now();
        let mut explained = began;
        let mut first_failed_pull = None;
        loop {
            let Some(pod) = self.poll(name).await?.map(status::without_sidecars) else { return Ok(None) };
            match status::start(&pod) {
                Start::Running(image_id) => return Ok(Some(Ok(Running { pod: name.into(), image_id }))),
                Start::MaybeRoot => return Ok(Some(Err(Obstacle::MaybeRoot))),
                Start::NoImage(why) => return Ok(Some(Err(Obstacle::NoImage(why)))),
                Start::PullFailed(why) => {
                    if first_failed_pull.get_or_insert_with(Instant::now).elapsed() > PULL_WITHIN {
                        return Ok(Some(Err(Obstacle::NoImage(why))));
                    }
                    if self.told.borrow_mut().insert("pull".into()) {
                        self.api
                            .events
                            .note(format!("waiting for the registry of {image}: {}", printable(&why)));
                    }
                }
                Start::Failed(why) => {
                    let advice =
                        architecture_advice(&why).map(|advice| format!("\n{advice}")).unwrap_or_default();
                    bail!("{image} cannot run `sh` and `sleep`: {}{advice}", printable(&why))
                }
                Start::Waiting => {}
            }
            if status::has_ended(&pod)
                || is_pinned && status::node(&pod).is_none() && began.elapsed() > SCHEDULED_WITHIN
            {
                return Ok(None);
            }
            self.explain("the helper pod, which needs the image and the claim", name, &mut explained).await?;
        }
    }

    /// The pod after a pause, unless it is gone.
    async fn poll(&self, name: &str) -> Result<Option<Pod>> {
        sleep(POLL).await;
        self.api.get(name).await
    }

    /// From time to time, prints the new kinds of warning about the pod and the claim.
    async fn explain(&self, awaited: &str, pod: &str, last: &mut Instant) -> Result<()> {
        if last.elapsed() < EXPLAIN_EVERY {
            return Ok(());
        }
        *last = Instant::now();
        let is_new = |kind: &str| self.told.borrow_mut().insert(format!("{awaited} {kind}"));
        if is_new("") {
            self.api.events.note(format!("waiting for {awaited}"));
        }
        for name in [pod, &self.api.spec.volume] {
            let Some(event) = self.api.warning(name).await? else { continue };
            let reason = event.reason.unwrap_or_default();
            let advice = if reason == "ProvisioningFailed" { NOT_PROVISIONED } else { "" };
            let message = event.message.unwrap_or_default();
            if is_new(&reason) {
                self.api.events.note(format!("waiting for {name}: {message}{advice}"));
            }
        }
        Ok(())
    }

    /// Returns the new pod's name.
    async fn replace(&self, prefix: &str, template: PodTemplateSpec) -> Result<String> {
        self.delete().await?;
        let name = unique_name(prefix);
        self.pod.replace(Some(name.clone()));
        self.api.create_within_quota(&job::bare(template, &name)).await?;
        Ok(name)
    }

    /// The name of the pod that was started last.
    pub(crate) fn pod(&self) -> Option<String> {
        self.pod.borrow().clone()
    }

    /// One that the user may not delete ends by itself.
    pub(crate) async fn delete(&self) -> Result<()> {
        let Some(name) = self.pod() else { return Ok(()) };
        unless_forbidden(self.api.delete::<Pod>(&name, DeleteOptions::default()).await)?;
        self.pod.take();
        Ok(())
    }
}
