//! The helper pod. It runs the tasks' image as the tasks' user, reports the image's digest, and gives access to the claim.

use super::claim;
use super::launcher::{Launcher, Obstacle, Running};
use super::shell::{Error, Request, Shell};
use crate::cluster::api::{Admission, Api};
use crate::cluster::status::{self, Start};
use crate::manifest::job::{self, Profile, SUBSTITUTE_ID, User};
use crate::plan::{Identity, Image, architecture_advice};
use anyhow::{Context, Result, anyhow};
use gaggle_client_base::text::printable;
use gaggle_sched::scheduler::{familiar, repository};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

/// A request is given up when its attempts have failed at once for this long.
const PATIENCE: Duration = Duration::from_secs(120);
/// An attempt that lasted this long has probably moved data.
const LONG_ATTEMPT: Duration = Duration::from_secs(20);
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The helper ends after a minute without a renewal.
const RENEW_EVERY: Duration = Duration::from_secs(10);
const STOP_WITHIN: Duration = Duration::from_secs(5);

pub(crate) struct Helper<'a> {
    pub api: Api<'a>,
    profile: RefCell<Profile>,
    launcher: Launcher<'a>,
    /// Set once it has started.
    image: RefCell<Option<Image>>,
    /// Locked while the pod is replaced.
    pod: Mutex<String>,
    idle: RefCell<Vec<Shell>>,
}

impl<'a> Helper<'a> {
    pub(crate) fn new(api: Api<'a>) -> Self {
        Self {
            api,
            profile: RefCell::default(),
            launcher: Launcher::new(api),
            image: RefCell::default(),
            pod: Mutex::default(),
            idle: RefCell::default(),
        }
    }

    pub(crate) fn volume(&self) -> &str {
        &self.api.spec.volume
    }

    pub(crate) fn profile(&self) -> Profile {
        self.profile.borrow().clone()
    }

    /// Keeps the helper alive during `work`, and deletes it afterwards.
    pub(crate) async fn attend(&self, work: impl Future<Output = Result<()>>) -> Result<()> {
        let ended = tokio::select! {
            ended = work => ended,
            never = self.renew() => match never {},
        };
        // If this fails, it ends with its lease.
        _ = timeout(STOP_WITHIN, self.launcher.delete()).await;
        ended
    }

    /// It has a shell of its own, since a transfer may keep the others busy for long.
    async fn renew(&self) -> Infallible {
        let mut open: Option<(String, Shell)> = None;
        loop {
            sleep(RENEW_EVERY).await;
            let Some(pod) = self.launcher.pod() else { continue };
            let earlier = open.take().filter(|(of, _)| *of == pod);
            let renewal = async {
                let mut shell = match earlier {
                    Some((_, shell)) => shell,
                    None => Shell::open(self.api, &pod).await.ok()?,
                };
                shell.call(&Request::new("renew"), &mut io::empty(), &mut io::sink()).await.ok()?;
                Some((pod, shell))
            };
            // A helper that has ended is replaced at the next request.
            open = timeout(RENEW_EVERY, renewal).await.ok().flatten();
        }
    }

    /// Opens the run's claim and those of `inputs`, and finds a user for the image that the namespace admits. Returns the
    /// image's build. A later call does only that.
    pub(crate) async fn start(&self, mut inputs: BTreeSet<&str>) -> Result<Image> {
        if let Some(image) = self.image.borrow().clone() {
            return Ok(image);
        }
        let name = &self.api.spec.program.image;
        inputs.remove(self.volume());
        let mut single_node = None;
        for input in &inputs {
            single_node = single_node.or(claim::check_input(self.api, input).await?.then_some(*input));
        }
        let claim = claim::open(self.api).await?;
        self.api.delete_ended_helpers().await?;
        let limits = self.api.limits().await?;
        self.profile.replace(Profile {
            image: name.clone(),
            inputs: inputs.into_iter().map(str::to_owned).collect(),
            single_node_claim: claim.is_single_node.then(|| self.volume()).or(single_node).map(str::to_owned),
            // The first pod may decide for good where a new volume is.
            needs_room: !claim.is_bound,
            claim,
            limits,
            ..Profile::default()
        });
        let (pod, image_id) = self.launch_as_admitted().await?;
        let (pod, digest) = self.pin(pod, &image_id).await?;
        *self.pod.lock().await = pod;
        let prepared = self.ask(&Request::new("prepare")).await;
        prepared.with_context(|| format!("the image {name} cannot use the claim {}", self.volume()))?;
        let image = Image { identity: Identity::of_digest(&digest), id: digest, ..Image::default() };
        self.image.replace(Some(image.clone()));
        Ok(image)
    }

    /// Finds the size, user and group that the namespace admits. Returns the pod and its image's id.
    async fn launch_as_admitted(&self) -> Result<(String, String)> {
        let name = &self.api.spec.program.image;
        loop {
            let mut profile = self.profile();
            let launch = match self.api.admit(job::helper_pod(self.api.spec, &profile, None)).await? {
                Admission::Refused(why) => Err(Obstacle::Refused(why)),
                // Sidecars take from the quota too, so the usual limits might leave no room for a task.
                Admission::Admitted(pod)
                    if !profile.limits.needs_fixed_helper && !status::sidecars(&pod).is_empty() =>
                {
                    self.change_profile(|profile| profile.limits.needs_fixed_helper = true);
                    continue;
                }
                Admission::Admitted(_) | Admission::OverQuota => {
                    self.launcher.launch_admitted(&profile).await?
                }
            };
            match (launch, profile.user) {
                (Ok(Running { pod, image_id }), user) => {
                    if user == User::Substitute {
                        self.api.events.warn(format!("the namespace needs a numeric user that is not root, and {name} has none. The tasks run as user {SUBSTITUTE_ID}"));
                    }
                    return Ok((pod, image_id));
                }
                (Err(Obstacle::Refused(_)), User::NonRoot) if !profile.limits.needs_fixed_helper => {
                    profile.limits.needs_fixed_helper = true
                }
                (Err(Obstacle::Refused(_)), _) if self.is_admitted_without_group(&profile).await? => {
                    profile.claim.sets_group = false
                }
                (Err(Obstacle::MaybeRoot), User::NonRoot) => profile.user = User::Any,
                (Err(Obstacle::Refused(_)), User::Any) => profile.user = User::Substitute,
                (Err(obstacle), _) => return Err(self.explain(obstacle)),
            }
            self.profile.replace(profile);
        }
    }

    /// OpenShift allows only the project's group, and sets it itself.
    async fn is_admitted_without_group(&self, profile: &Profile) -> Result<bool> {
        let mut without = profile.clone();
        without.claim.sets_group = false;
        Ok(profile.claim.sets_group
            && self.api.refusal(job::helper_pod(self.api.spec, &without, None)).await?.is_none())
    }

    /// Makes later pods run the helper's build. Returns the helper, which may be a new one, and the digest.
    async fn pin(&self, pod: String, image_id: &str) -> Result<(String, String)> {
        let name = &self.api.spec.program.image;
        if let Some((_, digest)) = name.split_once('@') {
            return Ok((pod, digest.into()));
        }
        let (reported, digest) = status::pinned(image_id).with_context(|| {
            format!("the cluster reports no digest of {name}, only \"{}\"", printable(image_id))
        })?;
        let own = format!("{}@{digest}", repository(name));
        if familiar(reported) == familiar(&own) {
            self.profile.borrow_mut().image = reported.into();
            return Ok((pod, digest.into()));
        }
        // A node reports the first repository under which it knows an image. That may be another user's, and be gone.
        let pinned = Profile { image: own, ..self.profile() };
        match self.launcher.launch(&Profile { verifies_image: true, ..pinned.clone() }).await? {
            Ok(Running { pod, .. }) => {
                self.profile.replace(pinned);
                Ok((pod, digest.into()))
            }
            Err(Obstacle::NoImage(_)) => Err(anyhow!(
                "the node knows {name} as {0}, and its own repository lacks that digest, so the tasks could run different \
                 builds. Pass --image {0}, or name a digest of your repository",
                printable(reported)
            )),
            Err(obstacle) => Err(self.explain(obstacle)),
        }
    }

    fn explain(&self, obstacle: Obstacle) -> anyhow::Error {
        let image = &self.api.spec.program.image;
        let short = image.rsplit('/').next().unwrap_or(image);
        match obstacle {
            Obstacle::Refused(why) => anyhow!("the cluster refuses the helper pod: {}", printable(&why)),
            Obstacle::NoImage(why) => {
                let push = format!(
                    "If the image is only on your computer, push it to a registry that the cluster can reach:\n  docker tag \
                     {image} REGISTRY/{short}\n  docker push REGISTRY/{short}\nThen pass --image REGISTRY/{short}"
                );
                anyhow!(
                    "the cluster cannot pull {image}: {}\n{}",
                    printable(&why),
                    architecture_advice(&why).unwrap_or(&push)
                )
            }
            Obstacle::MaybeRoot => {
                anyhow!("the cluster does not let {image} run as its user; give it a numeric USER")
            }
        }
    }

    /// What `uname -m` prints on its node.
    pub(crate) async fn machine(&self) -> Result<String> {
        Ok(printable(String::from_utf8_lossy(&self.ask(&Request::new("uname -m")).await?).trim()))
    }

    /// The whole answer to a request that can be repeated.
    pub(crate) async fn ask(&self, request: &Request) -> Result<Vec<u8>> {
        let answered = self.with_shell(async |shell| {
            let mut answer = Vec::new();
            shell.call(request, &mut io::empty(), &mut answer).await.map(|()| answer)
        });
        answered.await
    }

    /// Calls `work` again whenever its connection is lost, and replaces the pod if necessary.
    pub(crate) async fn with_shell<T>(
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
                None => Shell::open(self.api, &pod).await,
            };
            let was_open = opened.is_ok();
            let attempt = async {
                let mut shell = opened?;
                work(&mut shell).await.inspect(|_| self.idle.borrow_mut().push(shell))
            };
            let error = match attempt.await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            let has_worked = was_open && began.elapsed() > LONG_ATTEMPT;
            failing = if has_worked { Duration::ZERO } else { failing + began.elapsed() + RETRY_AFTER };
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
        let Ok(pod) = self.api.get(&name).await else { return Ok(()) };
        if pod.is_some_and(|pod| matches!(status::start(&pod), Start::Running(_))) {
            return Ok(());
        }
        self.api.events.note(format!("the helper pod {name} is gone; starting another"));
        *name = self.relaunch(&self.profile()).await?;
        Ok(())
    }

    /// Before tasks are submitted: if they must run on the helper's node, moves it to one that has room for them.
    pub(crate) async fn make_room(&self) -> Result<()> {
        let profile = Profile { needs_room: true, ..self.profile() };
        if profile.single_node_claim.is_some() && !self.profile().needs_room {
            let mut name = self.pod.lock().await;
            self.idle.take();
            *name = self.relaunch(&profile).await?;
        }
        // Only now, so that the download after Ctrl-C does not wait for such a node.
        self.profile.replace(profile);
        Ok(())
    }

    /// For what the tasks' pods turn out to need.
    pub(crate) fn change_profile(&self, change: impl FnOnce(&mut Profile)) {
        change(&mut self.profile.borrow_mut());
    }

    async fn relaunch(&self, profile: &Profile) -> Result<String> {
        Ok(self.launcher.launch(profile).await?.map_err(|obstacle| self.explain(obstacle))?.pod)
    }
}
