//! `gaggle backup` and `gaggle restore`: users' objects and shared volumes, outside the cluster.

mod checksum;
mod choice;
mod extract;
mod fault;
mod fetch;
mod fill;
mod gaps;
mod index;
mod lock;
mod manifest;
mod mounts;
mod objects;
mod pieces;
mod privacy;
mod prune;
mod repair;
mod repository;
mod save;
mod secrets;
#[cfg(test)]
mod tests;
mod verify;

use crate::say;
use anyhow::{Context, anyhow, ensure};
use gaggle_client_base::Place;
use gaggle_client_base::connection::{Connection, JSON, RequestError};
use gaggle_client_base::failure::Tally;
use index::{Index, Stored, Unreadable};
use manifest::{ClusterUid, Manifest};
use prune::Selection;
use repository::Repository;
use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::path::PathBuf;

/// Copy users' objects and shared volumes into a directory or bucket
///
/// Each run adds a backup, and copies only the content that earlier ones lack.
/// Where others may read it, as in a bucket or on exFAT, it includes Secrets only with --key-file.
/// The exit code is 1 if it lacks data, such as those Secrets or the files of a claim that is not a shared volume.
/// For a bucket, set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and AWS_ENDPOINT_URL unless it is Amazon's.
#[derive(clap::Args, Debug)]
#[command(after_help = BACKUP_EXAMPLES)]
pub struct BackupArgs {
    #[arg(value_name = "DIR|s3://BUCKET/PATH", value_hint = clap::ValueHint::AnyPath)]
    location: OsString,
    /// Only this namespace [default: the whole cluster]
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// Encrypt Secrets with the key in FILE, which is created if it is missing
    #[arg(long, value_name = "FILE", conflicts_with_all = ["repair", "prune"])]
    key_file: Option<PathBuf>,
    /// Add no backup: read all of them, and write what is damaged or missing again from the cluster
    #[arg(long, conflicts_with_all = ["prune", "selection", "dry_run"])]
    repair: bool,
    /// Add no backup: remove old ones, and the content that only they need. No cluster is needed
    #[arg(long, requires = "selection")]
    prune: bool,
    /// With --prune: keep this cluster's newest N complete backups, and N of each single namespace. Those of other clusters stay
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
  gaggle backup s3://backups/lab --key-file ~/backup.key
  gaggle backup /media/usb/lab --repair
  gaggle backup /media/usb/lab --prune --keep 7 --dry-run";

/// Fill a cluster from a backup, or take files out of one
///
/// Objects and files that the cluster has already stay as they are, so repeat an interrupted restore. Finished pods, Jobs
/// and Workflows are not created again. The exit code is 1 if the result differs from the backup, or the backup lacks
/// data. With --to, --list or --verify, no cluster is needed.
#[derive(clap::Args, Debug)]
#[command(after_help = RESTORE_EXAMPLES)]
pub struct RestoreArgs {
    #[arg(value_name = "DIR|s3://BUCKET/PATH", value_hint = clap::ValueHint::AnyPath)]
    location: OsString,
    /// The backup to use; can be repeated [default: the newest of each namespace]
    #[arg(long, value_name = "NAME")]
    backup: Vec<String>,
    /// Decrypt Secrets with the key in FILE
    #[arg(long, value_name = "FILE", conflicts_with = "list")]
    key_file: Option<PathBuf>,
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

pub(crate) async fn backup(place: &Place, args: BackupArgs) -> anyhow::Result<()> {
    let repository = Repository::parse(&args.location)?;
    let namespace = args.namespace.as_deref();
    if args.prune {
        let selection = match args.keep {
            Some(keep) => {
                let cluster = async { cluster_uid(&Connection::open(place).await?).await }.await;
                Selection::AllBut { keep: keep.get(), namespace, cluster: cluster.ok().flatten() }
            }
            None => Selection::Named(&args.backup),
        };
        return prune::run(&repository, &selection, args.dry_run).await;
    }
    let connection = Connection::open(place).await?;
    match args.repair {
        true => repair::run(&connection, &repository, namespace).await,
        false => {
            let key = args.key_file.as_deref().map(privacy::read_or_create_key).transpose()?;
            save::run(&connection, &repository, namespace, key.as_ref()).await
        }
    }
}

pub(crate) async fn restore(place: &Place, args: RestoreArgs) -> anyhow::Result<()> {
    let repository = Repository::parse(&args.location)?;
    let names = finished_backups(&repository).await?;
    if args.list {
        return list(&repository, &names).await;
    }
    let key = args.key_file.as_deref().map(privacy::read_key).transpose()?;
    let mut parts = read_chosen(&repository, &names, args.backup).await?;
    let mut gaps = Vec::new();
    for (name, stored) in &mut parts {
        let manifest = &mut stored.content.manifest;
        say(&format!("backup {name}: {}", manifest.summary()));
        key.iter().for_each(|key| secrets::decrypt(manifest, key));
        // The checksum covers encrypted Secrets, so --verify needs no key.
        let needs_secrets = args.only.is_none() && (key.is_some() || !args.verify);
        let locked = manifest.secrets.iter().filter(|secret| needs_secrets && secret.encrypted.is_some());
        let why = if key.is_some() { "encrypted with another key" } else { "encrypted" };
        gaps.extend(secrets::names(locked).map(|names| {
            anyhow!(
                "the Secrets {names} are {why}; repeat the command with the --key-file of the backup {name}"
            )
        }));
        let wanted = manifest.gaps().filter(|_| args.only.is_none());
        gaps.extend(wanted.map(|gap| anyhow!("the backup {name} lacks {gap}; {}", gap.remedy_for_restore())));
        for claim in manifest.objects.iter().filter(|it| it.is_claim_with_files() && it.is_excluded()) {
            say(&format!("the files of the {} were excluded from the backup", claim.describe()));
        }
    }
    let parts = parts.into_iter().map(|(_, stored)| stored);
    let mut tally = Tally::default();
    if args.verify {
        for stored in parts {
            tally.note(verify::run(&repository, &stored).await);
        }
    } else {
        let index = join(&repository, parts);
        tally.note(match &args.to {
            Some(dir) => extract::run(&repository, &index, dir, args.only.as_deref()).await,
            None => fill::run(&Connection::open(place).await?, &repository, &index, args.all_workloads).await,
        });
    }
    for gap in gaps {
        tally.note::<()>(Err(gap));
    }
    tally.finish()
}

/// `None` if the node's release does not tell.
async fn cluster_uid(connection: &Connection) -> anyhow::Result<Option<ClusterUid>> {
    match connection.get(gaggle_base::paths::CLUSTER_UID, JSON).await {
        Err(RequestError::Refused(status)) if matches!(status.code, 403 | 404) => Ok(None),
        answer => Ok(answer?["uid"].as_str().map(|uid| ClusterUid(uid.into()))),
    }
}

fn unusable(repository: &Repository, name: &str, why: &Unreadable) -> anyhow::Error {
    anyhow!("cannot use the backup {name} in {repository}: {why}; --list shows the others, for --backup")
}

/// The backups to restore, newest first, each without what a newer one supersedes.
async fn read_chosen(
    repository: &Repository,
    names: &[String],
    mut chosen: Vec<String>,
) -> anyhow::Result<Vec<(String, Stored<Index>)>> {
    if chosen.is_empty() {
        chosen = newest(repository, names).await?;
    }
    chosen.sort();
    let mut parts: Vec<(String, Stored<Index>)> = Vec::new();
    let mut newer = Vec::new();
    for name in chosen.into_iter().rev() {
        ensure!(names.contains(&name), "{repository} has no backup {name}; --list shows them");
        let mut stored =
            Index::read(repository, &name).await?.map_err(|why| unusable(repository, &name, &why))?;
        let manifest = &mut stored.content.manifest;
        let series = manifest.series.clone();
        newer.iter().for_each(|newer| choice::remove_superseded(manifest, newer));
        newer.push(series);
        if parts.is_empty() || !manifest.objects.is_empty() || !manifest.secrets.is_empty() {
            parts.push((name, stored));
        }
    }
    Ok(parts)
}

/// The default for `--backup`.
async fn newest(repository: &Repository, names: &[String]) -> anyhow::Result<Vec<String>> {
    let mut backups = Vec::new();
    let mut has_whole = false;
    for name in names.iter().rev() {
        match Index::read(repository, name).await? {
            Ok(stored) => {
                let series = stored.content.manifest.series;
                has_whole |= series.namespace.is_none();
                backups.push((name.clone(), series));
            }
            Err(_) if has_whole => {}
            // It may be the newest of any namespace.
            Err(why) => return Err(unusable(repository, name, &why)),
        }
    }
    let chosen =
        choice::newest(&backups).with_context(|| format!("cannot choose a backup in {repository}"))?;
    Ok(chosen.into_iter().map(Into::into).collect())
}

/// The objects and volumes of several backups as one.
fn join(repository: &Repository, parts: impl Iterator<Item = Stored<Index>>) -> Index {
    let mut all = Index { manifest: Manifest::default(), has_checksum: true };
    for stored in parts {
        stored.warn_of_fault(repository);
        all.has_checksum &= stored.content.has_checksum;
        all.manifest.objects.extend(stored.content.manifest.objects);
        all.manifest.volumes.extend(stored.content.manifest.volumes);
    }
    all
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
