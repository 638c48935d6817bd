//! Keeps the [`Catalog`] in step with the engine, on disk, and published in the store.

use super::catalog::{Arrival, Catalog, Entry, is_tracked, source};
use super::contents;
use super::fetches::Fetches;
use super::holds::{HOLD_FOR, Holds};
use super::remove::Orphans;
use crate::engine::{Engine, EngineError, Image, ImageDetails, has_image_source};
use crate::spec::all_containers;
use gaggle_base::files::{self, Flush};
use gaggle_common::ticks;
use gaggle_sched::environments;
use gaggle_sched::images::{self, Pinned, Published, architecture, names};
use gaggle_sched::scheduler::familiar;
use gaggle_sched::state::{Propose, Resource, Tracked, Unavailable, View};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// The catalog's file in the agent's directory.
const FILE: &str = "images.json";
/// How often the store's records are compared with the catalog.
const PUBLISH_EVERY: Duration = Duration::from_secs(2);
const MAX_WRITES: usize = 256;
/// Transactions per attempt to publish; conflicts with other nodes use them up.
const MAX_ROUNDS: usize = 8;
const PUBLISH_ATTEMPTS: u32 = 3;
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// How long an image stays listed as unusable. Its registry may have a variant for this architecture by then.
const UNUSABLE_FOR: Duration = Duration::from_secs(600);
/// Further images are listed once others have expired.
const MAX_UNUSABLE: usize = 64;

pub(crate) struct Builds {
    pub(super) node: String,
    file: PathBuf,
    pub(super) view: View,
    propose: Arc<dyn Propose>,
    catalog: watch::Sender<Arc<Catalog>>,
    /// Held while the catalog is updated. Holds what a change found by the next sync means.
    updating: tokio::sync::Mutex<Arrival>,
    /// Tags that the agent itself is replacing, once per transfer. Their changes are not a user's.
    transfers: Mutex<Vec<String>>,
    fetches: Mutex<Fetches>,
    /// The images that had no build for this node's architecture, and when that was last seen.
    unusable: Mutex<BTreeMap<String, Instant>>,
    pinned: Mutex<Tracked<Pinned>>,
    stale: Notify,
    /// Locked before `updating`.
    pub(super) holds: tokio::sync::Mutex<Holds>,
}

/// Marks a tag as being replaced by the agent, until dropped.
pub(crate) struct Transfer<'a>(&'a Builds, &'a str);

impl Drop for Transfer<'_> {
    fn drop(&mut self) {
        let mut transfers = self.0.transfers();
        transfers.extract_if(.., |tag| tag == self.1).next();
        if !transfers.iter().any(|tag| tag == self.1) {
            self.0.fetches().end(self.1);
        }
        self.0.request_sync();
    }
}

impl Builds {
    /// `settings` has the fields that the file does not keep.
    pub(crate) fn open(
        node: String,
        agent_dir: &Path,
        settings: Catalog,
        view: View,
        propose: Arc<dyn Propose>,
    ) -> Self {
        let file = agent_dir.join(FILE);
        let saved = std::fs::read(&file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        let (catalog, arrival) = match saved {
            Ok(catalog) => (catalog, Arrival::ChangedEarlier),
            Err(error) => {
                if error.kind() != io::ErrorKind::NotFound {
                    tracing::warn!(%error, file = %file.display(), "cannot read the image catalog; rebuilding it");
                }
                (Catalog::default(), Arrival::Found)
            }
        };
        let Catalog { confinement, is_personal, .. } = settings;
        let catalog = Catalog { confinement, is_personal, has_source: has_image_source(), ..catalog };
        let holds: Holds = catalog.held.iter().map(|name| (name.clone(), Instant::now())).collect();
        let (catalog, updating) = (watch::Sender::new(Arc::new(catalog)), arrival.into());
        Self {
            node,
            file,
            view,
            propose,
            catalog,
            updating,
            transfers: Mutex::default(),
            fetches: Mutex::default(),
            unusable: Mutex::default(),
            pinned: Mutex::default(),
            stale: Notify::new(),
            holds: holds.into(),
        }
    }

    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        self.catalog.borrow().clone()
    }

    /// See [`Catalog::follows_source`].
    pub(crate) fn follows_source(&self, tag: &str) -> bool {
        self.view.read(|store| self.catalog().follows_source(store, tag))
    }

    /// See [`Catalog::missing`].
    pub(crate) fn missing(&self, tag: &str, id: Option<&str>) -> Option<Published> {
        self.view.read(|store| self.catalog().missing(store, tag, id))
    }

    /// See [`source`].
    pub(crate) fn source(&self, tag: &str) -> String {
        self.view.read(|store| source(store, tag, &self.catalog().architecture))
    }

    /// See [`Catalog::find_current`].
    pub(crate) fn find_current(&self, tag: &str) -> Option<String> {
        self.view.read(|store| self.catalog().find_current(store, tag).map(str::to_owned))
    }

    /// Whether the image `id` under `tag` is the current build, and a node knows that build by this registry digest.
    pub(crate) fn has_digest(&self, tag: &str, id: &str, digest: &str) -> bool {
        let catalog = self.catalog();
        let Some(own) = catalog.build(tag, id) else { return false };
        self.view.read(|store| {
            images::current(store, tag, &own.architecture).is_some_and(|current| current.build.id == own.id)
                && (own.id == digest
                    || contents::digests(store, tag, &own.architecture).iter().any(|known| known == digest))
        })
    }

    /// Whether the cluster has builds of a tag, but none that this node can run.
    pub(crate) fn is_only_for_others(&self, tag: &str) -> bool {
        self.view.read(|store| images::is_only_for_others(store, tag, &self.catalog().architecture))
    }

    /// Reports to the scheduler that this node has found no build of an image for its architecture.
    pub(crate) async fn report_unusable(&self, engine: &dyn Engine, name: &str) {
        {
            let mut unusable = self.unusable();
            if unusable.len() < MAX_UNUSABLE || unusable.contains_key(name) {
                unusable.insert(name.to_owned(), Instant::now());
            }
        }
        self.publish(engine).await;
    }

    fn unusable(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        let mut unusable = self.unusable.lock().unwrap_or_else(PoisonError::into_inner);
        unusable.retain(|_, seen| seen.elapsed() < UNUSABLE_FOR);
        unusable
    }

    /// Whether the cluster counts on this node for a build that no registry has.
    pub(super) fn is_source(&self, tag: &str, build: &images::Build) -> bool {
        let current = self.view.read(|store| images::current(store, tag, &build.architecture));
        build.required && current.is_none_or(|current| current.node == self.node)
    }

    /// The environments that pods of the cluster name, among those that `counts` accepts.
    pub(super) fn named_environments(&self, counts: impl Fn(&Pod) -> bool) -> BTreeSet<String> {
        // Copies, so that the store's pods are not left decoded.
        let copies: Vec<_> = self.view.read(|store| {
            store.list(&Resource::fixed("pods"), None).map(|(_, pod)| pod.without_tree()).collect()
        });
        let mut named = BTreeSet::new();
        for pod in copies.into_iter().filter_map(|pod| pod.typed::<Pod>()).filter(|pod| counts(pod)) {
            let images = pod.spec.iter().flat_map(all_containers).filter_map(|it| it.image.clone());
            named.extend(images.filter(|image| environments::is_saved(image)));
        }
        named
    }

    /// The builds that unfinished pods pin.
    pub(super) fn pinned(&self) -> BTreeSet<String> {
        let mut pinned = self.pinned.lock().unwrap_or_else(PoisonError::into_inner);
        self.view.read(|store| {
            pinned.current(store).pins().flatten().flat_map(|(_, builds)| builds.into_values()).collect()
        })
    }

    /// Changes the catalog.
    pub(super) async fn edit<T>(&self, change: impl FnOnce(&mut Catalog) -> T) -> T {
        let _updating = self.updating.lock().await;
        let mut catalog = Catalog::clone(&self.catalog());
        let result = change(&mut catalog);
        self.replace(catalog).await;
        result
    }

    pub(crate) fn request_sync(&self) {
        self.stale.notify_one();
    }

    pub(crate) fn transfer<'a>(&'a self, tag: &'a str) -> Transfer<'a> {
        self.transfers().push(tag.to_owned());
        Transfer(self, tag)
    }

    fn transfers(&self) -> MutexGuard<'_, Vec<String>> {
        self.transfers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn fetches(&self) -> MutexGuard<'_, Fetches> {
        self.fetches.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Syncs on request, and publishes while the local replica is `current`.
    pub(crate) async fn run(
        self: Arc<Self>,
        engine: watch::Receiver<Option<Arc<dyn Engine>>>,
        mut current: watch::Receiver<bool>,
    ) {
        let mut is_stale = true;
        let mut images = Vec::new();
        let mut orphans = Orphans::default();
        loop {
            tokio::select! {
                () = self.stale.notified() => is_stale = true,
                // An image that was named without quorum must be known before its workload gets pods.
                Ok(()) = current.changed() => {}
                () = ticks::tick(PUBLISH_EVERY) => {}
            }
            is_stale |= self.view.read(|store| self.catalog().equal_builds(store).next().is_some());
            let Some(engine) = engine.borrow().clone() else { continue };
            if is_stale && let Err(error) = self.sync(&*engine).await.map(|listed| images = listed) {
                tracing::warn!(%error, "failed to list images; will retry");
                continue;
            }
            is_stale = false;
            if *current.borrow() {
                self.publish(&*engine).await;
                self.remove_orphans(&*engine, &mut orphans, &images).await;
            } else {
                orphans = Orphans::default();
            }
            self.hold(&*engine, &self.pinned()).await;
            self.release(&*engine, |_, unneeded| unneeded > HOLD_FOR).await;
        }
    }

    /// Records the changes that users made with Docker, and returns the engine's images.
    pub(crate) async fn sync(&self, engine: &dyn Engine) -> Result<Vec<Image>, EngineError> {
        let mut arrival = self.updating.lock().await;
        let mut catalog = Catalog::clone(&self.catalog());
        if *arrival != Arrival::Changed {
            catalog.architecture = architecture(&engine.facts().await?.arch).to_owned();
        }
        catalog.emulated = engine.emulated_architectures();
        let images = engine.images().await?;
        let named =
            images.iter().flat_map(|image| image.names.iter().map(|name| (familiar(name), &image.id)));
        let ids: BTreeMap<_, _> = named.filter(|(tag, _)| is_tracked(tag)).collect();
        let gone: Vec<_> = catalog.tags.keys().filter(|tag| !ids.contains_key(*tag)).cloned().collect();
        gone.iter().for_each(|tag| catalog.forget(tag));
        for (tag, id) in ids {
            let recorded = catalog.tags.get_mut(&tag).filter(|entry| entry.id == *id);
            // An older release recorded no content.
            let is_complete = |entry: &Entry| entry.content.is_some() || *arrival == Arrival::Changed;
            if recorded.as_deref().is_some_and(is_complete) || self.transfers().contains(&tag) {
                continue;
            }
            match engine.image_details(&tag).await {
                Ok(image) if let Some(entry) = recorded.filter(|entry| entry.id == image.id) => {
                    entry.content = image.content;
                }
                Ok(image) => self
                    .view
                    .read(|store| catalog.record(store, &tag, &image, arrival.clone(), Timestamp::now())),
                Err(error) if error.is_unreachable() => return Err(error),
                Err(error) => {
                    tracing::warn!(%error, tag, "cannot inspect an image");
                    // Pods that name a desktop's tag wait until it is recorded.
                    if !names::is_internal(&tag) {
                        let image = ImageDetails { id: id.clone(), ..ImageDetails::default() };
                        self.view.read(|store| {
                            catalog.record(store, &tag, &image, Arrival::Found, Timestamp::now())
                        });
                    }
                }
            }
        }
        self.view.read(|store| catalog.match_digests(store, &images));
        if catalog.is_personal {
            // No registry's build may take the place of what the user has.
            catalog.tags.values_mut().for_each(|entry| entry.build.required = entry.fetched.is_none());
        }
        *arrival = Arrival::Changed;
        self.replace(catalog).await;
        Ok(images)
    }

    /// Records a change that the agent made, and returns the image's id.
    pub(crate) async fn record(
        &self,
        engine: &dyn Engine,
        name: &str,
        arrival: Arrival,
    ) -> Result<String, EngineError> {
        let _updating = self.updating.lock().await;
        let image = engine.image_details(name).await?;
        let mut catalog = Catalog::clone(&self.catalog());
        let is_known =
            catalog.build(name, &image.id).is_some() && self.missing(name, Some(&image.id)).is_none();
        if is_tracked(name) && (arrival == Arrival::Loaded || !is_known) {
            self.view.read(|store| catalog.record(store, name, &image, arrival, Timestamp::now()));
            self.replace(catalog).await;
        }
        Ok(image.id)
    }

    /// Gives an image a tag of the cluster.
    pub(crate) async fn add_tag(
        &self,
        engine: &dyn Engine,
        image: &str,
        tag: &str,
        arrival: Arrival,
    ) -> Result<(), EngineError> {
        let _transfer = self.transfer(tag);
        engine.tag_image(image, tag).await?;
        self.record(engine, tag, arrival).await.map(drop)
    }

    /// A failure is not reported: [`Self::run`] tries again.
    pub(crate) async fn publish(&self, engine: &dyn Engine) {
        if let Err(error) = self.carry_over(engine).await {
            return tracing::warn!(%error, "cannot keep the images of stored workloads; will retry");
        }
        self.write_records().await.ok();
    }

    /// Publishes for a user whose next pods must get the new build. Without quorum it succeeds, since no pod is scheduled then.
    pub(crate) async fn publish_now(&self, engine: &dyn Engine) -> Result<(), EngineError> {
        self.carry_over(engine).await?;
        let mut attempt = 1;
        while let Err(error @ (Unavailable::Unknown(_) | Unavailable::Busy(_))) = self.write_records().await {
            if attempt == PUBLISH_ATTEMPTS {
                return Err(EngineError::Refused(format!("{error}; try again")));
            }
            attempt += 1;
            tokio::time::sleep(RETRY_AFTER).await;
        }
        Ok(())
    }

    async fn write_records(&self) -> Result<(), Unavailable> {
        for _ in 0..MAX_ROUNDS {
            let mut writes = self.view.read(|store| {
                let catalog = self.catalog();
                let own = catalog.shared().collect();
                let mut writes = images::publish(store, &self.node, &own);
                if writes.is_empty() {
                    writes = contents::publish(store, &catalog);
                }
                let unusable = self.unusable();
                let names: Vec<_> = unusable.keys().map(String::as_str).collect();
                writes.extend(images::publish_unusable(store, &self.node, &names));
                writes
            });
            writes.truncate(MAX_WRITES);
            if writes.is_empty() {
                break;
            }
            // After a conflict, the next round reads the records again.
            self.propose.propose(writes.into()).await?.ok();
        }
        Ok(())
    }

    async fn replace(&self, catalog: Catalog) {
        let (catalog, file) = (Arc::new(catalog), self.file.clone());
        if self.catalog.send_replace(catalog.clone()) != catalog
            && let Ok(Err(error)) = tokio::task::spawn_blocking(move || save(&file, &catalog)).await
        {
            tracing::warn!(%error, file = %self.file.display(), "failed to save the image catalog");
        }
    }
}

fn save(file: &Path, catalog: &Catalog) -> io::Result<()> {
    file.parent().map(std::fs::create_dir_all).transpose()?;
    files::replace(file, &serde_json::to_vec(catalog)?, Flush::All)
}
