//! `gaggle volume snapshot` and `restore`.

use super::Remote;
use super::claims;
use crate::say;
use anyhow::{Context, ensure};
use axum::http::Method;
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_client_base::failure::Usage;
use gaggle_sched::scheduler::quantity;
use indicatif::ProgressBar;
use k8s_openapi::jiff::Timestamp;
use std::ffi::OsString;
use std::time::Duration;

#[derive(clap::Args, Debug)]
pub(super) struct RestoreArgs {
    /// VOLUME@SNAPSHOT[:PATH], or the name of a deleted volume
    source: OsString,
    /// Bring a deleted volume back under this name
    #[arg(long = "as", value_name = "NAME")]
    name: Option<String>,
    /// Do not keep the present files in a new snapshot first
    #[arg(long)]
    discard: bool,
}

/// The present time in UTC, as a name that any file system takes.
pub(crate) fn time_name() -> String {
    Timestamp::now().strftime("%Y-%m-%d-%H%M%S").to_string()
}

async fn with_spinner(message: String, work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    let spinner = ProgressBar::new_spinner().with_message(message);
    spinner.enable_steady_tick(Duration::from_millis(100));
    let done = work.await;
    spinner.finish_and_clear();
    done
}

pub(super) async fn snapshot(volume: &Remote<'_>, name: Option<String>) -> anyhow::Result<()> {
    ensure!(
        volume.path.as_os_str().is_empty() && (volume.snapshot.is_none() || name.is_none()),
        Usage("a snapshot covers a whole volume: write `gaggle volume snapshot VOLUME NAME`".into())
    );
    let name = name.or_else(|| volume.snapshot.clone()).unwrap_or_else(time_name);
    let snapshot = volume.at(Some(&name));
    with_spinner(
        format!("taking a snapshot of {}", volume.volume),
        snapshot.change(Method::PUT, snapshot.query()),
    )
    .await?;
    say(&format!("snapshot {}@{name} taken", volume.volume));
    Ok(())
}

pub(super) async fn restore(
    connection: &Connection,
    namespace: &str,
    args: RestoreArgs,
) -> anyhow::Result<()> {
    let source = Remote::parse(connection, namespace, &args.source)?;
    let Some(name) = &source.snapshot else {
        ensure!(
            source.path.as_os_str().is_empty(),
            Usage("name the snapshot to restore from: VOLUME@SNAPSHOT:PATH".into())
        );
        return undelete(connection, namespace, &source.volume, args.name.as_ref().unwrap_or(&source.volume))
            .await;
    };
    ensure!(
        args.name.is_none(),
        Usage("--as is for deleted volumes; `gaggle volume get` copies files out of a snapshot".into())
    );
    source.list(0).await?;
    let target = source.at(None);
    if !args.discard {
        let mut volume = target.clone();
        volume.path.clear();
        let kept =
            snapshot(&volume, Some(format!("before-restore-{}-{:02x}", time_name(), rand::random::<u8>())))
                .await;
        kept.context("cannot keep the present files; --discard restores without that")?;
    }
    with_spinner(
        format!("restoring {source}"),
        target.change(Method::PUT, target.query().with("restore", name)),
    )
    .await?;
    say(&format!("{target} restored from snapshot {name}"));
    Ok(())
}

async fn undelete(connection: &Connection, namespace: &str, deleted: &str, name: &str) -> anyhow::Result<()> {
    let exists = match connection.get(&format!("{}/{name}", claims::collection(namespace)), JSON).await {
        Err(error) if error.is_not_found() => false,
        found => found.map(|_| true)?,
    };
    let volume =
        claims::deleted(connection, namespace, deleted).await?.pop().with_context(|| match exists {
            true => format!(
                "no deleted volume is named {deleted}; to restore a snapshot, write {deleted}@SNAPSHOT"
            ),
            false => format!(
                "no deleted volume is named {deleted}; `gaggle volume ls --deleted` lists those that are kept, \
                 and a local one only once its node has been on"
            ),
        })?;
    ensure!(
        !exists,
        "a volume named {name} exists; bring the deleted one back under another name with --as NAME"
    );
    let size =
        quantity::written(i128::from(volume.kept.capacity) * 1_000_000_000, quantity::Format::of("1Ki"));
    let mut options = claims::Options::default();
    options.deleted = Some(volume);
    say(&claims::create(connection, namespace, name, &size, &options).await?);
    Ok(())
}
