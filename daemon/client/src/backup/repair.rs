//! Reading all backups, and writing again what is damaged or missing.
//!
//! An index or listing comes from its other copy. A piece comes from any file that has it, in a volume or a snapshot.

use super::fetch::copy_pieces;
use super::finished_backups;
use super::index::{Index, Stored, Unreadable};
use super::lock::Lock;
use super::manifest::{File, Volume, all_pieces, encode_listing, pieces_of};
use super::pieces::{Pieces, Reading};
use super::repository::Repository;
use crate::output::take_items;
use crate::say;
use crate::volume::{Remote, claims};
use anyhow::{anyhow, ensure};
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_client_base::failure;
use indicatif::HumanBytes;
use std::collections::{BTreeMap, BTreeSet, HashMap};

pub(super) async fn run(
    connection: &Connection,
    repository: &Repository,
    namespace: Option<&str>,
) -> anyhow::Result<()> {
    // Both fail before the long part.
    finished_backups(repository).await?;
    let claims = bound_claims(connection, namespace).await?;
    repository.prepare()?;
    Lock::hold(repository, "repair", async |lock| {
        lock.await_pruning().await?;
        lock.remove_temporary_files().await?;
        let pieces = Pieces::open(repository, Reading::All).await?;
        let sources = sources(connection, &claims).await?;
        let mut repair = Repair {
            pieces,
            sources,
            namespace,
            copies: 0,
            failures: HashMap::new(),
            losses: BTreeMap::new(),
        };
        repair.run().await
    })
    .await
}

/// Their namespaces and names.
async fn bound_claims(connection: &Connection, namespace: Option<&str>) -> anyhow::Result<Vec<[String; 2]>> {
    let path = namespace.map_or_else(|| "/api/v1/persistentvolumeclaims".into(), claims::collection);
    let mut list = connection.get(&path, JSON).await?;
    let bound = take_items(&mut list).into_iter().filter(|claim| claim["status"]["phase"] == "Bound");
    let names = bound.map(|claim| {
        ["namespace", "name"].map(|field| claim["metadata"][field].as_str().unwrap_or_default().into())
    });
    Ok(names.collect())
}

/// The shared volumes, and then their snapshots.
async fn sources<'a>(
    connection: &'a Connection,
    claims: &'a [[String; 2]],
) -> anyhow::Result<Vec<Remote<'a>>> {
    let mut sources = Vec::new();
    for [namespace, name] in claims {
        let root = Remote::parse(connection, namespace, name.as_ref())?;
        match root.snapshots().await {
            Err(error) if claims::is_not_shared(&error) => {}
            Err(error) => eprintln!("Warning: cannot repair from {namespace}/{name}: {error:#}"),
            Ok(snapshots) => {
                sources.extend(snapshots.iter().map(|kept| root.at(Some(&kept.name))));
                sources.push(root);
            }
        }
    }
    sources.sort_by_key(|source| source.snapshot.is_some());
    Ok(sources)
}

/// A source that has gone, or fails, must not keep the others from being used.
async fn files_of(source: &Remote<'_>) -> Option<Vec<File>> {
    let files = source.list_in_detail().await;
    files.inspect_err(|error| eprintln!("Warning: cannot repair from {source}: {error:#}")).ok()
}

struct Repair<'a> {
    pieces: Pieces<'a>,
    sources: Vec<Remote<'a>>,
    /// Only the volumes in it are repaired.
    namespace: Option<&'a str>,
    /// How many indexes and listings were written again.
    copies: usize,
    /// Why pieces that the cluster has could not be read, by their hashes.
    failures: HashMap<String, String>,
    /// What cannot be repaired, and the backups that it concerns.
    losses: BTreeMap<String, BTreeSet<String>>,
}

impl Repair<'_> {
    async fn run(&mut self) -> anyhow::Result<()> {
        let repository = self.pieces.repository;
        let names = repository.backups().await?;
        for name in &names {
            self.check_backup(name).await?;
        }
        for source in &self.sources {
            if self.pieces.has_faults()
                && let Some(files) = files_of(source).await
            {
                self.failures.extend(copy_pieces(&mut self.pieces, source, &files).await?);
            }
        }
        self.pieces.finish().await?;
        repository.sync()?;
        if self.pieces.has_faults() {
            for name in &names {
                self.find_lost_files(name).await?;
            }
        }
        say(&format!(
            "backups: {}; {} intact, {} copied again; indexes and listings written again: {}",
            names.len(),
            HumanBytes(self.pieces.read_bytes()),
            HumanBytes(self.pieces.written_bytes()),
            self.copies
        ));
        for (loss, backups) in &self.losses {
            let backups: Vec<_> = backups.iter().map(String::as_str).collect();
            failure::print(&anyhow!("cannot repair {loss} (in {})", backups.join(", ")));
        }
        ensure!(
            self.losses.is_empty(),
            "not everything could be repaired; all else can be restored, and `--prune --backup NAME` removes a backup"
        );
        Ok(())
    }

    fn note_loss(&mut self, loss: String, backup: &str) {
        self.losses.entry(loss).or_default().insert(backup.into());
    }

    fn volumes<'i>(&self, index: &'i Index) -> Vec<&'i Volume> {
        let volumes = index.manifest.volumes.iter();
        volumes
            .filter(|volume| self.namespace.is_none_or(|namespace| namespace == volume.namespace))
            .collect()
    }

    async fn mend<T>(&mut self, stored: &Stored<T>) -> anyhow::Result<()> {
        if let Some(file) = &stored.fault {
            self.pieces.repository.put(&file.key, stored.bytes.clone()).await?;
            self.copies += 1;
        }
        Ok(())
    }

    async fn check_backup(&mut self, name: &str) -> anyhow::Result<()> {
        let repository = self.pieces.repository;
        let stored = match Index::read(repository, name).await? {
            Ok(stored) => stored,
            Err(why) => {
                let copy =
                    if matches!(why, Unreadable::Format(_)) { "" } else { ", and it has no intact copy" };
                self.note_loss(format!("the index: {why}{copy}"), name);
                return Ok(());
            }
        };
        self.mend(&stored).await?;
        let index = &stored.content;
        for volume in self.volumes(index) {
            let mut listing = index.listing(repository, volume).await?;
            if listing.is_err() && self.list_again(volume).await? {
                listing = index.listing(repository, volume).await?;
            }
            match listing {
                Ok(listing) => {
                    self.mend(&listing).await?;
                    self.pieces.check(&volume.full_name(), all_pieces(&listing.content)).await?;
                }
                Err(why) => self.note_loss(
                    format!(
                        "the list of the files of {}: {why}, and the volume has changed",
                        volume.full_name()
                    ),
                    name,
                ),
            }
        }
        Ok(())
    }

    /// Writes a lost listing again, if the volume or a snapshot of it is still as it was.
    async fn list_again(&mut self, volume: &Volume) -> anyhow::Result<bool> {
        for source in self.sources.iter().filter(|source| source.volume == volume.name) {
            let Some(files) = files_of(source).await else { continue };
            let bytes = encode_listing(files)?;
            if blake3::hash(&bytes).to_hex().as_str() == volume.listing {
                self.pieces.store_listing(&bytes).await?;
                self.copies += 1;
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn find_lost_files(&mut self, name: &str) -> anyhow::Result<()> {
        let repository = self.pieces.repository;
        let Ok(Stored { content: index, .. }) = Index::read(repository, name).await? else { return Ok(()) };
        for volume in self.volumes(&index) {
            let Ok(listing) = index.listing(repository, volume).await? else { continue };
            for (entry, _) in &listing.content {
                let lost = pieces_of(entry).find_map(|(hash, _)| Some((hash, self.pieces.fault(hash)?)));
                let Some((hash, fault)) = lost else { continue };
                let why =
                    self.failures.get(hash).map_or("the cluster no longer has that content", String::as_str);
                self.note_loss(format!("{}: {fault}, and {why}", volume.describe(&entry.path)), name);
            }
        }
        Ok(())
    }
}
