//! The order in which the sources of an image are tried.
//!
//! 1. Another tag on this node, or peers that have the current build or are fetching it, unless the policy is Always and the build is a user's.
//! 2. The registry, briefly, unless the policy is Never. With Always also after a copy, whose layers it need not send.
//! 3. The image on this node, if it is the current build.
//! 4. Peers, if they were not asked.
//! 5. Any build on this node or a peer, unless the current one is required.
//! 6. The registry again, patiently, if it was only slow.
//!
//! A [`Seed`] is made on this node instead. No registry is asked for an environment, or for what the administrator has loaded.
//!
//! An image for another architecture counts as absent, unless the node has an emulator for it.

mod guests;
mod peers;
mod registry;

use super::reports::{Report, Source};
use crate::ImagePeers;
use crate::engine::{Engine, EngineError, ImageDetails};
use crate::environments::{Seed, Seeds};
use crate::images::{
    Arrival, BUILT_FOR, Builds, Stage, check_architecture, digest_alias, is_tracked, remove_tag,
};
use crate::planner::ImageIndex;
use crate::spec::{PullSpec, place_of};
use gaggle_sched::environments;
use gaggle_sched::images::{NO_BUILD, Published, names};
use gaggle_sched::scheduler::familiar;
use registry::{NO_ANSWER, REGISTRY_SILENCE, lacks_variant};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;

/// How many images are fetched at once: they share the node's link and disk.
const PULLS_AT_ONCE: usize = 3;

/// How long a registry has to answer before other sources are tried. Firewalls often drop packets silently.
const REGISTRY_ANSWER: Duration = Duration::from_secs(6);

/// At most one Event about a pull's progress in this time.
const PROGRESS_EVERY: Duration = Duration::from_secs(10);

/// Shared by all pulls.
pub(crate) struct Pulls {
    pub engine: Arc<dyn Engine>,
    peers: Arc<dyn ImagePeers>,
    builds: Arc<Builds>,
    seeds: Arc<Seeds>,
    pub at_once: Semaphore,
    /// Registries that did not answer, and until when they are left alone.
    silent: Mutex<BTreeMap<String, Instant>>,
}

/// One attempt to get an image.
struct Pull<'a> {
    pulls: &'a Pulls,
    request: &'a PullSpec,
    /// As the engine lists it.
    name: &'a str,
    /// `imagePullPolicy`.
    policy: &'a str,
    /// This node has some image of the name that it can run.
    present: bool,
    /// The current build, if this node lacks it.
    missing: Option<Published>,
    reports: &'a mpsc::Sender<Report>,
}

impl Pulls {
    pub(crate) fn new(
        engine: Arc<dyn Engine>,
        peers: Arc<dyn ImagePeers>,
        builds: Arc<Builds>,
        seeds: Arc<Seeds>,
    ) -> Self {
        Self {
            engine,
            peers,
            builds,
            seeds,
            at_once: Semaphore::new(PULLS_AT_ONCE),
            silent: Mutex::default(),
        }
    }

    /// Gets an image, and reports how that went.
    pub(crate) async fn get(
        self: Arc<Self>,
        request: PullSpec,
        policy: String,
        reports: mpsc::Sender<Report>,
    ) {
        let waited = Instant::now();
        let Ok(_permit) = self.at_once.acquire().await else { return };
        let begun = Instant::now();
        let result = match self.find(&request, &policy, &reports).await {
            Err(why) => Err(self.report_architecture(&familiar(&request.image), why).await),
            found => found,
        };
        let images = if result.is_ok() { self.engine.images().await.ok() } else { None };
        let (took, with_waiting) = (begun.elapsed(), waited.elapsed());
        let _ = reports.send(Report::PullEnded { request, result, images, took, with_waiting }).await;
    }

    /// Reports a failure to the scheduler if nodes of another architecture may succeed, and then says so in the message.
    async fn report_architecture(&self, name: &str, why: String) -> String {
        if !lacks_variant(&why) && !why.contains(BUILT_FOR) && !self.builds.is_only_for_others(name) {
            return why;
        }
        self.builds.report_unusable(&*self.engine, &names::origin(name)).await;
        format!("{NO_BUILD} ({}): {why}", self.builds.catalog().architecture)
    }

    pub(crate) async fn find(
        &self,
        request: &PullSpec,
        policy: &str,
        reports: &mpsc::Sender<Report>,
    ) -> Result<Source, String> {
        let name = &familiar(&request.image);
        if let Some(seed) = Seed::named(name) {
            self.seeds.make(&*self.engine, seed).await.map_err(|error| error.to_string())?;
            return Ok(Source::Present("not asked, since each node makes this image".to_owned()));
        }
        let policy =
            if policy == "IfNotPresent" && self.builds.follows_source(name) { "Always" } else { policy };
        let mut done: Option<(Source, Option<Published>)> = None;
        // The tag may be rebuilt during a long transfer, and pods created since then share this pull.
        loop {
            let images =
                ImageIndex::new(&self.builds.sync(&*self.engine).await.map_err(|error| error.to_string())?);
            let id = images.find(name);
            let missing = self.builds.missing(name, id);
            let catalog = self.builds.catalog();
            let foreign = id.and_then(|id| catalog.foreign(name, id));
            if let Some((source, _)) = done.filter(|(_, tried)| missing.is_none() || missing == *tried) {
                // With Always, the registry's image may have replaced one that this node can run.
                return check_architecture(foreign.unwrap_or_default(), &catalog.architecture)
                    .map(|()| source);
            }
            let _transfer = self.builds.transfer(name);
            let present = id.is_some() && foreign.is_none();
            let pull = Pull { pulls: self, request, name, policy, present, missing, reports };
            done = Some((pull.run().await?, pull.missing));
            self.builds.fetches().succeed(name);
        }
    }
}

impl Pull<'_> {
    async fn run(&self) -> Result<Source, String> {
        let is_current = self.present && self.missing.is_none();
        let wanted = self.missing.as_ref().map(|published| &published.build);
        if is_current && self.policy != "Always" {
            return Ok(Source::Present("not asked".to_owned()));
        }
        let mut copied = None;
        if !is_current {
            self.pulls.builds.fetches().begin(self.name, std::time::Instant::now());
            if self.required().is_none() || self.policy != "Always" {
                copied = Some(self.copy_or_take_turn().await);
            }
        }
        if copied == Some(Ok(())) {
            self.pulls.builds.fetches().succeed(self.name);
            if self.policy != "Always" {
                return Ok(Source::Peer("not asked, since the cluster has the image".to_owned()));
            }
        }
        let Err(mut refused) = self.download(REGISTRY_ANSWER).await else { return Ok(Source::Registry) };
        if is_current {
            return Ok(Source::Present(refused));
        }
        let copied = match copied {
            Some(copied) => copied,
            None => self.copy(wanted).await,
        };
        let Err(peers) = copied else { return Ok(Source::Peer(refused)) };
        if let Some(current) = self.missing.as_ref().filter(|current| !current.build.required)
            && (self.present || self.copy(None).await.is_ok())
        {
            return Ok(Source::Outdated(current.clone()));
        }
        if refused.contains(NO_ANSWER) {
            let Err(why) = self.download(REGISTRY_SILENCE).await else { return Ok(Source::Registry) };
            refused = why;
        }
        let remedy = match self.required() {
            _ if environments::is_saved(self.name) => {
                "Start a node that has it, or stop the run and repeat `gaggle map`, which installs the packages again"
                    .to_owned()
            }
            Some(Published { build, node }) => format!(
                "Its current build {} is on node {node}: start that node, or make another build current with \
                 `gaggle image load FILE`",
                build.id
            ),
            None => "Without a registry, run the command on the desktop that has the image, or use `gaggle image load FILE`"
                .to_owned(),
        };
        let image = self.request.origin();
        Err(format!(
            "failed to pull image \"{image}\": the registry: {refused}; the other nodes: {peers}. {remedy}"
        ))
    }

    /// After an error, it is this node's turn to ask the registry.
    async fn copy_or_take_turn(&self) -> Result<(), String> {
        loop {
            let copied = self.copy(self.missing.as_ref().map(|published| &published.build)).await;
            if copied.is_ok() || self.pulls.builds.fetches().take_turn(self.name) {
                return copied;
            }
        }
    }

    fn required(&self) -> Option<&Published> {
        self.missing.as_ref().filter(|current| current.build.required)
    }

    /// Pulls the image from its registry.
    async fn download(&self, answer_within: Duration) -> Result<(), String> {
        let (registry, _) = place_of(&self.request.origin());
        if self.policy == "Never" {
            return Err("not asked, since imagePullPolicy is Never".to_owned());
        }
        if names::is_for_all(self.name) {
            return Err("not asked, since the administrator has loaded the image".to_owned());
        }
        if names::is_internal(&self.request.origin()) {
            return Err("not asked, since the image was made in this cluster".to_owned());
        }
        if self.present && self.required().is_none() && self.pulls.is_silent(&registry) {
            return Err(format!("registry {registry} did not answer a short time ago"));
        }
        self.check_tag_is_free().await?;
        let before = self.pulls.engine.image_details(self.name).await.ok();
        self.reach(Stage::Asking);
        let pulled = self.pulls.ask_with_each(self.request, &registry, answer_within, self.reports).await;
        let pulled = pulled.inspect_err(|_| self.reach(Stage::Searching))?;
        if pulled != self.tag() {
            self.pulls.engine.tag_image(&pulled, &self.tag()).await.map_err(|error| error.to_string())?;
        }
        if let Some(before) = before {
            self.keep_equal(&before).await.map_err(|error| error.to_string())?;
        }
        let is_substitute = self.required().is_some() && self.policy != "Always";
        let id = self.record(if is_substitute { Arrival::Substituted } else { Arrival::Pulled }).await?;
        self.check_pulled().await.inspect_err(|_| self.reach(Stage::Searching))?;
        if !is_substitute {
            return Ok(());
        }
        self.reach(Stage::Searching);
        let missing = self.pulls.builds.missing(self.name, Some(&id));
        missing.map_or(Ok(()), |_| Err("it has a different build".to_owned()))
    }

    /// Gives the tag back to the image that it named before a pull, if the content is the same. The containerd store does not
    /// download layers that it has unpacked from other blobs, and then saves the pulled image without any (moby#49473).
    async fn keep_equal(&self, before: &ImageDetails) -> Result<(), EngineError> {
        let engine = &self.pulls.engine;
        if !engine.has_containerd_store() || !is_tracked(self.name) || before.content.is_none() {
            return Ok(());
        }
        let images = ImageIndex::new(&engine.images().await?);
        let Some(pulled) = images.find(self.name).filter(|id| *id != before.id) else { return Ok(()) };
        // Docker 28 cannot inspect such an image, but its id is its digest.
        if self.pulls.builds.has_digest(self.name, &before.id, pulled)
            || engine.image_details(pulled).await?.content == before.content
        {
            engine.tag_image(&before.id, self.name).await?;
        }
        Ok(())
    }

    /// Docker pulls an image that has no variants whatever its architecture.
    async fn check_pulled(&self) -> Result<(), String> {
        let Pulls { builds, engine, .. } = self.pulls;
        let image = engine.image_details(&self.tag()).await.map_err(|error| error.to_string())?;
        let checked = builds.catalog().check_runs(&image.architecture);
        // The catalog keeps pods from starting a tag, but knows no image that is named by its digest.
        if checked.is_err() && !is_tracked(self.name) {
            remove_tag(&**engine, &self.tag()).await.map_err(|error| error.to_string())?;
        }
        checked
    }

    /// Fails if the desktop's users have the tag. Docker is asked, since it has more spellings of a name than [`familiar`]
    /// knows.
    async fn check_tag_is_free(&self) -> Result<(), String> {
        if names::is_internal(self.name) {
            return Ok(());
        }
        match self.pulls.engine.image_details(self.name).await {
            Err(EngineError::NotFound(_)) => Ok(()),
            Err(error) => Err(error.to_string()),
            Ok(image) if self.pulls.builds.catalog().is_shared(self.name, &image.id) => Ok(()),
            Ok(_) => Err("the desktop has an image of its own under that name".to_owned()),
        }
    }

    /// The tag that the image gets.
    fn tag(&self) -> String {
        digest_alias(self.name).unwrap_or_else(|| self.name.to_owned())
    }

    fn reach(&self, stage: Stage) {
        self.pulls.builds.fetches().reach(self.name, stage);
    }

    async fn record(&self, arrival: Arrival) -> Result<String, String> {
        let Pulls { builds, engine, .. } = self.pulls;
        builds.record(&**engine, &self.tag(), arrival).await.map_err(|error| error.to_string())
    }
}
