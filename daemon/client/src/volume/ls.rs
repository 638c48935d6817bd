//! `gaggle volume ls`.

use super::{Remote, path_of, printable};
use super::{claims, fetch_health};
use crate::output::{OutputFormat, take_items, write_object};
use crate::table::Columns;
use gaggle_base::listing::{Entry, Kept, Kind};
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_client_base::text;
use gaggle_sched::storage::sharing::SHARED_WITH;
use indicatif::HumanBytes;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use std::ffi::OsString;

#[derive(clap::Args, Debug)]
pub(super) struct LsArgs {
    #[arg(value_name = "VOLUME[:PATH]")]
    pub path: Option<OsString>,
    /// Include subdirectories
    #[arg(short = 'R', short_alias = 'r', long, requires = "path")]
    recursive: bool,
    /// List the deleted volumes that `gaggle volume restore` can bring back
    #[arg(long, conflicts_with = "path")]
    pub deleted: bool,
    #[command(flatten)]
    pub output: Output,
}

#[derive(clap::Args, Debug)]
pub(super) struct Output {
    /// Output for scripts
    #[arg(short, long, value_name = "FORMAT", value_parser = ["json"])]
    output: Option<String>,
}

impl Output {
    pub(crate) fn is_json(&self) -> bool {
        self.output.is_some()
    }

    pub(super) fn print(
        &self,
        items: &Value,
        header: &[&str],
        rows: impl Iterator<Item = Vec<String>>,
    ) -> anyhow::Result<()> {
        let mut out = std::io::stdout().lock();
        if self.is_json() {
            return write_object(&mut out, items, &OutputFormat::Json);
        }
        let header = header.iter().map(|title| (*title).to_owned()).collect();
        Ok(Columns::default().print(&mut out, &[header].into_iter().chain(rows).collect::<Vec<_>>())?)
    }
}

pub(super) async fn volumes(connection: &Connection, namespace: &str, args: &LsArgs) -> anyhow::Result<()> {
    let mut claims = take_items(&mut connection.get(&claims::collection(namespace), JSON).await?);
    let shared = format!("{}/*/files?shared=true", claims::collection(namespace));
    // The role `view` may not read them.
    let mut shared =
        connection.get(&shared, JSON).await.map(|mut list| take_items(&mut list)).unwrap_or_default();
    shared.retain(|other| claims.iter().all(|own| own["metadata"]["name"] != other["metadata"]["name"]));
    claims.extend(shared);
    let health = fetch_health(connection).await?.unwrap_or_default();
    let describe = |claim: &Value| {
        let usage = health.volumes.iter().find(|volume| claim["spec"]["volumeName"] == *volume.volume);
        let deleted = claim["metadata"]["deletionTimestamp"].is_string();
        json!({
            "name": claim["metadata"]["name"],
            "status": if deleted { json!("Terminating") } else { claim["status"]["phase"].clone() },
            "class": claim["spec"]["storageClassName"],
            "capacity": claim["status"]["capacity"]["storage"],
            "bytes": usage.map(|usage| usage.bytes),
            "files": usage.map(|usage| usage.files),
            "sharedWith": claim["metadata"]["annotations"][SHARED_WITH],
            "sharedBy": claim["metadata"]["namespace"].as_str().filter(|owner| *owner != namespace),
        })
    };
    let items: Vec<Value> = claims.iter().map(describe).collect();
    let row = |item: &Value| {
        let texts =
            ["name", "status", "class", "capacity"].map(|field| item[field].as_str().map(str::to_owned));
        let numbers = [
            item["bytes"].as_u64().map(|bytes| HumanBytes(bytes).to_string()),
            item["files"].as_u64().map(|files| files.to_string()),
        ];
        let sharing = (item["sharedBy"].as_str().map(|owner| format!("by {owner}")))
            .or_else(|| Some(format!("with {}", text::printable(item["sharedWith"].as_str()?))));
        texts
            .into_iter()
            .chain(numbers)
            .chain([sharing])
            .map(|cell| cell.unwrap_or_else(|| "-".into()))
            .collect()
    };
    args.output.print(
        &json!(items),
        &["NAME", "STATUS", "CLASS", "CAPACITY", "USED", "FILES", "SHARED"],
        items.iter().map(row),
    )
}

pub(super) async fn files(remote: &Remote<'_>, args: &LsArgs) -> anyhow::Result<()> {
    let mut entries = remote.list(if args.recursive { u32::MAX } else { 1 }).await?;
    entries.retain(|entry| entry.kind != Kind::Directory || !entry.path.is_empty());
    let row = |entry: &Entry| {
        let name = printable(&if entry.path.is_empty() { remote.path.clone() } else { path_of(&entry.path) });
        let (size, name) = match (entry.kind, &entry.target) {
            (Kind::Directory, _) => ("-".into(), name + "/"),
            (_, Some(target)) => ("-".into(), format!("{name} -> {}", printable(&path_of(target)))),
            _ => (HumanBytes(entry.size).to_string(), name),
        };
        vec![size, time(entry.mtime_ns), name]
    };
    args.output.print(&json!(entries), &["SIZE", "MODIFIED", "NAME"], entries.iter().map(row))
}

/// Lists snapshots or deleted volumes. `event` is the heading of their times.
pub(super) fn kept(items: &[Kept], event: &str, output: &Output) -> anyhow::Result<()> {
    let row = |item: &Kept| {
        vec![
            item.name.clone(),
            time(item.time_ns),
            HumanBytes(item.bytes).to_string(),
            item.files.to_string(),
        ]
    };
    output.print(&json!(items), &["NAME", event, "USED", "FILES"], items.iter().map(row))
}

fn time(nanoseconds: i64) -> String {
    Timestamp::from_second(nanoseconds / 1_000_000_000).unwrap_or_default().to_string()
}
