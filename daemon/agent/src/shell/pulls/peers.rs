//! Copies of images from other nodes: each holder is tried until one's archive loads and can run here. A holder whose partial
//! archive fails is tried again for the whole image.

use super::{PROGRESS_EVERY, Pull, Pulls, Report};
use crate::images::{
    Arrival, ImageArchive, ImageRequest, LocalLayers, Stage, check_architecture, without_names,
};
use futures::{StreamExt, TryStreamExt};
use gaggle_base::pods::ByteStream;
use gaggle_sched::images::{Build, names, pinned_name};
use gaggle_sched::scheduler::familiar;
use tokio::time::Instant;

/// Bounds the traffic when the fault is on this node, such as a full disk.
const MAX_HOLDERS: usize = 3;

impl Pull<'_> {
    pub(super) async fn copy(&self, build: Option<&Build>) -> Result<(), String> {
        let Pulls { builds, engine, .. } = self.pulls;
        self.check_tag_is_free().await?;
        if let Some((build, id)) = build.zip(builds.find_current(self.name)) {
            let tagged = builds.add_tag(&**engine, &id, self.name, Arrival::Copied(build.clone())).await;
            return tagged.map_err(|error| error.to_string());
        }
        let architecture = builds.catalog().architecture.clone();
        // Peers have a public build under its plain tag, which their archive must not move here.
        let by_id = build.filter(|_| builds.source(self.name) != self.name);
        let request = match by_id {
            Some(build) => {
                ImageRequest { name: pinned_name(self.name, &build.id), architecture, build: None }
            }
            None => ImageRequest { name: self.name.to_owned(), architecture, build: build.cloned() },
        };
        let (mut tried, mut problems) = (Vec::new(), Vec::new());
        let mut local = LocalLayers::new(self.pulls.engine.clone(), self.pulls.builds.catalog());
        let mut fallbacks = 0;
        while tried.len() < MAX_HOLDERS {
            let found =
                self.pulls.peers.fetch(&request, &tried, (fallbacks < MAX_HOLDERS).then_some(&local)).await;
            let Ok(Some(mut archive)) = found.map_err(|why| problems.push(why)) else { break };
            let node = archive.node.clone();
            archive.bytes = local.complete(&node, archive.bytes);
            archive.offer.build = by_id.cloned().or(archive.offer.build);
            self.reach(Stage::Receiving);
            let Err(why) = self.load(archive, &request).await else { return Ok(()) };
            self.reach(Stage::Searching);
            problems.push(format!("{node}: {why}"));
            if local.fall_back(&node) {
                tracing::warn!(
                    image = self.name,
                    node,
                    why,
                    "failed to copy the missing layers; asking for the whole image"
                );
                fallbacks += 1;
                continue;
            }
            tracing::warn!(image = self.name, node, why, "failed to copy an image");
            tried.push(node);
        }
        Err(if problems.is_empty() { "none has it".to_owned() } else { problems.join("; ") })
    }

    async fn load(&self, archive: ImageArchive, request: &ImageRequest) -> Result<(), String> {
        let engine = &self.pulls.engine;
        let bytes = self.with_progress(archive.bytes, archive.offer.bytes);
        // The desktop's users may take a plain tag during the transfer.
        let keeps_name = names::is_internal(self.name)
            && names::digest_of(&request.name).is_none()
            && !self.pulls.builds.catalog().confinement.is_confined();
        let bytes = if keeps_name { bytes } else { without_names(bytes) };
        let names = engine.load(bytes).await.map_err(|error| error.to_string())?;
        let loaded = names.iter().find(|name| !keeps_name || familiar(name) == self.name);
        let loaded = loaded.ok_or("its archive does not contain the image")?;
        let details = engine.image_details(loaded).await.map_err(|error| error.to_string())?;
        if let Err(why) = check_architecture(&details.architecture, &request.architecture) {
            // Without a name, it cannot be told from an equal image of the desktop's.
            if keeps_name {
                engine
                    .remove_image(loaded)
                    .await
                    .map_err(|error| format!("{why}, and removing it failed: {error}"))?;
            }
            return Err(why);
        }
        if !keeps_name {
            self.check_tag_is_free().await?;
            engine.tag_image(loaded, &self.tag()).await.map_err(|error| error.to_string())?;
        }
        self.record(archive.offer.build.map_or(Arrival::CopiedUnversioned, Arrival::Copied)).await.map(drop)
    }

    fn with_progress(&self, bytes: ByteStream, total: u64) -> ByteStream {
        let (desired, reports) = (self.request.clone(), self.reports.clone());
        let (mut current, mut reported) = (0, Instant::now());
        let counted = bytes.inspect_ok(move |part| {
            current += part.len() as u64;
            if reported.elapsed() >= PROGRESS_EVERY {
                reported = Instant::now();
                let _ = reports.try_send(Report::PullProgress {
                    request: desired.clone(),
                    current,
                    total: total.max(current),
                });
            }
        });
        counted.boxed()
    }
}
