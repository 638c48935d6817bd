//! `gaggle backup` and `gaggle restore`: users' objects and shared volumes, outside the cluster.

mod checksum;
mod extract;
mod fault;
mod fetch;
mod fill;
mod index;
mod lock;
mod manifest;
mod mounts;
mod objects;
mod pieces;
mod prune;
mod repair;
mod repository;
mod save;
#[cfg(test)]
mod tests;
mod verify;
mod warnings;

use crate::connection::Connection;
use crate::{Place, say};
use anyhow::{anyhow, ensure};
use index::{Index, Stored, Unreadable};
use prune::Selection;
use repository::Repository;
use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::path::PathBuf;

/// Copy users' objects and shared volumes into a directory or bucket
///
/// Each run adds a backup, and copies only the content that earlier ones lack. A backup includes Secrets, unencrypted.
/// For a bucket, set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and AWS_ENDPOINT_URL unless it is Amazon's.
#[derive(clap::Args, Debug)]
#[command(after_help = BACKUP_EXAMPLES)]
pub struct BackupArgs {
    #[arg(value_name = "DIR|s3://BUCKET/PATH", value_hint = clap::ValueHint::AnyPath)]
    location: OsString,
    /// Only this namespace [default: the whole cluster]
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// Add no backup: read all of them, and write what is damaged or missing again from the cluster
    #[arg(long, conflicts_with_all = ["prune", "selection", "dry_run"])]
    repair: bool,
    /// Add no backup: remove old ones, and the content that only they need. No cluster is needed
    #[arg(long, requires = "selection")]
    prune: bool,
    /// With --prune: keep the newest N complete backups of the whole cluster, and N of each single namespace
    #[arg(long, value_name = "N", requires = "prune", group = "selection")]
    keep: Option<NonZeroUsize>,
    /// With --prune: remove this backup, even if it is damaged; can be repeated
    #[arg(long, value_name = "NAME", requires = "prune", group = "selection", conflicts_with = "namespace")]
    backup: Vec<String>,
    /// With --prune: only show what would be removed
    #[arg(long, requires = "prune")]
    dry_run: bool,
}

const BACKUP_EXAMPLES: &str = "\
Examples:
  gaggle backup /media/usb/lab
  gaggle backup s3://backups/lab
  gaggle backup /media/usb/lab --repair
  gaggle backup /media/usb/lab --prune --keep 7 --dry-run";

/// Fill a cluster from a backup, or take files out of one
///
/// Objects and files that the cluster has already stay as they are, so repeat an interrupted restore. Finished pods, Jobs
/// and Workflows are not created again. With --to, --list or --verify, no cluster is needed.
#[derive(clap::Args, Debug)]
#[command(after_help = RESTORE_EXAMPLES)]
pub struct RestoreArgs {
    #[arg(value_name = "DIR|s3://BUCKET/PATH", value_hint = clap::ValueHint::AnyPath)]
    location: OsString,
    /// The backup to use [default: the newest]
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// Write the files into DIR/NAMESPACE/VOLUME and the objects into DIR/objects.json
    #[arg(long, value_name = "DIR", group = "offline")]
    to: Option<PathBuf>,
    /// With --to: only this volume, or this path in it
    #[arg(long, value_name = "[NAMESPACE/]VOLUME[:PATH]", requires = "to")]
    only: Option<OsString>,
    /// List the backups
    #[arg(long, group = "offline", conflicts_with = "backup")]
    list: bool,
    /// Read the whole backup and check its hashes
    #[arg(long, group = "offline")]
    verify: bool,
    /// Also create the workloads that mount a volume whose files could not all be restored
    #[arg(long, conflicts_with = "offline")]
    all_workloads: bool,
}

const RESTORE_EXAMPLES: &str = "\
Examples:
  gaggle restore /media/usb/lab
  gaggle restore /media/usb/lab --to files --only data:results";

pub async fn backup(place: &Place, args: BackupArgs) -> anyhow::Result<()> {
    let repository = Repository::parse(&args.location)?;
    let namespace = args.namespace.as_deref();
    if args.prune {
        let selection = match args.keep {
            Some(keep) => Selection::AllBut { keep: keep.get(), namespace },
            None => Selection::Named(&args.backup),
        };
        return prune::run(&repository, &selection, args.dry_run).await;
    }
    let connection = Connection::open(place).await?;
    match args.repair {
        true => repair::run(&connection, &repository, namespace).await,
        false => save::run(&connection, &repository, namespace).await,
    }
}

pub async fn restore(place: &Place, args: RestoreArgs) -> anyhow::Result<()> {
    let repository = Repository::parse(&args.location)?;
    let names = finished_backups(&repository).await?;
    if args.list {
        return list(&repository, &names).await;
    }
    let name = args.backup.as_ref().unwrap_or(&names[names.len() - 1]);
    ensure!(names.contains(name), "{repository} has no backup {name}; --list shows them");
    let stored = Index::read(&repository, name).await?.map_err(|why| {
        anyhow!("cannot use the backup {name} in {repository}: {why}; --list shows the others, for --backup")
    })?;
    let index = &stored.content;
    say(&format!("backup {name}: {}", index.manifest.summary()));
    if let (Some(namespace), None) = (&index.manifest.namespace, &args.backup) {
        warn_of_other_scope(&repository, &names, namespace).await?;
    }
    if args.verify {
        return verify::run(&repository, &stored).await;
    }
    stored.warn_of_fault(&repository);
    match &args.to {
        Some(dir) => extract::run(&repository, index, dir, args.only.as_deref()).await,
        None => fill::run(&Connection::open(place).await?, &repository, index, args.all_workloads).await,
    }
}

/// Their names, oldest first. There is at least one.
async fn finished_backups(repository: &Repository) -> anyhow::Result<Vec<String>> {
    let names = repository.backups().await?;
    ensure!(!names.is_empty(), "{repository} holds no finished backup");
    Ok(names)
}

/// One line for each backup, whatever its state.
async fn list(repository: &Repository, names: &[String]) -> anyhow::Result<()> {
    let mut unreadable = 0;
    for name in names {
        let stored = Index::read(repository, name).await?;
        unreadable += usize::from(stored.is_err());
        let line = match stored {
            Ok(Stored { content, fault: None, .. }) => content.manifest.summary(),
            Ok(Stored { content, fault: Some(fault), .. }) => {
                format!("{}, DAMAGED: {fault}, but its other copy is intact", content.manifest.summary())
            }
            Err(Unreadable::Unusable(file)) if !file.is_refused() => format!("DAMAGED: {file}"),
            Err(why) => format!("UNREADABLE: {why}"),
        };
        say(&format!("{name}  {line}"));
    }
    ensure!(unreadable == 0, "backups that cannot be read: {unreadable}; the others can be restored");
    Ok(())
}

/// The newest backup has only this namespace, and the user may be after one that has others.
async fn warn_of_other_scope(
    repository: &Repository,
    names: &[String],
    namespace: &str,
) -> anyhow::Result<()> {
    for name in names.iter().rev().skip(1) {
        let Ok(stored) = Index::read(repository, name).await? else { continue };
        let scope = match stored.content.manifest.namespace {
            Some(other) if other == namespace => continue,
            Some(other) => format!("the namespace {other}"),
            None => "the whole cluster".into(),
        };
        eprintln!(
            "Warning: the newest backup has only the namespace {namespace}; `--backup {name}` has {scope}"
        );
        break;
    }
    Ok(())
}
