//! The helper pod. It runs the tasks' image as the tasks' user, reports the image's digest, and gives access to the claim.
//!
//! It belongs to a Job whose deadline the client keeps postponing, so it ends by itself if the client disappears.

use super::manifest::{self, Profile, User};
use super::shell::{Error, Request, Shell};
use super::status::{self, Start};
use super::{api, claim};
use crate::connection::JSON;
use crate::map::MapArgs;
use crate::map::identity::Identity;
use crate::map::image::Image;
use crate::map::runner::Lifecycle;
use crate::map::workflow::unique_name;
use crate::workflow::client::Client;
use crate::workflow::watch::{POLL, printable};
use anyhow::{Context, Result, bail};
use axum::http::Method;
use serde_json::json;
use std::cell::RefCell;
use std::collections::HashSet;
use std::convert::Infallible;
use std::io;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

/// The helper outlives its client by at most this.
const LEASE: Duration = Duration::from_secs(60);
const RENEW_EVERY: Duration = Duration::from_secs(10);
const EXPLAIN_EVERY: Duration = Duration::from_secs(5);
/// A request is given up when its attempts have failed at once for this long.
const PATIENCE: Duration = Duration::from_secs(120);
/// An attempt that lasted this long has probably moved data.
const LONG_ATTEMPT: Duration = Duration::from_secs(20);
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Helpers in a row that may be lost before they run.
const MAX_LAUNCHES: usize = 5;
const STOP_WITHIN: Duration = Duration::from_secs(5);

pub struct Helper<'a> {
    client: &'a Client,
    args: &'a MapArgs,
    profile: RefCell<Profile>,
    /// Its name and when it was created, from just before that until it is deleted. The clock counts a suspend.
    job: RefCell<Option<(String, SystemTime)>>,
    /// Locked while the pod is replaced.
    pod: Mutex<String>,
    idle: RefCell<Vec<Shell>>,
}

enum Launch {
    Running {
        pod: String,
        image_id: String,
    },
    /// The image's user is root, or has a name that the kubelet cannot check.
    MaybeRoot,
    Refused(String),
}

impl<'a> Helper<'a> {
    pub fn new(client: &'a Client, args: &'a MapArgs) -> Self {
        let profile = Profile { image: args.image.clone(), ..Profile::default() }.into();
        Self {
            client,
            args,
            profile,
            job: RefCell::default(),
            pod: Mutex::default(),
            idle: RefCell::default(),
        }
    }

    pub(super) fn volume(&self) -> &str {
        &self.args.volume
    }

    pub fn claim_uid(&self) -> String {
        self.profile.borrow().claim.uid.clone()
    }

    pub(super) fn profile(&self) -> Profile {
        self.profile.borrow().clone()
    }

    /// Keeps the helper alive during `work`, and deletes it afterwards.
    pub async fn attend(&self, work: impl Future<Output = Result<()>>) -> Result<()> {
        let ended = tokio::select! {
            ended = work => ended,
            never = self.renew() => match never {},
        };
        // If this fails, the deadline ends it.
        _ = timeout(STOP_WITHIN, self.delete()).await;
        ended
    }

    /// Opens the claim, and finds a user for the image that the namespace admits. Returns the image's build.
    pub async fn start(&self) -> Result<Image> {
        let name = &self.args.image;
        let claim = claim::open(self.client, self.args).await?;
        self.profile.borrow_mut().claim = claim;
        let (pod, image_id) = loop {
            let user = self.profile.borrow().user;
            let next = match (self.launch().await?, user) {
                (Launch::Running { pod, image_id }, _) => break (pod, image_id),
                (Launch::MaybeRoot, User::NonRoot) => User::Any,
                (Launch::Refused(_), User::Any) => User::Substitute,
                (Launch::Refused(why), _) => bail!("the cluster refuses the helper pod: {}", printable(&why)),
                (Launch::MaybeRoot, _) => {
                    bail!("the cluster does not let {name} run as its user; give it a numeric USER")
                }
            };
            self.profile.borrow_mut().user = next;
        };
        if self.profile.borrow().user == User::Substitute {
            eprintln!(
                "Warning: the namespace needs a numeric user that is not root, and {name} has none. The tasks run as user {}",
                manifest::SUBSTITUTE_ID
            );
        }
        let (pinned, digest) = status::pinned(&image_id).with_context(|| {
            format!("the cluster reports no digest of {name}, only \"{}\"", printable(&image_id))
        })?;
        self.profile.borrow_mut().image = pinned.into();
        *self.pod.lock().await = pod;
        let prepared = self.ask(&Request::new("prepare")).await;
        prepared.with_context(|| format!("the image {name} cannot use the claim {}", self.volume()))?;
        Ok(Image { id: digest.into(), identity: Identity::of_digest(digest), ..Image::default() })
    }

    /// The whole answer to a request that can be repeated.
    pub(super) async fn ask(&self, request: &Request) -> Result<Vec<u8>> {
        let answered = self.with_shell(async |shell| {
            let mut answer = Vec::new();
            shell.call(request, &mut io::empty(), &mut answer).await.map(|()| answer)
        });
        answered.await
    }

    /// Calls `work` again whenever its connection is lost, and replaces the pod if necessary.
    pub(super) async fn with_shell<T>(
        &self,
        mut work: impl AsyncFnMut(&mut Shell) -> Result<T, Error>,
    ) -> Result<T> {
        let mut failing = Duration::ZERO;
        loop {
            let pod = self.pod.lock().await.clone();
            let began = Instant::now();
            let idle = self.idle.borrow_mut().pop();
            let opened = match idle {
                Some(shell) => Ok(shell),
                None => Shell::open(self.client, &pod).await,
            };
            let was_open = opened.is_ok();
            let error = match opened {
                Ok(mut shell) => match work(&mut shell).await {
                    Ok(value) => {
                        self.idle.borrow_mut().push(shell);
                        return Ok(value);
                    }
                    Err(error) => error,
                },
                Err(error) => error,
            };
            failing = match was_open && began.elapsed() > LONG_ATTEMPT {
                true => Duration::ZERO,
                false => failing + began.elapsed() + RETRY_AFTER,
            };
            if !matches!(error, Error::Lost(_)) || failing > PATIENCE {
                return Err(error.into());
            }
            self.idle.take();
            sleep(RETRY_AFTER).await;
            self.replace_if_gone().await?;
        }
    }

    async fn replace_if_gone(&self) -> Result<()> {
        let mut name = self.pod.lock().await;
        // If the API does not answer, the next attempt reports that.
        let Ok(pod) = api::get(self.client, &api::core(self.client, "pods"), &name).await else {
            return Ok(());
        };
        if pod.is_some_and(|pod| matches!(status::start(&pod), Start::Running(_))) {
            return Ok(());
        }
        eprintln!("the helper pod {name} is gone; starting another");
        match self.launch().await? {
            Launch::Running { pod, .. } => *name = pod,
            Launch::Refused(why) => bail!("the cluster refuses the helper pod: {}", printable(&why)),
            Launch::MaybeRoot => bail!("the cluster no longer lets {} run as its user", self.args.image),
        }
        Ok(())
    }

    /// Replaces the Job, and waits for its pod.
    async fn launch(&self) -> Result<Launch> {
        let template = manifest::helper_pod(self.args, &self.profile());
        if let Some(why) = api::refusal(self.client, &template).await? {
            return Ok(Launch::Refused(why));
        }
        let mut told = HashSet::new();
        for _ in 0..MAX_LAUNCHES {
            self.delete().await?;
            let name = unique_name("map-helper");
            self.job.replace(Some((name.clone(), SystemTime::now())));
            api::create_job(self.client, &manifest::helper_job(self.args, &name, &template, LEASE)).await?;
            if let Some(launch) = self.await_pod(&name, &mut told).await? {
                return Ok(launch);
            }
        }
        bail!("{MAX_LAUNCHES} helper pods were lost before they ran; see `kubectl get events`")
    }

    /// `None` if the Job has ended first.
    async fn await_pod(&self, job: &str, told: &mut HashSet<String>) -> Result<Option<Launch>> {
        let image = &self.args.image;
        let mut explained = Instant::now();
        loop {
            sleep(POLL).await;
            let found = api::get(self.client, &api::jobs(self.client), job).await?;
            let pod = api::pods_of(self.client, job).await?.pop();
            let name = pod.as_ref().and_then(|pod| pod.metadata.name.clone()).unwrap_or_else(|| job.into());
            match pod.as_ref().map_or(Start::Waiting, status::start) {
                Start::Running(image_id) => return Ok(Some(Launch::Running { pod: name, image_id })),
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
            if found.is_none_or(|job| status::lifecycle(&job) == Lifecycle::Finished) {
                return Ok(None);
            }
            if explained.elapsed() > EXPLAIN_EVERY {
                explained = Instant::now();
                self.explain(&name, told).await?;
            }
        }
    }

    /// Prints each kind of warning about the pod or Job `name`, and about the claim, once.
    async fn explain(&self, name: &str, told: &mut HashSet<String>) -> Result<()> {
        if told.insert(String::new()) {
            eprintln!("waiting for the helper pod, which needs the image and the claim");
        }
        for name in [name, self.volume()] {
            let Some(event) = api::warning(self.client, name).await? else { continue };
            let reason = event.reason.unwrap_or_default();
            let advice = match reason.as_str() {
                "ProvisioningFailed" => {
                    ". If the class has no ReadWriteMany, delete the claim and pass --access-mode ReadWriteOnce"
                }
                _ => "",
            };
            if told.insert(reason) {
                eprintln!("waiting for {name}: {}{advice}", printable(&event.message.unwrap_or_default()));
            }
        }
        Ok(())
    }

    async fn renew(&self) -> Infallible {
        loop {
            sleep(RENEW_EVERY).await;
            let Some((job, created)) = self.job.borrow().clone() else { continue };
            let deadline = created.elapsed().unwrap_or_default() + LEASE;
            // A helper that has ended is replaced at the next request.
            _ = timeout(RENEW_EVERY, api::set_deadline(self.client, &job, deadline.as_secs())).await;
        }
    }

    async fn delete(&self) -> Result<()> {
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
