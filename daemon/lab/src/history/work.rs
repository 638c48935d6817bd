//! Workloads beside the clients: a Job, a Deployment, a StatefulSet and bare pods. Their containers record starts, heartbeats and
//! exits on the machine's disk, bypassing gaggle.

use super::access::Access;
use super::check::lives::lives;
use super::check::work::{Evidence, expand};
use super::clients::Stop;
use super::fixture::{self, FINISHES_WITHIN, apps, core};
use crate::bench::{Bench, poll};
use crate::pods::{PodExt, PodState};
use crate::seed::Seed;
use anyhow::{Context, Result, bail, ensure};
use gaggle_sched::scheduler::ATTEMPT;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// The Job, and the prefix of single pods.
const JOB: &str = "counted";
const SINGLE: &str = "single";
/// The Deployment and its replicas.
const WEB: &str = "web";
const REPLICAS: usize = 3;
const IDLE: &str = "sleep 987654";
/// The StatefulSet and its members.
const SET: &str = "db";
const MEMBERS: usize = 2;
/// Pods of the Job at once.
const PARALLELISM: usize = 2;
/// The run time allowed per index on a busy machine, and the pause between bare pods.
const INDEX: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_secs(4);
/// Single pods of a run.
const SINGLES: usize = 200;
/// One stream of the watches here, its silence, and the pause before another node is tried.
const STREAM_S: u64 = 6;
const SILENCE: Duration = Duration::from_secs(STREAM_S + 4);
const RETRY: Duration = Duration::from_millis(100);

/// Records its start, with its binding, and its end. Each line is one write, so none is torn.
const LINE: &str = "echo start $POD $ATTEMPT >> /out/$WHAT; sleep 1; echo end $POD >> /out/$WHAT";

/// Writes heartbeats with the container's id and the machine's clock.
const ALIVE: &str = "self=$(cat /proc/sys/kernel/random/uuid)
while true; do echo \"$self $(cut -d' ' -f1 /proc/uptime)\" >> /out/$(hostname); sleep 0.5; done";

/// The work of one run.
#[derive(Debug)]
pub(crate) struct Work {
    dir: PathBuf,
    /// Where at-most-once pods write.
    identities: PathBuf,
    completions: usize,
    seen: Mutex<Seen>,
}

/// What the API reported during the run.
#[derive(Debug, Default)]
struct Seen {
    completed_at: BTreeMap<usize, u64>,
    born: BTreeMap<String, (usize, u64)>,
}

impl Work {
    /// Starts as much as a run of this length can carry.
    pub(crate) fn start(bench: &Bench, run: Duration) -> Result<Self> {
        let access = Access::to(bench)?;
        fixture::prepare(bench, &access)?;
        let work = Self {
            dir: fixture::evidence(bench, "work")?,
            identities: fixture::evidence(bench, "identities")?,
            completions: usize::try_from(run.as_secs() / INDEX.as_secs())?.max(4),
            seen: Mutex::default(),
        };
        let idle = fixture::pod(&format!("exec {IDLE}"), &work.dir);
        access.create(&apps("deployments"), &fixture::controller("Deployment", WEB, Some(REPLICAS), idle))?;
        let mut set =
            fixture::controller("StatefulSet", SET, Some(MEMBERS), fixture::pod(ALIVE, &work.identities));
        set["spec"]["serviceName"] = SET.into();
        set["spec"]["podManagementPolicy"] = "Parallel".into();
        access.create(&apps("statefulsets"), &set)?;
        access.create(&jobs(), &work.job())?;
        Ok(work)
    }

    fn job(&self) -> Value {
        let index = json!({"fieldRef": {
            "fieldPath": "metadata.annotations['batch.kubernetes.io/job-completion-index']",
        }});
        json!({
            "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": JOB},
            "spec": {
                "completionMode": "Indexed", "completions": self.completions, "parallelism": PARALLELISM,
                "backoffLimit": 10_000,
                "template": {"spec": self.pod(json!({"name": "WHAT", "valueFrom": index}))},
            },
        })
    }

    fn pod(&self, what: Value) -> Value {
        let attempt = json!({"fieldRef": {"fieldPath": format!("metadata.annotations['{ATTEMPT}']")}});
        let mut pod = fixture::pod(LINE, &self.dir);
        pod["restartPolicy"] = "Never".into();
        pod["containers"][0]["env"] = json!([
            {"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
            {"name": "ATTEMPT", "valueFrom": attempt},
            what,
        ]);
        pod
    }

    /// Creates bare pods through any node until the run ends. Creation may fail; the check is that none starts twice.
    pub(crate) fn make_singles(&self, access: &Access, seed: &Seed, stop: &Stop) {
        let mut seed = seed.part("singles", 0);
        for number in 0..SINGLES {
            if stop.wait(PAUSE) {
                return;
            }
            let name = format!("{SINGLE}-{number}");
            let spec = self.pod(json!({"name": "WHAT", "value": name}));
            let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
            let desktop = 1 + seed.below(access.desktops());
            let _ = access.ask(desktop, "POST", &core("pods"), Some(("application/json", &pod)));
        }
    }

    /// Follows the Job and its pods through any node, until the run ends.
    pub(crate) fn follow(&self, access: &Access, seed: &Seed, stop: &Stop) {
        std::thread::scope(|scope| {
            scope.spawn(|| self.follow_kind(access, &jobs(), seed.part("jobs", 0), stop));
            self.follow_kind(access, &core("pods"), seed.part("pods", 0), stop);
        });
    }

    fn follow_kind(&self, access: &Access, path: &str, mut seed: Seed, stop: &Stop) {
        let mut after = None;
        loop {
            let desktop = 1 + seed.below(access.desktops());
            // The next stream resumes from the same revision, so the error does not matter.
            let _ = self.stream(access, desktop, path, &mut after);
            if stop.wait(RETRY) {
                return;
            }
        }
    }

    fn stream(&self, access: &Access, desktop: usize, path: &str, after: &mut Option<u64>) -> Result<()> {
        let Some(from) = *after else {
            let list = access.ask(desktop, "GET", path, None)?.body;
            *after = list["metadata"]["resourceVersion"].as_str().and_then(|revision| revision.parse().ok());
            return Ok(());
        };
        let path = format!("{path}?watch=true&resourceVersion={from}&timeoutSeconds={STREAM_S}");
        let mut stream = access.watch(desktop, &path, SILENCE)?;
        while let Some(line) = stream.line()? {
            if stream.code == 410 || line["object"]["code"] == 410 {
                *after = None;
                bail!("expired");
            }
            let revision = line["object"]["metadata"]["resourceVersion"].as_str();
            let revision =
                revision.and_then(|text| text.parse().ok()).context("an event without a revision")?;
            *after = Some(revision);
            self.note(&line, revision);
        }
        Ok(())
    }

    fn note(&self, line: &Value, revision: u64) {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let object = &line["object"];
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        let index = &object["metadata"]["annotations"]["batch.kubernetes.io/job-completion-index"];
        if name == JOB {
            for index in expand(object["status"]["completedIndexes"].as_str().unwrap_or_default()) {
                seen.completed_at.entry(index).or_insert(revision);
            }
        } else if line["type"] == "ADDED"
            && let Some(index) = index.as_str().and_then(|index| index.parse().ok())
        {
            seen.born.entry(name.to_owned()).or_insert((index, revision));
        }
    }

    /// Waits until all workloads have finished, and returns their records.
    pub(crate) fn end(&self, bench: &Bench) -> Result<Evidence> {
        let access = Access::to(bench)?;
        let job = poll(FINISHES_WITHIN, "the Job to complete", || {
            let job: Value = access.get(&format!("{}/{JOB}", jobs()))?;
            let complete = job["status"]["conditions"].as_array().is_some_and(|conditions| {
                conditions.iter().any(|one| one["type"] == "Complete" && one["status"] == "True")
            });
            ensure!(complete, "it says {}", job["status"]);
            Ok(Some(job))
        })?;
        poll(FINISHES_WITHIN, "containers and pods to agree everywhere", || {
            let pods = replicas(&access, WEB, REPLICAS)?;
            replicas(&access, SET, MEMBERS)?;
            for desktop in bench.desktops() {
                let bound = pods.iter().filter(|pod| pod.node() == desktop.name()).count();
                let commands = desktop.docker("ps --no-trunc --format '{{.Command}}'")?.ok()?;
                let running = commands.lines().filter(|line| line.contains(IDLE)).count();
                ensure!(running == bound, "{} runs {running} containers of {bound} pods", desktop.name());
            }
            Ok(Some(()))
        })?;
        let mut evidence = self.traces()?;
        evidence.completions = self.completions;
        evidence.completed = expand(job["status"]["completedIndexes"].as_str().unwrap_or_default());
        evidence.succeeded = job["status"]["succeeded"].as_u64().and_then(|n| n.try_into().ok()).unwrap_or(0);
        let seen = std::mem::take(&mut *self.seen.lock().unwrap_or_else(PoisonError::into_inner));
        (evidence.completed_at, evidence.born) = (seen.completed_at, seen.born);
        Ok(evidence)
    }

    fn traces(&self) -> Result<Evidence> {
        let mut evidence = Evidence::default();
        for entry in std::fs::read_dir(&self.dir)? {
            let entry = entry?;
            let index: Option<usize> = entry.file_name().to_str().and_then(|name| name.parse().ok());
            for line in std::fs::read_to_string(entry.path())?.lines() {
                match (line.split_once(' '), index) {
                    (Some(("start", begun)), _) => {
                        let (pod, attempt) =
                            begun.split_once(' ').context("a beginning without a binding")?;
                        evidence.starts.entry(pod.to_owned()).or_default().push(attempt.to_owned());
                    }
                    (Some(("end", pod)), Some(index)) => {
                        let finished: &mut BTreeSet<_> = evidence.finished.entry(index).or_default();
                        finished.insert(pod.to_owned());
                    }
                    (Some(("end", _)), None) => {}
                    _ => bail!("{} holds {line:?}", entry.path().display()),
                }
            }
        }
        evidence.members = MEMBERS;
        for entry in std::fs::read_dir(&self.identities)? {
            let entry = entry?;
            let lives = lives(&std::fs::read_to_string(entry.path())?);
            let lives = lives.with_context(|| format!("{} cannot be read", entry.path().display()))?;
            evidence.identities.insert(entry.file_name().to_string_lossy().into_owned(), lives);
        }
        Ok(evidence)
    }
}

fn jobs() -> String {
    format!("/apis/batch/v1/namespaces/{}/jobs", fixture::NAMESPACE)
}

/// The pods of an app, if exactly so many exist and all are ready.
fn replicas(access: &Access, app: &str, wanted: usize) -> Result<Vec<Pod>> {
    let pods: Vec<Pod> = access.list(&format!("{}?labelSelector=app%3D{app}", core("pods")))?;
    let ready = pods.iter().filter(|pod| pod.state() == PodState::Ready).count();
    ensure!(ready == wanted && pods.len() == wanted, "{app} has {} pods, {ready} of them ready", pods.len());
    Ok(pods)
}
