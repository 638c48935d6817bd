//! The helper's Job. The client keeps postponing its deadline, so it ends by itself if the client disappears.
//!
//! If only one node can mount the claims, the tasks follow the helper. So a scout first finds a node with room for both.

use crate::cluster::api::{Api, JOB_NAME, unique_name};
use crate::cluster::status::{self, Start};
use crate::manifest::job::{self, Profile, SINGLE_NODE};
use crate::plan::Lifecycle;
use anyhow::{Result, bail};
use gaggle_client_base::text::printable;
use gaggle_client_base::workflow::POLL;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::DeleteOptions;
use std::cell::RefCell;
use std::collections::HashSet;
use std::convert::Infallible;
use std::time::{Duration, Instant, SystemTime};
use tokio::time::{sleep, timeout};

/// The helper outlives its client by at most this.
const LEASE: Duration = Duration::from_secs(60);
const RENEW_EVERY: Duration = Duration::from_secs(10);
const EXPLAIN_EVERY: Duration = Duration::from_secs(5);
/// After this, the node that the scout has found is taken to be gone or full.
const SCHEDULED_WITHIN: Duration = Duration::from_secs(60);
/// Helpers in a row that may be lost before they run.
const MAX_LAUNCHES: usize = 5;
const NOT_PROVISIONED: &str =
    ". If the class has no ReadWriteMany, delete the claim and pass --access-mode ReadWriteOnce";

pub(crate) struct Launcher<'a> {
    api: Api<'a>,
    /// Its name and when it was created, from just before that until it is deleted. The clock counts a suspend.
    job: RefCell<Option<(String, SystemTime)>>,
    /// The kinds of message that were printed.
    told: RefCell<HashSet<String>>,
}

/// With `MaybeRoot`, the image's user is root, or has a name that the kubelet cannot check.
pub(crate) enum Launch {
    Running { pod: String, image_id: String },
    MaybeRoot,
    Refused(String),
}

impl<'a> Launcher<'a> {
    pub(crate) fn new(api: Api<'a>) -> Self {
        Self { api, job: RefCell::default(), told: RefCell::default() }
    }

    /// Replaces the Job, and waits for its pod.
    pub(crate) async fn launch(&self, profile: &Profile) -> Result<Launch> {
        if let Some(why) = self.api.refusal(job::helper_pod(self.api.spec, profile, None)).await? {
            return Ok(Launch::Refused(why));
        }
        for _ in 0..MAX_LAUNCHES {
            let node = self.scout(profile).await?;
            let job =
                self.replace("map-helper", job::helper_pod(self.api.spec, profile, node.as_deref())).await?;
            if let Some(launch) = self.await_start(&job, node.is_some()).await? {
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
        let job = self.replace("map-scout", template).await?;
        let mut explained = Instant::now();
        loop {
            let (pod, has_ended) = self.poll(&job).await?;
            let node = pod.as_ref().and_then(status::node);
            if node.is_some() || has_ended || self.has_company(claim).await? {
                return Ok(node.map(str::to_owned));
            }
            let awaited = "a node that can mount the claim and has room for a task";
            self.explain(awaited, &job, pod, &mut explained).await?;
        }
    }

    /// Whether tasks or another command's helper use the claim.
    async fn has_company(&self, claim: &str) -> Result<bool> {
        let own = self.job.borrow().clone().map(|(job, _)| format!(",{JOB_NAME}!={job}"));
        let labels = format!("{SINGLE_NODE}={claim}{}", own.unwrap_or_default());
        let fields = "spec.nodeName!=,status.phase!=Succeeded,status.phase!=Failed";
        let pods: Vec<Pod> = self.api.list(&labels, fields).await?;
        Ok(pods.iter().any(|pod| pod.metadata.deletion_timestamp.is_none()))
    }

    /// `None` if the Job has ended first, or its pod has not got the node that it `is_pinned` to.
    async fn await_start(&self, job: &str, is_pinned: bool) -> Result<Option<Launch>> {
        let image = &self.api.spec.program.image;
        let began = Instant::now();
        let mut explained = began;
        loop {
            let (pod, has_ended) = self.poll(job).await?;
            match pod.as_ref().map_or(Start::Waiting, status::start) {
                Start::Running(image_id) => {
                    let pod = pod.and_then(|pod| pod.metadata.name).unwrap_or_default();
                    return Ok(Some(Launch::Running { pod, image_id }));
                }
                Start::MaybeRoot => return Ok(Some(Launch::MaybeRoot)),
                Start::NoImage(why) => bail!(
                    "the cluster cannot pull {image}: {}\nIf the image is only on your computer, push it to a registry that \
                     the cluster can reach:\n  docker tag {image} REGISTRY/{short}\n  docker push REGISTRY/{short}\n\
                     Then pass --image REGISTRY/{short}",
                    printable(&why),
                    short = image.rsplit('/').next().unwrap_or(image),
                ),
                Start::Failed(why) => bail!("{image} cannot run `sh` and `sleep`: {}", printable(&why)),
                Start::Waiting => {}
            }
            let is_pending = pod.as_ref().is_some_and(|pod| status::node(pod).is_none());
            if has_ended || is_pinned && is_pending && began.elapsed() > SCHEDULED_WITHIN {
                return Ok(None);
            }
            let awaited = "the helper pod, which needs the image and the claim";
            self.explain(awaited, job, pod, &mut explained).await?;
        }
    }

    /// After a pause: the Job's pod, and whether the Job has ended.
    async fn poll(&self, job: &str) -> Result<(Option<Pod>, bool)> {
        sleep(POLL).await;
        let found = self.api.get(job).await?;
        let pod = self.api.pods_of(job).await?.pop();
        Ok((pod, found.is_none_or(|job| status::lifecycle(&job) == Lifecycle::Finished)))
    }

    /// From time to time, prints the new kinds of warning about the pod or else its Job, and about the claim.
    async fn explain(&self, awaited: &str, job: &str, pod: Option<Pod>, last: &mut Instant) -> Result<()> {
        if last.elapsed() < EXPLAIN_EVERY {
            return Ok(());
        }
        *last = Instant::now();
        let is_new = |kind: &str| self.told.borrow_mut().insert(format!("{awaited} {kind}"));
        if is_new("") {
            self.api.events.note(format!("waiting for {awaited}"));
        }
        let pod = pod.and_then(|pod| pod.metadata.name);
        for name in [pod.as_deref().unwrap_or(job), &self.api.spec.volume] {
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

    /// Returns the new Job's name.
    async fn replace(&self, prefix: &str, template: PodTemplateSpec) -> Result<String> {
        self.delete().await?;
        let name = unique_name(prefix);
        self.job.replace(Some((name.clone(), SystemTime::now())));
        self.api.create(&job::helper_job(self.api.spec, &name, template, LEASE)).await?;
        Ok(name)
    }

    pub(crate) async fn renew(&self) -> Infallible {
        loop {
            sleep(RENEW_EVERY).await;
            let Some((job, created)) = self.job.borrow().clone() else { continue };
            let deadline = created.elapsed().unwrap_or_default() + LEASE;
            // A helper that has ended is replaced at the next request.
            _ = timeout(RENEW_EVERY, self.api.set_deadline(&job, deadline.as_secs())).await;
        }
    }

    pub(crate) async fn delete(&self) -> Result<()> {
        let Some((job, _)) = self.job.borrow().clone() else { return Ok(()) };
        let options = DeleteOptions { propagation_policy: Some("Background".into()), ..Default::default() };
        self.api.delete::<Job>(&job, options).await?;
        self.job.take();
        Ok(())
    }
}
