//! The helper pod. It runs the tasks' image as the tasks' user, reports the image's digest, and gives access to the claim.

use super::claim;
use super::launcher::{Launch, Launcher};
use super::shell::{Error, Request, Shell};
use crate::cluster::api::Api;
use crate::cluster::status::{self, Start};
use crate::manifest::job::{Profile, SUBSTITUTE_ID, User};
use crate::plan::{Identity, Image};
use anyhow::{Context, Result, bail};
use gaggle_client_base::text::printable;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

/// A request is given up when its attempts have failed at once for this long.
const PATIENCE: Duration = Duration::from_secs(120);
/// An attempt that lasted this long has probably moved data.
const LONG_ATTEMPT: Duration = Duration::from_secs(20);
const RETRY_AFTER: Duration = Duration::from_secs(1);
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
            never = self.launcher.renew() => match never {},
        };
        // If this fails, the deadline ends it.
        _ = timeout(STOP_WITHIN, self.launcher.delete()).await;
        ended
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
        self.profile.replace(Profile {
            image: name.clone(),
            inputs: inputs.into_iter().map(str::to_owned).collect(),
            single_node_claim: claim.is_single_node.then(|| self.volume()).or(single_node).map(str::to_owned),
            // The first pod may decide for good where a new volume is.
            needs_room: !claim.is_bound,
            claim,
            ..Profile::default()
        });
        let (pod, image_id) = loop {
            let user = self.profile.borrow().user;
            let next = match (self.launcher.launch(&self.profile()).await?, user) {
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
            self.api.events.warn(format!("the namespace needs a numeric user that is not root, and {name} has none. The tasks run as user {SUBSTITUTE_ID}"));
        }
        let (pinned, digest) = status::pinned(&image_id).with_context(|| {
            format!("the cluster reports no digest of {name}, only \"{}\"", printable(&image_id))
        })?;
        self.profile.borrow_mut().image = pinned.into();
        *self.pod.lock().await = pod;
        let prepared = self.ask(&Request::new("prepare")).await;
        prepared.with_context(|| format!("the image {name} cannot use the claim {}", self.volume()))?;
        let image = Image { id: digest.into(), identity: Identity::of_digest(digest), ..Image::default() };
        self.image.replace(Some(image.clone()));
        Ok(image)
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

    async fn relaunch(&self, profile: &Profile) -> Result<String> {
        let image = &self.api.spec.program.image;
        match self.launcher.launch(profile).await? {
            Launch::Running { pod, .. } => Ok(pod),
            Launch::Refused(why) => bail!("the cluster refuses the helper pod: {}", printable(&why)),
            Launch::MaybeRoot => bail!("the cluster no longer lets {image} run as its user"),
        }
    }
}
