//! Persistent volumes: mounts, the drain before a terminal phase, and local directories.

use super::*;
use gaggle_base::pods::PodRef;
use gaggle_base::storage::{DrainError, PodStorage};
use gaggle_sched::claims::{LOCAL_DRIVER, SHARED_DRIVER, VOLUMES};
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;

/// Calls wait while their result is `None`.
pub(crate) struct FakeStorage {
    dir: tempfile::TempDir,
    mount: watch::Sender<Option<Result<(), String>>>,
    drain: watch::Sender<Option<Result<(), DrainError>>>,
    broken: Mutex<Option<String>>,
}

impl FakeStorage {
    pub(super) fn new() -> Self {
        let (mount, drain) = (watch::Sender::new(Some(Ok(()))), watch::Sender::new(None));
        Self { dir: tempfile::tempdir().unwrap(), mount, drain, broken: Mutex::default() }
    }
}

#[async_trait::async_trait]
impl PodStorage for FakeStorage {
    async fn mount(&self, _: &PodRef, handle: &str) -> Result<PathBuf, String> {
        assert_eq!(handle, "pvc-1");
        self.mount.subscribe().wait_for(Option::is_some).await.unwrap().clone().unwrap()?;
        Ok(self.dir.path().into())
    }

    async fn drain(&self, _: &PodRef) -> Result<(), DrainError> {
        self.drain.subscribe().wait_for(Option::is_some).await.unwrap().clone().unwrap()
    }

    fn broken(&self, _: &PodRef) -> Option<String> {
        self.broken.lock().unwrap().clone()
    }
}

impl Bench {
    fn volume(&self, driver: &str, node: &str, phase: &str) {
        let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]});
        let spec = json!({"csi": {"driver": driver, "volumeHandle": "pvc-1"}, "claimRef": {"uid": "1"},
            "persistentVolumeReclaimPolicy": "Delete", "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
        let volume = json!({"metadata": {"name": "pvc-1"}, "spec": spec, "status": {"phase": phase}});
        self.group.put("persistentvolumes", "", "pvc-1", volume);
        let claim = json!({"metadata": {"name": "data", "uid": "1"}, "spec": {"volumeName": "pvc-1"}});
        self.group.put("persistentvolumeclaims", "default", "data", claim);
    }

    fn writer(&self) {
        let mut spec = with_policy("Never");
        spec["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
        spec["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/all"}, {"name": "v", "mountPath": "/part", "subPath": "a/b"}]);
        self.group.pod("writer", spec);
    }

    /// Runs a pod with a shared volume and returns its container's id.
    async fn running_writer(&self) -> String {
        self.volume(SHARED_DRIVER, NODE, "Bound");
        self.writer();
        self.group.until_phase("writer", "Running").await;
        self.engine.ids("writer", "main").remove(0)
    }

    async fn until_waiting(&self, words: &str) {
        let says =
            |status: &Value| status["containerStatuses"][0]["state"]["waiting"].to_string().contains(words);
        self.group.until("writer", words, says).await;
    }

    async fn until_draining(&self) {
        self.until_engine("the drain", |_| self.storage.drain.receiver_count() == 1).await;
        let ended = |status: &Value| status["containerStatuses"][0]["state"]["terminated"].is_object();
        assert_eq!(self.group.until("writer", "ended", ended).await["phase"], "Running");
    }
}

fn is_disrupted(status: &Value) -> bool {
    status["conditions"].as_array().unwrap().iter().any(|one| one["type"] == "DisruptionTarget")
}

#[tokio::test]
async fn a_pod_succeeds_only_after_its_drain_even_across_a_restart() {
    let mut bench = bench();
    let id = bench.running_writer().await;
    let root = bench.storage.dir.path().canonicalize().unwrap();
    assert_eq!(bench.engine.state().mounts[&(id.clone(), "/all".into())], root);
    assert_eq!(bench.engine.state().mounts[&(id.clone(), "/part".into())], root.join("a/b"));
    bench.engine.exit(&id, 0);
    bench.until_draining().await;
    bench.agent.stop().await;
    bench.restart();
    bench.until_draining().await;
    bench.storage.drain.send_replace(Some(Ok(())));
    bench.group.until_phase("writer", "Succeeded").await;
    bench.group.remove("writer", 1).await;
    assert!(root.join("a/b").is_dir(), "the volume outlives the pod");
}

#[tokio::test]
async fn a_failed_drain_fails_a_pod_that_exited_with_zero() {
    for (error, disrupted) in
        [(DrainError::Failed("full".into()), false), (DrainError::Disrupted("lost".into()), true)]
    {
        let bench = bench();
        bench.storage.drain.send_replace(Some(Err(error.clone())));
        bench.engine.exit(&bench.running_writer().await, 0);
        bench.until_engine("no sandbox", |engine| engine.ids("writer", "POD").is_empty()).await;
        let status = bench.group.until_phase("writer", "Failed").await;
        assert_eq!((&status["message"], is_disrupted(&status)), (&json!(error.to_string()), disrupted));
    }
}

#[tokio::test]
async fn a_dead_mount_stops_the_pod_as_disrupted() {
    let bench = bench();
    bench.running_writer().await;
    tokio::time::sleep(Duration::from_millis(200)).await;
    *bench.storage.broken.lock().unwrap() = Some("the mount died".into());
    let status = bench.group.until_phase("writer", "Failed").await;
    assert!(status["message"] == "the mount died" && is_disrupted(&status) && !bench.runs("writer"));
}

#[tokio::test]
async fn a_stuck_drain_or_mount_does_not_block_deletion() {
    let bench = bench();
    bench.engine.exit(&bench.running_writer().await, 0);
    bench.until_draining().await;
    bench.group.remove("writer", 1).await;

    bench.storage.mount.send_replace(None);
    bench.writer();
    bench.until_engine("the mount", |_| bench.storage.mount.receiver_count() == 1).await;
    bench.group.remove("writer", 1).await;
}

#[tokio::test]
async fn a_container_waits_for_its_claim_and_its_mount() {
    let bench = bench();
    bench.writer();
    bench.until_waiting("not found").await;
    bench.volume(LOCAL_DRIVER, "other", "Bound");
    bench.until_waiting("excludes this node").await;
    bench.volume("disk.example.com", NODE, "Bound");
    bench.until_waiting("unsupported type").await;
    bench.storage.mount.send_replace(Some(Err("no FUSE".into())));
    bench.volume(SHARED_DRIVER, NODE, "Bound");
    bench.until_waiting("no FUSE").await;
    bench.storage.mount.send_replace(Some(Ok(())));
    bench.group.until_phase("writer", "Running").await;
}

#[tokio::test]
async fn a_local_directory_lasts_until_its_released_volume_is_deleted() {
    let bench = bench();
    bench.volume(LOCAL_DRIVER, NODE, "Bound");
    bench.writer();
    bench.group.until_phase("writer", "Running").await;
    bench.group.remove("writer", 1).await;
    let dir = bench.dir.path().join("volumes/pvc-1");
    assert!(dir.join("a/b").is_dir());
    bench.volume(LOCAL_DRIVER, NODE, "Released");
    let volume =
        || bench.group.view.read(|store| store.list(&VOLUMES, None).next().unwrap().1.value().clone());
    bench
        .until_engine("the note", |_| volume()["metadata"]["annotations"]["gaggle.dev/kept"].is_string())
        .await;
    assert!(dir.join("a/b").is_dir());
    let mut deleted = volume();
    deleted["metadata"]["deletionTimestamp"] = json!(gaggle_base::now());
    bench.group.put("persistentvolumes", "", "pvc-1", deleted);
    bench.until_engine("the deletion", |_| bench.group.view.read(|store| store.count(&VOLUMES)) == 0).await;
    assert!(!dir.exists());
}
