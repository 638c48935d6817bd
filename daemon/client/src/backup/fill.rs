//! Filling a cluster from a backup. It replaces nothing that a client has written there.

use super::extract::content;
use super::fault::{Outage, ensure_unmixed, is_damage, remedy};
use super::fetch::is_unreadable;
use super::index::Index;
use super::manifest::{File, Manifest, Volume};
use super::mounts::held_back;
use super::objects::{Saved, Stage, is_managed};
use super::repository::Repository;
use crate::say;
use crate::target::Query;
use crate::volume::{PARALLEL, Progress, Remote, claims, path_of};
use anyhow::{Context, anyhow, bail};
use axum::body::Body;
use axum::http::Method;
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_base::listing::{Details, Entry, Kind};
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_client_base::failure::{self, Tally};
use gaggle_sched::storage::PIECE_BYTES;
use std::collections::{HashMap, HashSet};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// How long a new definition or namespace may take to be served.
const SERVED_WITHIN: Duration = Duration::from_secs(10);
/// A file keeps its division into parts if they fit a URL. `gaggle map` knows its results by them.
const MAX_LISTED_PARTS: usize = 3000;

#[derive(Default)]
struct Counts {
    created: usize,
    present: usize,
    finished: usize,
}

/// Whether volumes were left incomplete, and why.
#[derive(Default)]
struct Failures {
    count: usize,
    has_damage: bool,
}

impl Failures {
    /// Prints an error that concerns one file or volume, and returns one that ends the restore.
    fn note(&mut self, outcome: anyhow::Result<()>) -> anyhow::Result<()> {
        match outcome {
            Err(error) if !error.is::<Outage>() => {
                self.count += 1;
                self.has_damage |= is_damage(&error);
                failure::print(&error);
                Ok(())
            }
            outcome => outcome,
        }
    }
}

/// With `all_workloads`, it also creates those that mount an incomplete volume.
pub(super) async fn run(
    connection: &Connection,
    repository: &Repository,
    index: &Index,
    all_workloads: bool,
) -> anyhow::Result<()> {
    let manifest = &index.manifest;
    let mut tally = Tally::default();
    let mut counts = Counts::default();
    let mut objects: Vec<&Saved> = manifest.objects.iter().collect();
    objects.sort_by_key(|saved| saved.stage());
    let (early, late) = objects.split_at(objects.partition_point(|saved| saved.stage() <= Stage::Claims));
    // Fails once, not for every object, if the cluster cannot be reached.
    connection.get("/api", JSON).await?;
    for saved in early {
        tally.note(create(connection, saved, manifest, &mut counts).await);
    }
    let mut failures = Failures::default();
    let mut incomplete = Vec::new();
    for volume in &manifest.volumes {
        volume.report_missing(|_| true, &mut tally);
        let before = failures.count;
        let filled = fill_volume(connection, repository, index, volume, &mut failures).await;
        failures.note(filled.with_context(|| format!("cannot fill the volume {}", volume.full_name())))?;
        incomplete.extend((failures.count > before).then_some(volume));
    }
    let unfilled = manifest.claims_without_files().map(|claim| (claim.namespace(), claim.name()));
    let unfilled: Vec<_> = unfilled.chain(incomplete.iter().map(|it| (&*it.namespace, &*it.name))).collect();
    let held = if all_workloads { Vec::new() } else { held_back(&manifest.objects, &unfilled) };
    for saved in late.iter().filter(|saved| !held.iter().any(|other| std::ptr::eq(*other, **saved))) {
        tally.note(create(connection, saved, manifest, &mut counts).await);
    }
    let Counts { created, present, finished } = counts;
    say(&format!("objects: {created} created, {present} already there, {finished} finished and left out"));
    if !held.is_empty() {
        let names: Vec<_> = held.iter().map(|saved| saved.describe()).collect();
        tally.note::<()>(Err(anyhow!(
            "held back, because they need an incomplete volume: {}; --all-workloads creates them",
            names.join(", ")
        )));
    }
    if !incomplete.is_empty() {
        let names: Vec<_> = incomplete.iter().map(|volume| volume.full_name()).collect();
        let advice = match failures.has_damage {
            true => remedy(repository),
            false => "correct the errors above, and repeat the command".into(),
        };
        bail!("volumes that are not as in the backup: {}; {advice}", names.join(", "));
    }
    tally.finish()
}

enum Outcome {
    Created,
    Present,
    /// A client has written another version, which stays.
    Different,
}

async fn create(
    connection: &Connection,
    saved: &Saved,
    manifest: &Manifest,
    counts: &mut Counts,
) -> anyhow::Result<()> {
    if saved.is_finished() {
        counts.finished += 1;
        return Ok(());
    }
    let object = saved.for_new_cluster(&manifest.objects);
    let path = format!("{}/{}", saved.collection, saved.name());
    let began = Instant::now();
    let written = async {
        loop {
            let written = match connection.get(&path, JSON).await {
                Ok(_) if saved.stage() == Stage::Claims => return Ok(Outcome::Present),
                Ok(present) if is_managed(&present) => {
                    let is_same = saved.is_contained_in(&present, &manifest.objects);
                    return Ok(if is_same { Outcome::Present } else { Outcome::Different });
                }
                // The cluster's own object, which a user may have edited.
                Ok(_) => connection.patch(&path, &object).await.map(|_| Outcome::Present),
                Err(_) => connection.post(&saved.collection, &object).await.map(|_| Outcome::Created),
            };
            match written {
                Err(error)
                    if (error.is_not_found() || error.reason() == "AlreadyExists")
                        && began.elapsed() < SERVED_WITHIN =>
                {
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
                written => return written,
            }
        }
    };
    match written.await.with_context(|| format!("cannot create the {} {}", saved.kind(), saved.name()))? {
        Outcome::Created => counts.created += 1,
        Outcome::Present => counts.present += 1,
        Outcome::Different => bail!(
            "kept the {}, which differs from the backup; for the backup's version, delete it and repeat the command",
            saved.describe()
        ),
    }
    Ok(())
}

/// Hashes decide, unless the files are divided differently.
fn has_same_content(one: &Entry, other: &Entry) -> bool {
    let sizes = |entry: &Entry| entry.parts.iter().map(|(size, _)| *size).collect::<Vec<_>>();
    let is_same = match sizes(one) == sizes(other) {
        true => one.parts == other.parts,
        false => (one.size, one.mtime_ns) == (other.size, other.mtime_ns),
    };
    is_same && (one.kind, &one.target) == (other.kind, &other.target)
}

fn with_attributes(query: Query, entry: &Entry, details: &Details) -> Query {
    let numbers = [
        ("mode", entry.mode.into()),
        ("uid", details.uid.into()),
        ("gid", details.gid.into()),
        ("mtime_ns", entry.mtime_ns),
    ];
    numbers.into_iter().fold(query, |query, (name, number)| query.with(name, number.to_string()))
}

async fn fill_volume(
    connection: &Connection,
    repository: &Repository,
    index: &Index,
    volume: &Volume,
    failures: &mut Failures,
) -> anyhow::Result<()> {
    claims::await_binding(connection, &volume.namespace, &volume.name).await?;
    let root = Remote::parse(connection, &volume.namespace, volume.name.as_ref())?;
    let present: HashMap<String, File> =
        root.list_in_detail().await?.into_iter().map(|file| (file.0.path.clone(), file)).collect();
    let files = index.files(repository, volume).await?;
    let listed: HashSet<&String> = files.iter().map(|(entry, _)| &entry.path).collect();
    let strangers: Vec<_> =
        present.keys().filter(|path| !listed.contains(path)).map(|path| path_of(path)).collect();
    failures
        .note(ensure_unmixed(&strangers).with_context(|| format!("the volume {}", volume.full_name())))?;
    let progress = Progress::new(volume.bytes);
    let mut first_names = HashMap::new();
    let mut directories = Vec::new();
    let mut originals = Vec::new();
    let mut links = Vec::new();
    for file @ (entry, details) in &files {
        let first =
            details.linked.map_or(&entry.path, |number| *first_names.entry(number).or_insert(&entry.path));
        // The same content is sent again if no running node has it.
        let there = present
            .get(&entry.path)
            .filter(|(there, details)| !(is_unreadable(details) && there.parts == entry.parts));
        match (entry.kind, there) {
            (Kind::Directory, _) => directories.push(file),
            (Kind::Fifo | Kind::Socket, _) => progress.unsupported(&volume.describe(&entry.path)),
            (_, Some((there, _))) => {
                progress.skipped(entry.size);
                if !has_same_content(there, entry) {
                    let error = anyhow!(
                        "kept {}, which differs from the backup; remove it, or take the backup's version out with --to",
                        volume.describe(&entry.path)
                    );
                    progress.bar.suspend(|| failures.note(Err(error)))?;
                }
            }
            _ if *first != entry.path => links.push((entry, first)),
            _ => originals.push(file),
        }
    }
    let at = |entry: &Entry| root.join(path_of(&entry.path));
    for (entry, _) in directories.iter().filter(|(entry, _)| !present.contains_key(&entry.path)) {
        at(entry).change(Method::PUT, at(entry).query().with("directory", "true")).await?;
    }
    let send = async |(entry, details): &File| {
        let sent = upload(repository, &at(entry), entry, details).await;
        progress.bar.inc(entry.size);
        sent.map(|()| progress.copied(entry.size))
            .with_context(|| format!("cannot restore {}", volume.describe(&entry.path)))
    };
    let mut lost = HashSet::new();
    let uploads = stream::iter(originals).map(async |file| (&file.0.path, send(file).await));
    let mut uploads = uploads.buffer_unordered(PARALLEL);
    while let Some((path, sent)) = uploads.next().await {
        lost.extend(sent.is_err().then_some(path));
        progress.bar.suspend(|| failures.note(sent))?;
    }
    for (entry, first) in links {
        if lost.contains(first) {
            let name = volume.describe(&entry.path);
            failures.note(Err(anyhow!(
                "cannot restore {name}: it is a hard link to {}",
                volume.describe(first)
            )))?;
            continue;
        }
        at(entry).change(Method::PUT, at(entry).query().with("link", first)).await?;
        progress.copied(0);
    }
    // Last, since creating a file changes its directory's time and may inherit its group.
    for (entry, details) in directories {
        at(entry)
            .change(
                Method::PUT,
                with_attributes(at(entry).query().with("attributes", "true"), entry, details),
            )
            .await?;
    }
    say(&format!("volume {}: {}", volume.full_name(), progress.summary()));
    Ok(())
}

async fn upload(
    repository: &Repository,
    target: &Remote<'_>,
    entry: &Entry,
    details: &Details,
) -> anyhow::Result<()> {
    let mut query = with_attributes(target.query(), entry, details);
    if let Some(link) = &entry.target {
        return target.change(Method::PUT, query.with("target", link)).await;
    }
    let mut parts = entry.parts.clone();
    let is_as_uploaded = parts.iter().all(|(_, hash)| hash.is_some())
        && parts.iter().rev().skip(1).all(|(size, _)| *size == u64::from(PIECE_BYTES));
    if !is_as_uploaded && parts.len() <= MAX_LISTED_PARTS {
        let sizes = parts.iter().filter(|(size, _)| *size > 0);
        let sizes: Vec<_> =
            sizes.map(|(size, hash)| format!("{}{size}", if hash.is_some() { "" } else { "z" })).collect();
        query = query.with_some("parts", (!sizes.is_empty()).then(|| sizes.join(",")));
        parts.retain(|(_, hash)| hash.is_some());
    }
    let length = parts.iter().map(|(size, _)| size).sum();
    // The request's own error would bury the cause under those of the connection.
    let (sender, causes) = mpsc::channel();
    let body = content(repository.clone(), parts).map_err(move |cause| {
        _ = sender.send(cause);
        anyhow!("the backup cannot be read")
    });
    let sent = target.upload(query, length, Body::from_stream(body)).await;
    sent.map_err(|error| causes.try_recv().unwrap_or(error))
}
