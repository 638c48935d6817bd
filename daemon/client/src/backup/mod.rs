//! `gaggle backup` and `gaggle restore`: users' objects and shared volumes, outside the cluster.

mod extract;
mod fill;
mod manifest;
mod objects;
mod repository;
mod save;

use crate::connection::Connection;
use crate::{Place, say};
use anyhow::{Context, ensure};
use manifest::Manifest;
use repository::Repository;
use std::ffi::OsString;
use std::path::PathBuf;

/// Copy users' objects and shared volumes into a directory or bucket
///
/// Each run adds a backup, and copies only the content that earlier ones lack. A backup includes Secrets, unencrypted.
/// For a bucket, set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and AWS_ENDPOINT_URL unless it is Amazon's.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:\n  gaggle backup /media/usb/lab\n  gaggle backup s3://backups/lab")]
pub struct BackupArgs {
    #[arg(value_name = "DIR|s3://BUCKET/PATH", value_hint = clap::ValueHint::AnyPath)]
    location: OsString,
    /// Only this namespace [default: the whole cluster]
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
}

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
}

const RESTORE_EXAMPLES: &str = "\
Examples:
  gaggle restore /media/usb/lab
  gaggle restore /media/usb/lab --to files --only data:results";

pub async fn backup(place: &Place, args: BackupArgs) -> anyhow::Result<()> {
    let repository = Repository::parse(&args.location)?;
    save::run(&Connection::open(place).await?, &repository, args.namespace.as_deref()).await
}

pub async fn restore(place: &Place, args: RestoreArgs) -> anyhow::Result<()> {
    let repository = Repository::parse(&args.location)?;
    let mut names = repository.backups().await?;
    let newest = names.last().with_context(|| format!("{repository} holds no finished backup"))?.clone();
    if args.list {
        for name in names.drain(..) {
            say(&format!("{name}  {}", Manifest::read(&repository, &name).await?.summary()));
        }
        return Ok(());
    }
    let name = args.backup.unwrap_or(newest);
    ensure!(names.contains(&name), "{repository} has no backup {name}; --list shows them");
    let manifest = Manifest::read(&repository, &name).await?;
    say(&format!("backup {name}: {}", manifest.summary()));
    match &args.to {
        Some(dir) => extract::run(&repository, &manifest, dir, args.only.as_deref()).await,
        None if args.verify => extract::verify(&repository, &manifest).await,
        None => fill::run(&Connection::open(place).await?, &repository, &manifest).await,
    }
}
