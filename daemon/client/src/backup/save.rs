//! Making a backup.

use super::cluster_uid;
use super::fetch::copy_pieces;
use super::index::Index;
use super::lock::{Lock, has_purpose};
use super::manifest::{FORMAT, File, Manifest, Series, Volume, all_pieces, encode_listing, pieces_of};
use super::objects::{self, Saved};
use super::pieces::{Pieces, REREAD_BYTES, Reading};
use super::repository::Repository;
use super::secrets::{self, Key};
use crate::discovery::Catalogue;
use crate::output::take_items;
use crate::say;
use crate::volume::{Remote, claims, time_name};
use anyhow::{Context, anyhow};
use axum::http::Method;
use gaggle_client_base::connection::{Connection, JSON, RequestError};
use gaggle_client_base::failure::Tally;
use indicatif::HumanBytes;
use std::time::Duration;

pub(super) async fn run(
    connection: &Connection,
    repository: &Repository,
    namespace: Option<&str>,
    key: Option<&Key>,
) -> anyhow::Result<()> {
    let mut manifest = read_objects(connection, namespace).await?;
    repository.prepare()?;
    if key.is_some() || !repository.is_private()? {
        secrets::protect(&mut manifest, key)?;
    }
    Lock::hold(repository, "backup", async |lock| {
        lock.await_pruning().await?;
        lock.remove_temporary_files().await?;
        let pieces = Pieces::open(repository, Reading::ChangedAnd(REREAD_BYTES)).await?;
        let mut backup = Backup { pieces, tally: Tally::default() };
        manifest.volumes = backup.save_volumes(connection, &manifest.objects).await?;
        // The lock may have expired while this computer slept.
        lock.await_pruning().await?;
        backup.pieces.finish().await?;
        let name = write_index(repository, &manifest).await?;
        report(&name, &manifest, &backup.pieces);
        for gap in manifest.gaps() {
            backup.tally.note::<()>(Err(anyhow!("the backup lacks {gap}; {}", gap.remedy_for_backup())));
        }
        backup.tally.finish()
    })
    .await
}

/// Returns the backup's name, which no other has, even one that ends in the same second.
pub(crate) async fn write_index(repository: &Repository, manifest: &Manifest) -> anyhow::Result<String> {
    loop {
        let name = next_name(repository.backups().await?.last());
        let write = async |lock: &Lock| {
            if lock.others().await?.iter().any(|other| has_purpose(other, &name)) {
                return Ok(false);
            }
            if repository.backups().await?.contains(&name) {
                return Ok(false);
            }
            Index::write(repository, &name, manifest).await.map(|()| true)
        };
        if Lock::hold(repository, &name, write).await? {
            return Ok(name);
        }
        tokio::time::sleep(Duration::from_millis(rand::random_range(100..600))).await;
    }
}

/// Names decide which backup is the newest, so a new one sorts last even if a clock is wrong.
fn next_name(last: Option<&String>) -> String {
    let now = time_name();
    let Some(last) = last.filter(|last| **last > now) else { return now };
    eprintln!("Warning: this backup is named after {last}, which is ahead of this computer's clock");
    let counted = last.rsplit_once('_').and_then(|(base, count)| Some((base, count.parse::<u32>().ok()?)));
    let next = counted.map(|(base, count)| format!("{base}_{:06}", u64::from(count) + 1));
    next.filter(|next| next > last).unwrap_or_else(|| format!("{last}_000001"))
}

fn report(name: &str, manifest: &Manifest, pieces: &Pieces) {
    let repository = pieces.repository;
    if pieces.replaced > 0 {
        eprintln!(
            "Warning: damaged pieces that were written again: {}; `gaggle backup {repository} --repair` checks all others",
            pieces.replaced
        );
    }
    let unread = match pieces.unread_bytes() {
        0 => String::new(),
        bytes => format!("; {} reused without reading it (--repair reads everything)", HumanBytes(bytes)),
    };
    let copied = HumanBytes(pieces.written_bytes());
    say(&format!("backup {name} in {repository}: {}; {copied} copied{unread}", manifest.summary()));
}

/// The backup without its volumes.
async fn read_objects(connection: &Connection, namespace: Option<&str>) -> anyhow::Result<Manifest> {
    let cluster = cluster_uid(connection).await?;
    let mut objects = Vec::new();
    let mut unlisted = Vec::new();
    if let Some(name) = namespace {
        match connection.get(&format!("/api/v1/namespaces/{name}"), JSON).await {
            Err(RequestError::Refused(status)) if status.code == 403 => unlisted.push("Namespace".into()),
            object => objects.push(Saved { collection: "/api/v1/namespaces".into(), object: object? }),
        }
    }
    let catalogue = Catalogue::read(connection).await?;
    let resources = catalogue.all().filter(|resource| resource.namespaced || namespace.is_none());
    for resource in resources.filter(|resource| objects::is_lasting(&resource.kind)) {
        let mut list = match connection.get(&resource.collection_path(namespace), JSON).await {
            // Reviews and the like can only be created.
            Err(RequestError::Refused(status)) if matches!(status.code, 404 | 405) => continue,
            Err(RequestError::Refused(status)) if status.code == 403 && namespace.is_some() => {
                unlisted.push(resource.kind.clone());
                continue;
            }
            list => list.with_context(|| format!("cannot list {}", resource.full_plural()))?,
        };
        for mut object in take_items(&mut list) {
            object["apiVersion"] = resource.api_version().into();
            object["kind"] = resource.kind.clone().into();
            let collection = resource.collection_path(object["metadata"]["namespace"].as_str());
            objects.push(Saved { collection, object });
        }
    }
    let unclaimed = objects.iter().filter(|saved| saved.is_unclaimed_volume() && !saved.is_excluded());
    let unclaimed = unclaimed.map(|volume| volume.name().into()).collect();
    objects.retain(Saved::is_users);
    unlisted.sort();
    let series = Series { cluster, namespace: namespace.map(Into::into), unlisted };
    Ok(Manifest { format: FORMAT, series, objects, volumes: Vec::new(), unclaimed, secrets: Vec::new() })
}

struct Backup<'a> {
    pieces: Pieces<'a>,
    tally: Tally,
}

impl Backup<'_> {
    async fn save_volumes(
        &mut self,
        connection: &Connection,
        objects: &[Saved],
    ) -> anyhow::Result<Vec<Volume>> {
        let mut volumes = Vec::new();
        for claim in objects.iter().filter(|saved| saved.is_claim_with_files() && !saved.is_excluded()) {
            let root = Remote::parse(connection, claim.namespace(), claim.name().as_ref())?;
            match self.save_volume(&root, claim.namespace()).await {
                // The manifest shows this as a gap.
                Err(error) if claims::is_not_shared(&error) => {}
                volume => volumes.push(volume?),
            }
        }
        Ok(volumes)
    }

    /// Reads from a snapshot, so that pods can go on writing.
    async fn save_volume(&mut self, root: &Remote<'_>, namespace: &str) -> anyhow::Result<Volume> {
        let files = root.list_in_detail().await?;
        // The name depends on the repository alone, so that the next run removes what a killed one left.
        let name =
            format!("backup-{}", &blake3::hash(self.pieces.repository.to_string().as_bytes()).to_hex()[..8]);
        let snapshot = root.at(Some(&name));
        if root.snapshots().await?.iter().any(|kept| kept.name == name) {
            self.remove_snapshot(&snapshot).await;
        }
        self.pieces.check(&root.volume, all_pieces(&files)).await?;
        if all_pieces(&files).all(|(hash, _)| self.pieces.fault(hash).is_none()) {
            return self.save_files(root, namespace, files).await;
        }
        if let Err(error) = snapshot.change(Method::PUT, snapshot.query()).await {
            eprintln!(
                "Warning: files of {} that change during the backup will be missing: {error:#}",
                root.volume
            );
            return self.save_files(root, namespace, files).await;
        }
        let saved =
            async { self.save_files(&snapshot, namespace, snapshot.list_in_detail().await?).await }.await;
        self.remove_snapshot(&snapshot).await;
        saved
    }

    async fn remove_snapshot(&mut self, snapshot: &Remote<'_>) {
        let removed = snapshot.change(Method::DELETE, snapshot.query()).await;
        self.tally.note(removed.with_context(|| format!("cannot remove the snapshot {snapshot}")));
    }

    /// A file that cannot be read is reported and left out.
    async fn save_files(
        &mut self,
        root: &Remote<'_>,
        namespace: &str,
        mut files: Vec<File>,
    ) -> anyhow::Result<Volume> {
        self.pieces.check(&root.volume, all_pieces(&files)).await?;
        let failures = copy_pieces(&mut self.pieces, root, &files).await?;
        let mut volume = Volume {
            namespace: namespace.into(),
            name: root.volume.clone(),
            listing: String::new(),
            bytes: 0,
            missing: Vec::new(),
        };
        files.retain(|(entry, _)| {
            let Some(why) = pieces_of(entry).find_map(|(hash, _)| failures.get(hash)) else { return true };
            self.tally.note::<()>(Err(anyhow!("cannot back up {}: {why}", volume.describe(&entry.path))));
            volume.missing.push(entry.path.clone());
            false
        });
        volume.bytes = files.iter().map(|(entry, _)| entry.size).sum();
        volume.listing = self.pieces.store_listing(&encode_listing(files)?).await?;
        Ok(volume)
    }
}
