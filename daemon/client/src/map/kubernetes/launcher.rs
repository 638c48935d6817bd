//! The helper's Job. The client keeps postponing its deadline, so it ends by itself if the client disappears.
//!
//! If only one node can mount the claims, the tasks follow the helper. So a scout first finds a node with room for both.

use super::api;
use super::manifest::{self, Profile, SINGLE_NODE};
use super::status::{self, Start};
use crate::connection::JSON;
use crate::map::MapArgs;
use crate::map::runner::Lifecycle;
use crate::map::workflow::unique_name;
use crate::target::Query;
use crate::workflow::watch::{POLL, printable};
use anyhow::{Result, bail};
use axum::http::Method;
use gaggle_client_base::workflow::Client;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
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

pub struct Launcher<'a> {
    client: &'a Client,
    args: &'a MapArgs,
    /// Its name and when it was created, from just before that until it is deleted. The clock counts a suspend.
    job: RefCell<Option<(String, SystemTime)>>,
    /// The kinds of message that were printed.
    told: RefCell<HashSet<String>>,
}

pub enum Launch {
    Running {
        pod: String,
        image_id: String,
    },
    /// The image's user is root, or has a name that the kubelet cannot check.
    MaybeRoot,
    Refused(String),
}

impl<'a> Launcher<'a> {
    pub fn new(client: &'a Client, args: &'a MapArgs) -> Self {
        Self { client, args, job: RefCell::default(), told: RefCell::default() }
    }

    /// Replaces the Job, and waits for its pod.
    pub async fn launch(&self, profile: &Profile) -> Result<Launch> {
        if let Some(why) = api::refusal(self.client, &manifest::helper_pod(self.args, profile, None)).await? {
            return Ok(Launch::Refused(why));
        }
        for _ in 0..MAX_LAUNCHES {
            let node = match profile.single_node_claim.as_deref().filter(|_| profile.needs_room) {
                Some(claim) => self.scout(profile, claim).await?,
                None => None,
            };
            let job = self
                .replace("map-helper", &manifest::helper_pod(self.args, profile, node.as_deref()))
                .await?;
            if let Some(launch) = self.await_start(&job, node.is_some()).await? {
                return Ok(launch);
            }
        }
        bail!("{MAX_LAUNCHES} helper pods were lost before they ran; see `kubectl get events`")
    }

    /// `None` if other pods have chosen the node already, or the cluster refuses tasks of this size.
    async fn scout(&self, profile: &Profile, claim: &str) -> Result<Option<String>> {
        let template = manifest::scout_pod(self.args, profile);
        if self.has_company(claim).await? || api::refusal(self.client, &template).await?.is_some() {
            return Ok(None);
        }
        let job = self.replace("map-scout", &template).await?;
        let mut explained = Instant::now();
        loop {
            let (pod, has_ended) = self.poll(&job).await?;
            let node = pod.as_ref().and_then(status::node);
            if node.is_some() || has_ended || self.has_company(claim).await? {
                return Ok(node.map(str::to_owned));
            }
            self.explain(
                "a node that can mount the claim and has room for a task",
                &job,
                pod,
                &mut explained,
            )
            .await?;
        }
    }

    /// Whether tasks or another command's helper use the claim.
    async fn has_company(&self, claim: &str) -> Result<bool> {
        let own = self.job.borrow().clone().map(|(job, _)| format!(",{}!={job}", api::JOB_NAME));
        let labels = format!("{SINGLE_NODE}={claim}{}", own.unwrap_or_default());
        let fields = "spec.nodeName!=,status.phase!=Succeeded,status.phase!=Failed";
        let query = Query::default().with("labelSelector", labels).with("fieldSelector", fields);
        let pods: Vec<Pod> = api::list(self.client, &api::core(self.client, "pods"), query).await?;
        Ok(pods.iter().any(|pod| pod.metadata.deletion_timestamp.is_none()))
    }

    /// `None` if the Job has ended first, or its pod has not got the node that it `is_pinned` to.
    async fn await_start(&self, job: &str, is_pinned: bool) -> Result<Option<Launch>> {
        let image = &self.args.image;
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
            self.explain("the helper pod, which needs the image and the claim", job, pod, &mut explained)
                .await?;
        }
    }

    /// After a pause: the Job's pod, and whether the Job has ended.
    async fn poll(&self, job: &str) -> Result<(Option<Pod>, bool)> {
        sleep(POLL).await;
        let found = api::get(self.client, &api::jobs(self.client), job).await?;
        let pod = api::pods_of(self.client, job).await?.pop();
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
            eprintln!("waiting for {awaited}");
        }
        let pod = pod.and_then(|pod| pod.metadata.name);
        for name in [pod.as_deref().unwrap_or(job), &self.args.volume] {
            let Some(event) = api::warning(self.client, name).await? else { continue };
            let reason = event.reason.unwrap_or_default();
            let advice = match reason.as_str() {
                "ProvisioningFailed" => {
                    ". If the class has no ReadWriteMany, delete the claim and pass --access-mode ReadWriteOnce"
                }
                _ => "",
            };
            if is_new(&reason) {
                eprintln!("waiting for {name}: {}{advice}", printable(&event.message.unwrap_or_default()));
            }
        }
        Ok(())
    }

    /// Returns the new Job's name.
    async fn replace(&self, prefix: &str, template: &Value) -> Result<String> {
        self.delete().await?;
        let name = unique_name(prefix);
        self.job.replace(Some((name.clone(), SystemTime::now())));
        api::create_job(self.client, &manifest::helper_job(self.args, &name, template, LEASE)).await?;
        Ok(name)
    }

    pub async fn renew(&self) -> Infallible {
        loop {
            sleep(RENEW_EVERY).await;
            let Some((job, created)) = self.job.borrow().clone() else { continue };
            let deadline = created.elapsed().unwrap_or_default() + LEASE;
            // A helper that has ended is replaced at the next request.
            _ = timeout(RENEW_EVERY, api::set_deadline(self.client, &job, deadline.as_secs())).await;
        }
    }

    pub async fn delete(&self) -> Result<()> {
        let Some((job, _)) = self.job.borrow().clone() else { return Ok(()) };
        let path = format!("{}/{job}", api::jobs(self.client));
        let options = json!({"propagationPolicy": "Background"});
        match self.client.connection.write(Method::DELETE, &path, JSON, &options).await {
            Err(error) if !error.is_not_found() => return Err(error.into()),
            _ => self.job.take(),
        };
        Ok(())
    }
}
