//! Pods that write, delete and lock files in shared volumes.
//!
//! In the volume `durable`, `close` waits for the commit. In `ordered` it does not, and only the order is promised. A
//! file that is deleted at the start must be gone from all disks at the end.

mod judge;

use super::{Ending, Findings, Probe, Scene, Workload, repeated};
use crate::bench::{poll, run};
use crate::cluster::Cluster;
use crate::history::fixture::{self, FINISHES_WITHIN, apps, core};
use anyhow::{Context, Result, ensure};
use judge::{Files, Log};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

const SCRIPT: &str = include_str!("writer.sh");
const WRITERS: usize = 3;
const VOLUMES: [(&str, &str); 2] = [("durable", "close"), ("ordered", "fsync")];

pub(super) struct Volumes {
    logs: PathBuf,
    scratch: PathBuf,
    /// The name of the deleted file's piece.
    garbage: String,
}

impl Volumes {
    pub(super) fn start(scene: &Scene) -> Result<Self> {
        let cluster = scene.cluster;
        let logs = fixture::evidence(cluster.bench, "writers")?;
        let scratch = fixture::evidence(cluster.bench, "volumes")?;
        let mut pod = fixture::pod(SCRIPT, &logs);
        // The script runs itself again under the lock.
        pod["containers"][0]["args"] = json!([SCRIPT]);
        for (name, durability) in VOLUMES {
            volume(cluster, "create", &[name, "--durability", durability])?;
            push(&mut pod["volumes"], json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
            push(
                &mut pod["containers"][0]["volumeMounts"],
                json!({"name": name, "mountPath": format!("/{name}")}),
            );
        }
        let content = repeated(&format!("{:x}", rand::random::<u64>()), 100_000);
        let garbage = blake3::hash(&content).to_string();
        for (name, content) in [("counter", &b"0"[..]), ("garbage", &content)] {
            fs::write(scratch.join(name), content)?;
            volume(cluster, "put", &[scratch.join(name).as_os_str(), "durable:".as_ref()])?;
        }
        ensure!(!holders(cluster, &garbage)?.is_empty(), "no disk has the piece of a new file");
        volume(cluster, "rm", &["durable:garbage"])?;
        cluster
            .access
            .create(&apps("deployments"), &fixture::controller("Deployment", "writer", Some(WRITERS), pod))?;
        Ok(Self { logs, scratch, garbage })
    }

    fn logs(&self) -> Result<BTreeMap<String, Log>> {
        let read = |entry: fs::DirEntry| {
            Ok((
                entry.file_name().to_string_lossy().into_owned(),
                Log::parse(&fs::read_to_string(entry.path())?),
            ))
        };
        fs::read_dir(&self.logs)?.map(|entry| read(entry?)).collect()
    }

    /// Ends the writers and downloads both volumes.
    fn download(&self, cluster: &Cluster) -> Result<()> {
        cluster.access.delete(&format!("{}/writer", apps("deployments")))?;
        poll(FINISHES_WITHIN, "the writers to end", || {
            let pods: Vec<Value> =
                cluster.access.list(&format!("{}?labelSelector=app%3Dwriter", core("pods")))?;
            Ok(pods.is_empty().then_some(()))
        })?;
        VOLUMES.iter().try_for_each(|(name, _)| {
            let target = self.scratch.join(name);
            fs::create_dir_all(&target)?;
            volume(cluster, "get", &[format!("{name}:/").as_ref(), target.as_os_str()])
        })
    }

    fn files(&self, volume: &str, writer: &str) -> Result<Files> {
        let mut files = Files::new();
        for entry in fs::read_dir(self.scratch.join(volume).join("files").join(writer)).into_iter().flatten()
        {
            let entry = entry?;
            files.insert(entry.file_name().to_string_lossy().parse()?, fs::read(entry.path())?);
        }
        Ok(files)
    }
}

impl Workload for Volumes {
    fn run(&self, scene: &Scene, ending: &Ending) -> Result<Findings> {
        ending.wait()?;
        let cluster = scene.cluster;
        let mut violations = Vec::new();
        // The download comes later, so it shows whether the collector has taken too much.
        let garbage = match cluster.setup.storage_grace {
            Some(grace) => {
                let collected =
                    poll(3 * grace + FINISHES_WITHIN / 4, "a deleted file to be collected", || {
                        let holders = holders(cluster, &self.garbage)?;
                        ensure!(holders.is_empty(), "its piece is still on {}", holders.join(", "));
                        Ok(Some(()))
                    });
                violations.extend(collected.err().map(|error| error.to_string()));
                "garbage collection checked"
            }
            None => "garbage collection not checked, since the lab has no --storage-grace",
        };
        self.download(cluster)?;
        let logs = self.logs()?;
        for (writer, log) in &logs {
            violations.extend(judge::durability(writer, log, &self.files("durable", writer)?));
            violations.extend(judge::order(writer, &self.files("ordered", writer)?));
        }
        let counter =
            fs::read_to_string(self.scratch.join("durable/counter")).context("reading the counter")?;
        violations
            .extend(judge::locks(logs.values(), counter.trim().parse().context("parsing the counter")?));
        let written: usize = logs.values().map(|log| log.written.len()).sum();
        let counted: usize = logs.values().map(|log| log.counted.len()).sum();
        let summary =
            format!("{written} files and {counted} locked updates by {} containers; {garbage}", logs.len());
        Ok(Findings { summary, violations })
    }

    fn progress_from_now(&self) -> Probe<'_> {
        let earlier = self.logs().unwrap_or_default();
        Box::new(move || {
            let has_counted = |(writer, log): &(String, Log)| {
                log.counted.len() > earlier.get(writer).map_or(0, |earlier| earlier.counted.len())
            };
            let working = self.logs()?.into_iter().filter(has_counted).count();
            ensure!(
                working >= WRITERS,
                "only {working} of {WRITERS} pods can lock and write a shared volume"
            );
            Ok(())
        })
    }
}

fn push(list: &mut Value, item: Value) {
    if let Value::Array(list) = list {
        list.push(item);
    }
}

fn volume(cluster: &Cluster, verb: &str, arguments: &[impl AsRef<OsStr>]) -> Result<()> {
    let mut command = cluster.gaggle(1, &["volume", verb])?;
    command.args(arguments);
    run(command, b"", FINISHES_WITHIN)?.ok().map(drop)
}

/// The nodes whose disks have a piece.
fn holders(cluster: &Cluster, piece: &str) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for node in cluster.bench.desktops() {
        if contains(&node.inside(&node.data_dir().join("storage/pieces"))?, piece) {
            names.push(node.name());
        }
    }
    Ok(names)
}

fn contains(dir: &Path, name: &str) -> bool {
    let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.any(|entry| entry.file_name() == name || (entry.path().is_dir() && contains(&entry.path(), name)))
}
