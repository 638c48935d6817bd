//! `gaggle volume`: shared volumes, and files into and out of them.

mod check;
mod copy;
mod health;
mod ls;
mod results;
mod serving;
pub(crate) mod share;
mod undo;

pub(crate) use gaggle_client_base::volume::*;
pub(crate) use health::{fetch_health, storage_problems};
pub(crate) use undo::time_name;

use super::Place;
use super::target::NamespaceArgs;
use axum::http::Method;
use gaggle_client_base::connection::Connection;
use gaggle_client_base::failure::Usage;
use gaggle_client_base::volume::serve::ServedClaim;
use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;

/// Create shared volumes and copy files into and out of them
///
/// A volume is a PersistentVolumeClaim of the class "shared". Pods on any node can mount it.
#[derive(clap::Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct VolumeArgs {
    #[command(subcommand)]
    verb: Verb,
    /// The namespace [default: the kubeconfig's]
    #[arg(short, long, global = true, value_name = "NAME")]
    namespace: Option<String>,
}

const EXAMPLES: &str = "\
Examples:
  gaggle volume create data --size 500Gi
  gaggle volume put run2012/*.root data:input/
  gaggle volume ls data:input
  gaggle volume get data:results .      creates ./results
  gaggle volume get data:results/ .     a trailing slash means the directory's contents, as in rsync
  gaggle volume serve /data/2012 raw    a read-only volume whose files stay where they are
  gaggle volume share data --with ben   Ben reads it as ann.data, if your namespace is ann
  gaggle volume snapshot data monday
  gaggle volume rm -r data:input
  gaggle volume restore data@monday:input
  gaggle volume results                 what gaggle map has stored, and how to prune it
  gaggle volume check                   which files lack copies, and which nodes to switch on

put and get skip files whose content is already there, so repeat an interrupted one.";

#[derive(clap::Subcommand, Debug)]
enum Verb {
    /// Create a volume
    Create {
        name: String,
        /// The most that it may hold. Disk space is taken only as files are written
        #[arg(long, value_name = "QUANTITY", default_value = "100Gi")]
        size: String,
        #[command(flatten)]
        options: claims::Options,
    },
    /// List the volumes, or the files at a path
    Ls(ls::LsArgs),
    /// Copy local files and directories into a volume
    Put {
        #[arg(required = true, value_name = "SOURCE")]
        sources: Vec<PathBuf>,
        #[arg(value_name = "VOLUME[:PATH]")]
        target: OsString,
    },
    /// Copy a file or directory out of a volume
    Get {
        #[arg(value_name = "VOLUME[:PATH]")]
        source: OsString,
        /// A local path, or - for standard output
        #[arg(default_value = ".")]
        target: PathBuf,
    },
    /// Let pods read a local directory where it is, for as long as this command runs
    Serve {
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// The name of the read-only volume; it is created if it is missing
        name: String,
    },
    /// Let others read a volume, without a copy
    Share(share::ShareArgs),
    /// Name the files that cannot be read or lack copies; exits with 1 if there are any
    Check(check::CheckArgs),
    /// Show what gaggle map has stored by run, user and age, and prune it
    Results(results::ResultsArgs),
    /// Keep the volume's present state; ls, get and rm then take VOLUME@SNAPSHOT
    Snapshot {
        volume: OsString,
        /// [default: the time]
        name: Option<String>,
    },
    /// List a volume's snapshots
    Snapshots {
        volume: OsString,
        #[command(flatten)]
        output: ls::Output,
    },
    /// Return a volume or a path to a snapshot, or bring back a deleted volume
    Restore(undo::RestoreArgs),
    /// Remove files, a snapshot, or a whole volume
    Rm {
        #[arg(required = true, value_name = "VOLUME[:PATH]")]
        targets: Vec<OsString>,
        /// Remove a directory or volume with all its files
        #[arg(short, long)]
        recursive: bool,
    },
}

pub(crate) async fn run(place: &Place, args: VolumeArgs) -> anyhow::Result<()> {
    let connection = Connection::open(place).await?;
    let namespace = NamespaceArgs { namespace: args.namespace }.resolve(&connection)?;
    let remote = |text: &OsString| Remote::parse(&connection, &namespace, text);
    match args.verb {
        Verb::Create { name, size, options } => {
            let created = claims::create(&connection, &namespace, &name, &size, &options).await?;
            writeln!(std::io::stdout(), "{created}")?;
            share::if_common(&connection, &namespace, &name).await
        }
        Verb::Share(args) => share::run(&connection, &namespace, args).await,
        Verb::Ls(args) if args.deleted => {
            let deleted = claims::deleted(&connection, &namespace, "*").await?;
            let kept: Vec<_> = deleted.into_iter().map(|deleted| deleted.kept).collect();
            ls::kept(&kept, "DELETED", &args.output)
        }
        Verb::Ls(args) => match &args.path {
            Some(path) => ls::files(&remote(path)?, &args).await,
            None => ls::volumes(&connection, &namespace, &args).await,
        },
        Verb::Put { sources, target } => copy::put(&sources, &remote(&target)?).await,
        Verb::Get { source, target } => copy::get(&remote(&source)?, &target).await,
        Verb::Serve { directory, name } => serving::run(&connection, &namespace, &directory, &name).await,
        Verb::Check(args) => check::run(&connection, &namespace, args).await,
        Verb::Results(args) => results::run(&connection, &namespace, args).await,
        Verb::Snapshot { volume, name } => undo::snapshot(&remote(&volume)?, name).await,
        Verb::Snapshots { volume, output } => {
            ls::kept(&remote(&volume)?.snapshots().await?, "TAKEN", &output)
        }
        Verb::Restore(args) => undo::restore(&connection, &namespace, args).await,
        Verb::Rm { targets, recursive } => {
            for text in &targets {
                let target = remote(text)?;
                let claim =
                    ServedClaim { connection: &connection, namespace: &namespace, name: &target.volume };
                if text.as_encoded_bytes().contains(&b':') || target.snapshot.is_some() {
                    let query = target.query().with("recursive", recursive.to_string());
                    target.change(Method::DELETE, query).await?;
                    writeln!(std::io::stdout(), "{target} removed")?;
                } else if recursive || claim.is_served().await || is_empty(&target).await? {
                    let deleted = claims::delete(&connection, &namespace, &target.volume).await?;
                    writeln!(std::io::stdout(), "{deleted}")?;
                } else {
                    let why = format!(
                        "volume {} is not empty; pass --recursive to delete it with its files and snapshots",
                        target.volume
                    );
                    return Err(Usage(why).into());
                }
            }
            Ok(())
        }
    }
}

async fn is_empty(volume: &Remote<'_>) -> anyhow::Result<bool> {
    Ok(volume.list(1).await?.len() == 1 && volume.snapshots().await.unwrap_or_default().is_empty())
}
