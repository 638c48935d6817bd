//! The store on gaggle: shared volumes.

use super::interface::{Deferred, Gate, Location, Room, Store, Tree, Trees};
use super::shortage::Shortage;
use super::upkeep::MapVolume;
use crate::cluster::{Api, reason};
use crate::plan::layout::RUNS;
use crate::plan::retention::RunRecord;
use anyhow::{Result, ensure};
use async_trait::async_trait;
use axum::http::Method;
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_base::health::Health;
use gaggle_base::listing::{Entry, escape};
use gaggle_client_base::connection::JSON;
use gaggle_client_base::volume::{
    PARALLEL, Progress, Remote, Source, Sources, Upload, claims, list_uploads, printable,
};
use gaggle_sched::scheduler::quantity;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use std::collections::BTreeSet;
use std::io::Write;
use std::ops::Range;
use std::rc::Rc;

/// A limit, not a reservation.
const SIZE: &str = "1Ti";
/// A node takes a while to count what volumes hold, so it is asked only before an upload of this part of the limit.
const NOTABLE_PART: u64 = 100;
/// They fit a URL.
const NAMES_PER_LISTING: usize = 1000;
/// A record stays within the size of a link.
const MAX_OUTPUT_CHARS: usize = 300;

#[derive(Clone, Copy)]
pub(crate) struct SharedVolumes<'a>(pub Api<'a>);

impl<'a> SharedVolumes<'a> {
    /// Creates the run's volume if it is missing. Another command may have done so just now, and then it waits for that.
    pub(crate) async fn create(&self) -> Result<()> {
        let Api { client, spec, events, .. } = self.0;
        let name = &spec.volume;
        let binding = claims::await_binding(&client.connection, &client.namespace, name);
        if let Some(claim) = self.0.get::<PersistentVolumeClaim>(name).await? {
            ensure!(
                claim.metadata.deletion_timestamp.is_none(),
                "the volume {name} is being deleted; delete the workflows that use it, or pass another --volume"
            );
            let is_bound = claim.status.and_then(|status| status.phase).is_some_and(|phase| phase == "Bound");
            let is_shared =
                claim.spec.and_then(|spec| spec.storage_class_name).is_some_and(|class| class == "shared");
            return if is_shared && !is_bound { binding.await } else { Ok(()) };
        }
        self.0.require_quorum().await?;
        let created =
            claims::create(&client.connection, &client.namespace, name, SIZE, &Default::default()).await;
        if reason(&created) == Some("AlreadyExists") {
            return binding.await;
        }
        events.output(created?);
        Ok(())
    }

    pub(crate) fn remote(&self, at: &Location) -> Result<Remote<'a>> {
        Ok(Remote::parse(&self.0.client.connection, &self.0.client.namespace, at.volume.as_ref())?
            .join(&at.path))
    }

    async fn send(&self, upload: &Upload<'_>, progress: &Progress, gate: &dyn Gate) -> Result<()> {
        let relieve = async |_: &_| gate.relieve(upload.bytes()).await;
        Shortage(self.0).write_with(async || upload.send(progress).await, relieve).await
    }

    async fn uploads(&self, trees: Vec<Tree>) -> Result<Vec<Upload<'a>>> {
        let trees = trees.into_iter().map(|(top, files)| Ok((self.remote(&top)?, files)));
        let trees = trees.collect::<Result<Vec<_>>>()?;
        self.0.ride_out(async || list_uploads(&trees, Sources::Listed).await).await
    }
}

#[async_trait(?Send)]
impl Store for SharedVolumes<'_> {
    async fn is_writable(&self) -> Result<bool> {
        self.0.ride_out(async || self.0.has_quorum().await).await
    }

    async fn majority_lost(&self) {
        self.0.majority_lost().await
    }

    async fn has_recovered_from(&self, error: &anyhow::Error) -> bool {
        self.0.has_recovered_from(error).await
    }

    async fn room_for(&self, bytes: u64) -> Result<Option<Room>> {
        let claim = self.0.get::<PersistentVolumeClaim>(&self.0.spec.volume).await?.unwrap_or_default();
        let spec = claim.spec.unwrap_or_default();
        let stated = claim.status.and_then(|status| status.capacity?.remove("storage"));
        let stated = stated.or_else(|| spec.resources?.requests?.remove("storage"));
        let capacity =
            u64::try_from(quantity::units(stated.as_ref().map_or(SIZE, |size| &size.0))?).unwrap_or(u64::MAX);
        if bytes < capacity / NOTABLE_PART {
            return Ok(None);
        }
        // A user of one namespace may not ask. The limit alone then tells of the worst cases.
        let health = self.0.client.connection.get("/gaggle/v1/storage", JSON).await.unwrap_or_default();
        let volumes = serde_json::from_value::<Health>(health).unwrap_or_default().volumes;
        let own = volumes.iter().find(|volume| Some(&volume.volume) == spec.volume_name.as_ref());
        Ok(Some(Room {
            capacity,
            used: spec.volume_name.as_ref().map(|_| own.map_or(0, |volume| volume.bytes)),
        }))
    }

    fn map_volume(&self) -> Option<MapVolume<'_>> {
        Some(MapVolume::new(self.0.client, &self.0.spec.volume))
    }

    async fn record_run(&self, name: &str, recipe: &str) -> Result<()> {
        let spec = self.0.spec;
        let (user, login) = self.0.ride_out(async || self.0.user().await).await?;
        let output = printable(&std::path::absolute(&spec.output)?).chars().take(MAX_OUTPUT_CHARS).collect();
        let record = RunRecord { user: login.unwrap_or(user), output, recipe: recipe.into() };
        self.link(&Location::root(&spec.volume).join(RUNS).join(name), &serde_json::to_vec(&record)?).await
    }

    fn can_serve(&self) -> bool {
        true
    }

    async fn list(&self, at: &Location, depth: u32) -> Result<Vec<Entry>> {
        self.0.ride_out(async || self.remote(at)?.list_if_present(depth).await).await
    }

    async fn list_named(&self, at: &Location, names: &[&str]) -> Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for names in names.chunks(NAMES_PER_LISTING) {
            let listed = self.0.ride_out(async || self.remote(at)?.list_named(names).await).await;
            entries.extend(listed?);
        }
        Ok(entries)
    }

    /// A daemon that has just started reaches no node, so the cluster must agree that the holders are off.
    async fn unreadable(&self, at: &Location, names: &[&str]) -> Result<Vec<String>> {
        let mut paths = Vec::new();
        if names.is_empty() {
            return Ok(paths);
        }
        let nodes = self.0.ride_out(async || self.0.nodes_with(String::new()).await).await?;
        let off: BTreeSet<_> = nodes.into_iter().flatten().filter(|it| !it.ready).map(|it| it.name).collect();
        if off.is_empty() || !self.is_writable().await? {
            return Ok(paths);
        }
        for names in names.chunks(NAMES_PER_LISTING) {
            let short = self.0.ride_out(async || self.remote(at)?.shortages(names).await).await?;
            let lost = short.into_iter().filter(|(_, it)| it.copies == 0 && it.switch_on.is_subset(&off));
            paths.extend(lost.map(|(path, _)| path));
        }
        Ok(paths)
    }

    async fn read(&self, at: &Location, part: Option<Range<u64>>) -> Result<Vec<u8>> {
        self.0
            .ride_out(async || match &part {
                Some(part) => self.remote(at)?.read_part(part.start, part.end - part.start).await,
                None => self.remote(at)?.read().await,
            })
            .await
    }

    async fn download(&self, at: &Location, _: &Entry, mut to: &mut dyn Write) -> Result<()> {
        self.remote(at)?.copy_to(&mut to).await
    }

    async fn write(&self, at: &Location, content: Vec<u8>) -> Result<()> {
        Shortage(self.0).write(async || self.remote(at)?.write(content.clone()).await).await
    }

    async fn try_write(&self, at: &Location, content: Vec<u8>) -> Result<()> {
        self.0.ride_out(async || self.remote(at)?.write(content.clone()).await).await
    }

    async fn link(&self, at: &Location, target: &[u8]) -> Result<()> {
        let path = self.remote(at)?;
        Shortage(self.0)
            .write(async || path.change(Method::PUT, path.query().with("target", escape(target))).await)
            .await
    }

    async fn remove(&self, at: &Location) -> Result<()> {
        let path = self.remote(at)?;
        let removed = self
            .0
            .ride_out(async || path.change(Method::DELETE, path.query().with("recursive", "true")).await)
            .await;
        if reason(&removed) == Some("NotFound") { Ok(()) } else { removed }
    }

    async fn upload<'s>(
        &'s self,
        trees: Trees,
        progress: Rc<Progress>,
        gate: Rc<dyn Gate + 's>,
    ) -> Result<Deferred<'s>> {
        let owners = trees.inputs.iter().enumerate().flat_map(|(index, (_, files))| vec![index; files.len()]);
        let owners: Vec<_> = owners.collect();
        let mut first = self.uploads(trees.inputs).await?;
        let owners =
            owners.into_iter().zip(&first).filter(|(_, upload)| upload.is_new()).map(|(index, _)| index);
        let owners: Vec<_> = owners.collect();
        let later: Vec<_> = first.extract_if(.., |upload| upload.is_new()).collect();
        first.extend(self.uploads(trees.others).await?);
        progress.bar.inc_length(first.iter().chain(&later).map(Upload::bytes).sum());
        let send = |upload| self.send(upload, &progress, &*gate);
        stream::iter(&first).map(Ok).try_for_each_concurrent(PARALLEL, send).await?;

        let keeper = gate.clone();
        let passed = stream::iter(later.into_iter().zip(owners.clone())).then(move |(upload, owner)| {
            let gate = keeper.clone();
            async move {
                gate.pass(owner).await;
                upload
            }
        });
        let sends = passed.enumerate().map(move |(index, upload)| {
            let progress = progress.clone();
            let gate = gate.clone();
            async move { self.send(&upload, &progress, &*gate).await.map(|()| index) }
        });
        Ok((owners, sends.buffer_unordered(PARALLEL).boxed_local()))
    }
}
