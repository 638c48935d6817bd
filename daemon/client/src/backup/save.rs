//! Making a backup.

use super::manifest::{FORMAT, Manifest, Volume};
use super::objects::{self, Saved};
use super::repository::Repository;
use crate::connection::{Connection, JSON, RequestError};
use crate::discovery::Catalogue;
use crate::failure::Tally;
use crate::output::take_items;
use crate::say;
use crate::volume::{PARALLEL, Progress, Remote, claims, path_of, receive, time_name};
use anyhow::{Context, anyhow, bail, ensure};
use axum::http::Method;
use futures::{StreamExt, stream};
use gaggle_base::listing::{Details, Entry, Kind, Listed};
use indicatif::HumanBytes;
use std::collections::{HashMap, HashSet};
use std::time::Duration;

pub async fn run(
    connection: &Connection,
    repository: &Repository,
    namespace: Option<&str>,
) -> anyhow::Result<()> {
    let objects = read_objects(connection, namespace).await?;
    repository.prepare()?;
    let mut backup =
        Backup { repository, present: repository.pieces().await?, added_bytes: 0, tally: Tally::default() };
    let mut volumes = Vec::new();
    for claim in objects.iter().filter(|saved| saved.is_bound_claim()) {
        let root = Remote::parse(connection, claim.namespace(), claim.name().as_ref())?;
        match backup.save_volume(&root, claim.namespace()).await {
            Err(error) if claims::is_not_shared(&error) => eprintln!(
                "Warning: the files of {}/{} are not in the backup: it is not a shared volume",
                claim.namespace(),
                claim.name()
            ),
            volume => volumes.push(volume?),
        }
    }
    let manifest = Manifest { format: FORMAT, objects, volumes };
    let earlier = repository.backups().await?;
    while earlier.contains(&time_name()) {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let name = time_name();
    repository.write_backup(&name, serde_json::to_vec(&manifest)?).await?;
    say(&format!(
        "backup {name} in {repository}: {}; {} copied",
        manifest.summary(),
        HumanBytes(backup.added_bytes)
    ));
    backup.tally.finish()
}

async fn read_objects(connection: &Connection, namespace: Option<&str>) -> anyhow::Result<Vec<Saved>> {
    let mut objects = Vec::new();
    if let Some(name) = namespace {
        let object = connection.get(&format!("/api/v1/namespaces/{name}"), JSON).await;
        match object {
            Err(RequestError::Refused(status)) if status.code == 403 => {}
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
                eprintln!("Warning: {} are not in the backup: you may not list them", resource.full_plural());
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
    for volume in objects.iter().filter(|saved| saved.is_unclaimed_volume()) {
        eprintln!(
            "Warning: the files of the volume {} are not in the backup: it has no claim",
            volume.name()
        );
    }
    objects.retain(Saved::is_users);
    Ok(objects)
}

/// A part that the repository lacks, and a file that has it.
struct Wanted<'a> {
    hash: &'a str,
    file: &'a (Entry, Details),
    offset: u64,
    size: u64,
}

struct Backup<'a> {
    repository: &'a Repository,
    /// The hashes of the repository's pieces.
    present: HashSet<String>,
    added_bytes: u64,
    tally: Tally,
}

/// The hashes of a file's content.
pub fn hashes(entry: &Entry) -> impl Iterator<Item = &str> {
    entry.parts.iter().filter(|_| entry.kind == Kind::File).filter_map(|(_, hash)| hash.as_deref())
}

impl Backup<'_> {
    /// Reads from a snapshot, so that pods can go on writing.
    async fn save_volume(&mut self, root: &Remote<'_>, namespace: &str) -> anyhow::Result<Volume> {
        let files = root.list_in_detail().await?;
        // The name depends on the repository alone, so that the next run removes what a killed one left.
        let name = format!("backup-{}", &blake3::hash(self.repository.to_string().as_bytes()).to_hex()[..8]);
        let snapshot = root.at(Some(&name));
        if root.snapshots().await?.iter().any(|kept| kept.name == name) {
            self.remove_snapshot(&snapshot).await;
        }
        if self.wanted(&files).is_empty() {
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

    fn wanted<'a>(&self, files: &'a [(Entry, Details)]) -> Vec<Wanted<'a>> {
        let mut seen = HashSet::new();
        let mut wanted = Vec::new();
        // A part that several files share is read from one that is readable.
        let mut files: Vec<_> = files.iter().filter(|(entry, _)| entry.kind == Kind::File).collect();
        files.sort_by_key(|(_, details)| is_unreadable(details));
        for file in files {
            let mut offset = 0;
            for (size, hash) in &file.0.parts {
                if let Some(hash) =
                    hash.as_deref().filter(|hash| !self.present.contains(*hash) && seen.insert(*hash))
                {
                    wanted.push(Wanted { hash, file, offset, size: *size });
                }
                offset += size;
            }
        }
        wanted
    }

    /// A file that cannot be read is reported and left out. A failure of the repository ends the backup.
    async fn save_files(
        &mut self,
        root: &Remote<'_>,
        namespace: &str,
        files: Vec<(Entry, Details)>,
    ) -> anyhow::Result<Volume> {
        let wanted = self.wanted(&files);
        let progress = Progress::new(wanted.iter().map(|part| part.size).sum());
        progress.bar.set_message(root.volume.clone());
        let repository = self.repository;
        let copy = async |part: &Wanted| match fetch(root, part).await {
            Ok(bytes) => repository.write_piece(part.hash, bytes).await.map(|()| None),
            Err(error) if matches!(error.downcast_ref(), Some(RequestError::Unreachable { .. })) => {
                Err(error)
            }
            Err(error) => Ok(Some(format!("{error:#}"))),
        };
        let mut copies =
            stream::iter(&wanted).map(async |part| (part, copy(part).await)).buffer_unordered(PARALLEL);
        let mut failures: HashMap<String, String> = HashMap::new();
        while let Some((part, failure)) = copies.next().await {
            progress.bar.inc(part.size);
            match failure? {
                Some(why) => drop(failures.insert(part.hash.into(), why)),
                None => {
                    self.present.insert(part.hash.into());
                    self.added_bytes += part.size;
                }
            }
        }
        drop(copies);
        progress.bar.finish_and_clear();

        let mut volume = Volume {
            namespace: namespace.into(),
            name: root.volume.clone(),
            listing: String::new(),
            bytes: 0,
            missing: Vec::new(),
        };
        let mut listing = Vec::new();
        for (entry, mut details) in files {
            if let Some(why) = hashes(&entry).find_map(|hash| failures.get(hash)) {
                self.tally.note::<()>(Err(anyhow!("cannot back up {}: {why}", volume.describe(&entry.path))));
                volume.missing.push(entry.path.clone());
                continue;
            }
            details.shortage = None;
            volume.bytes += entry.size;
            listing.push(Listed { entry, details: Some(details) });
        }
        number_links(&mut listing);
        let listing = serde_json::to_vec(&listing)?;
        volume.listing = blake3::hash(&listing).to_string();
        if self.present.insert(volume.listing.clone()) {
            repository.write_piece(&volume.listing, listing).await?;
        }
        Ok(volume)
    }
}

/// Inode numbers differ between snapshots. Without them, an unchanged volume has an unchanged list.
fn number_links(listing: &mut [Listed]) {
    let mut numbers = HashMap::new();
    for linked in listing.iter_mut().filter_map(|listed| listed.details.as_mut()?.linked.as_mut()) {
        let next = numbers.len() as u64;
        *linked = *numbers.entry(*linked).or_insert(next);
    }
}

pub fn is_unreadable(details: &Details) -> bool {
    details.shortage.as_ref().is_some_and(|shortage| shortage.copies == 0)
}

async fn fetch(root: &Remote<'_>, part: &Wanted<'_>) -> anyhow::Result<Vec<u8>> {
    let (entry, details) = part.file;
    if is_unreadable(details) {
        bail!("no running node has a copy; `gaggle volume check` names the nodes to switch on");
    }
    let file = root.join(path_of(&entry.path));
    let mut bytes = Vec::new();
    receive(&file, file.download_part(part.offset, part.size), &mut bytes).await?;
    ensure!(blake3::hash(&bytes).to_hex().as_str() == part.hash, "it changed during the backup");
    Ok(bytes)
}
