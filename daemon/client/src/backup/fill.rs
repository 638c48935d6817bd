//! Filling a cluster from a backup. It replaces nothing that a client has written there.

use super::extract::content;
use super::manifest::{Manifest, Volume};
use super::objects::{Saved, Stage, is_managed};
use super::repository::Repository;
use super::save::is_unreadable;
use crate::connection::{Connection, JSON};
use crate::failure::Tally;
use crate::say;
use crate::target::Query;
use crate::volume::{PARALLEL, Progress, Remote, claims, path_of};
use anyhow::{Context, bail, ensure};
use axum::body::Body;
use axum::http::Method;
use futures::{StreamExt, stream};
use gaggle_base::listing::{Details, Entry, Kind};
use gaggle_sched::storage::PIECE_BYTES;
use std::collections::HashMap;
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

pub async fn run(
    connection: &Connection,
    repository: &Repository,
    manifest: &Manifest,
) -> anyhow::Result<()> {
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
    let mut are_filled = true;
    for volume in &manifest.volumes {
        volume.report_missing(|_| true, &mut tally);
        let filled = fill_volume(connection, repository, volume, &mut tally).await;
        let filled =
            filled.with_context(|| format!("cannot fill the volume {}/{}", volume.namespace, volume.name));
        are_filled &= tally.note(filled).is_some();
    }
    ensure!(
        are_filled,
        "no workload was created; repeat the command, or choose an older backup with --backup"
    );
    for saved in late {
        tally.note(create(connection, saved, manifest, &mut counts).await);
    }
    let Counts { created, present, finished } = counts;
    say(&format!("objects: {created} created, {present} already there, {finished} finished and left out"));
    tally.finish()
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
                Ok(present) if is_managed(&present) || saved.stage() == Stage::Claims => return Ok(false),
                // The cluster's own object, which a user may have edited.
                Ok(_) => connection
                    .write(Method::PATCH, &path, "application/merge-patch+json", &object)
                    .await
                    .map(|_| false),
                Err(_) => {
                    connection.write(Method::POST, &saved.collection, JSON, &object).await.map(|_| true)
                }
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
        true => counts.created += 1,
        false => counts.present += 1,
    }
    Ok(())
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
    volume: &Volume,
    tally: &mut Tally,
) -> anyhow::Result<()> {
    claims::await_binding(connection, &volume.namespace, &volume.name).await?;
    let root = Remote::parse(connection, &volume.namespace, volume.name.as_ref())?;
    let present: HashMap<String, (Entry, Details)> =
        root.list_in_detail().await?.into_iter().map(|file| (file.0.path.clone(), file)).collect();
    let files = volume.files(repository).await?;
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
                if (there.size, there.mtime_ns) != (entry.size, entry.mtime_ns) {
                    let name = volume.describe(&entry.path);
                    progress.bar.suspend(|| eprintln!("Warning: kept {name}, which differs from the backup"));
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
    let send = async |(entry, details): &(Entry, Details)| {
        let sent = upload(repository, &at(entry), entry, details).await;
        progress.bar.inc(entry.size);
        sent.map(|()| progress.copied(entry.size))
            .with_context(|| format!("cannot restore {}", volume.describe(&entry.path)))
    };
    let mut failures = 0;
    let mut uploads = stream::iter(originals).map(&send).buffer_unordered(PARALLEL);
    while let Some(sent) = uploads.next().await {
        failures += usize::from(tally.note(sent).is_none());
    }
    if failures > 0 {
        bail!("files that could not be restored: {failures}");
    }
    for (entry, first) in links {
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
    say(&format!("volume {}/{}: {}", volume.namespace, volume.name, progress.summary()));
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
    target.upload(query, length, Body::from_stream(content(repository.clone(), parts))).await
}
