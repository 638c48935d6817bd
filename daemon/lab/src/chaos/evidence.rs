//! The pods' logs and the Events of a run.
//!
//! Faults replace pods and erase disks, so each container's log gets a hard link as soon as a status names it.

use crate::bench::Bench;
use crate::cluster::Cluster;
use crate::pods::{PodExt, docker_id};
use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::{Event, Pod};
use k8s_openapi::jiff::Timestamp;
use serde::Deserialize;
use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::DirEntryExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use tempfile::TempDir;

/// In the report's directory.
pub(crate) const LOGS_DIR: &str = "pods";
const EVENTS_FILE: &str = "events.txt";
/// Begins each container's part of a log, and so each log. The node's number follows.
const HEADING: &str = "--- a new container, on d";

pub(super) struct Evidence<'a> {
    cluster: &'a Cluster<'a>,
    links: TempDir,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    /// By Docker's id.
    containers: HashMap<String, Container>,
    /// By UID.
    events: HashMap<String, Event>,
}

struct Container {
    /// `NAMESPACE_POD_CONTAINER`.
    name: String,
    node: usize,
    /// The links to its log files. Docker begins a new one when it rotates the log.
    files: Vec<PathBuf>,
    is_removed: bool,
}

/// A line of Docker's log file. A long line of output takes several.
#[derive(Deserialize)]
struct LogEntry {
    log: String,
    time: String,
}

impl<'a> Evidence<'a> {
    pub(super) fn new(cluster: &'a Cluster<'a>) -> Result<Self> {
        Ok(Self {
            cluster,
            links: tempfile::tempdir_in(&cluster.bench.layout().dir)?,
            seen: Mutex::default(),
        })
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn see(&self, pod: &Pod) {
        let bench = self.cluster.bench;
        let Ok(node) = bench.named(pod.node()) else { return };
        for status in pod.containers() {
            let last =
                status.last_state.as_ref().and_then(|last| last.terminated.as_ref()?.container_id.as_ref());
            for id in last.into_iter().chain(&status.container_id).filter_map(|id| docker_id(id)) {
                self.seen().containers.entry(id.to_owned()).or_insert_with(|| {
                    let name = format!("{}_{}", pod.full_name().replace('/', "_"), status.name);
                    let mut container =
                        Container { name, node: node.index(), files: Vec::new(), is_removed: false };
                    container.link(bench, id, self.links.path());
                    container
                });
            }
        }
    }

    /// Links the log files that are new.
    pub(crate) fn follow_logs(&self) {
        for (id, container) in self.seen().containers.iter_mut().filter(|(_, it)| !it.is_removed) {
            container.link(self.cluster.bench, id, self.links.path());
        }
    }

    /// Events expire, so a long run calls this now and then.
    pub(crate) fn collect_events(&self) -> Result<()> {
        let events: Vec<Event> = self.cluster.access.list("/api/v1/events")?;
        self.seen()
            .events
            .extend(events.into_iter().filter_map(|event| Some((event.metadata.uid.clone()?, event))));
        Ok(())
    }

    /// A cluster that does not answer is no error, but is noted in the file of Events.
    pub(super) fn write(&self, dir: &Path) -> Result<()> {
        let pods = self.cluster.access.list::<Pod>("/api/v1/pods");
        let collected = pods.map(|pods| pods.iter().for_each(|pod| self.see(pod))).and(self.collect_events());
        self.follow_logs();
        let seen = self.seen();
        let mut lines: Vec<String> = seen.events.values().map(describe).collect();
        lines.sort();
        lines
            .extend(collected.err().map(|error| format!("the last pods or Events are missing: {error:#}\n")));
        let file = dir.join(EVENTS_FILE);
        fs::write(&file, lines.concat()).with_context(|| format!("writing {}", file.display()))?;

        let mut logs: BTreeMap<&str, Vec<(String, &Container, &Path)>> = BTreeMap::new();
        for container in seen.containers.values() {
            for file in &container.files {
                if let Some(first) = entries(file)?.next() {
                    logs.entry(&container.name).or_default().push((first.time, container, file));
                }
            }
        }
        remove_logs(&dir.join(LOGS_DIR)).context("removing the logs of an earlier run")?;
        for (name, mut parts) in logs {
            parts.sort_by_key(|(began, ..)| began.parse::<Timestamp>().ok());
            let file = dir.join(LOGS_DIR).join(format!("{name}.log"));
            let parts = parts.into_iter().map(|(_, container, file)| (container, file));
            write_log(&file, parts).with_context(|| format!("writing {}", file.display()))?;
        }
        Ok(())
    }
}

impl Container {
    /// A file that Docker removes at this moment is missed.
    fn link(&mut self, bench: &Bench, id: &str, links: &Path) {
        let dir = fs::read_dir(bench.desktop(self.node).container_dir(id));
        self.is_removed = dir.is_err();
        for entry in dir.into_iter().flatten().flatten() {
            let link = links.join(entry.ino().to_string());
            if entry.file_name().to_string_lossy().contains("-json.log")
                && fs::hard_link(entry.path(), &link).is_ok()
            {
                self.files.push(link);
            }
        }
    }
}

/// Removes only the logs that a run has written, since the directory may be the user's own.
fn remove_logs(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir).into_iter().flatten() {
        let entry = entry?;
        let path = entry.path();
        if entry.file_type()?.is_file() && is_named_as_log(&path) && has_heading(&path) {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

fn is_named_as_log(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.strip_suffix(".log").is_some_and(|stem| stem.split('_').count() == 3)
}

fn has_heading(path: &Path) -> bool {
    let mut start = [0; HEADING.len()];
    File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok() && start == HEADING.as_bytes()
}

/// A line that a power cut has left incomplete is skipped.
fn entries(file: &Path) -> io::Result<impl Iterator<Item = LogEntry>> {
    let lines = BufReader::new(File::open(file)?).split(b'\n').map_while(Result::ok);
    Ok(lines.filter_map(|line| serde_json::from_slice(&line).ok()))
}

fn write_log<'a>(file: &Path, parts: impl Iterator<Item = (&'a Container, &'a Path)>) -> io::Result<()> {
    fs::create_dir_all(file.with_file_name(""))?;
    let mut out = BufWriter::new(File::create(file)?);
    let mut previous: Option<&Container> = None;
    for (container, part) in parts {
        if !previous.replace(container).is_some_and(|previous| std::ptr::eq(previous, container)) {
            writeln!(out, "{HEADING}{}", container.node)?;
        }
        let mut is_line_start = true;
        for LogEntry { log, time } in entries(part)? {
            if is_line_start {
                write!(out, "{time} ")?;
            }
            out.write_all(log.as_bytes())?;
            is_line_start = log.ends_with('\n');
        }
        if !is_line_start {
            writeln!(out)?;
        }
    }
    out.flush()
}

/// One line, which begins with the time of its last occurrence.
fn describe(event: &Event) -> String {
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let time = event.last_timestamp.as_ref().or(event.metadata.creation_timestamp.as_ref());
    let object = &event.involved_object;
    let namespace = object.namespace.as_ref().map(|namespace| format!("{namespace}/")).unwrap_or_default();
    let count =
        event.count.filter(|count| *count > 1).map(|count| format!(" ({count} times)")).unwrap_or_default();
    format!(
        "{} {} {} {namespace}{} {}: {}{count}\n",
        time.map(|time| time.0).unwrap_or_default(),
        text(&event.type_),
        text(&object.kind),
        text(&object.name),
        text(&event.reason),
        text(&event.message).replace('\n', " "),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_logs_of_an_earlier_run_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::write(at("docker.json"), r#"{"log": "text", "time": "1"}"#).unwrap();
        let container = Container { name: String::new(), node: 2, files: Vec::new(), is_removed: false };
        for name in ["default_web_main.log", "saved.log"] {
            write_log(&at(name), [(&container, at("docker.json").as_path())].into_iter()).unwrap();
        }
        fs::write(at("my_own_notes.log"), "longer than the heading of a container's log").unwrap();
        fs::write(at("my_empty_notes.log"), "").unwrap();
        fs::create_dir(at("my_own_directory.log")).unwrap();
        remove_logs(dir.path()).unwrap();
        assert!(!at("default_web_main.log").exists());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 5);
    }
}
