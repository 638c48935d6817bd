//! A confined node and objects that no API validated. Its Node has no label that says so.

use super::*;
use crate::engine::{Found, RunState};
use crate::identity::{Owner, Role, VOLUMES};
use crate::{ImageArchive, ImageOffer, ImageRequest};
use futures::StreamExt;
use gaggle_base::pods::ByteStream;
use gaggle_sched::images::{self, Build, PINS};

fn confined() -> Bench {
    confined_with(Arc::new(NoPeers))
}

/// The owner has had `app:1` since before the node started. Pods use `job:1`, which a registry has.
fn confined_with(peers: Arc<dyn ImagePeers>) -> Bench {
    let bench = bench_as(Confinement::Confined, peers);
    bench.engine.state().registry.push("job:1".into());
    bench
}

fn with_volume(mut volume: Value) -> Value {
    let mut spec = one("job:1");
    volume["name"] = json!("v");
    spec["volumes"] = json!([volume]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
    spec
}

impl Bench {
    async fn until_refused(&self, pod: &str, words: &str) {
        let status = self.group.until_phase(pod, "Failed").await;
        assert!(
            status["reason"] == "NodeConfined" && status["message"].to_string().contains(words),
            "{status}"
        );
        assert!(self.engine.ids(pod, "main").is_empty(), "{pod} still has a container");
    }

    fn id_of(&self, image: &str) -> String {
        self.engine.state().images[image].id.clone()
    }

    async fn offers(&self, name: &str) -> bool {
        let request = ImageRequest { name: name.into(), architecture: String::new(), build: None };
        self.agent.offer_image(&request).await.unwrap().is_some()
    }
}

#[tokio::test]
async fn a_bound_pod_that_would_touch_the_machine_fails_and_can_be_deleted() {
    let bench = confined();
    let mut notes = bench.agent.take_notes().unwrap();
    let owners = tempfile::tempdir().unwrap();
    let made = owners.path().join("made");
    bench.group.pod("path", with_volume(json!({"hostPath": {"path": made}})));
    bench.group.pod("claim", with_volume(json!({"persistentVolumeClaim": {"claimName": "data"}})));
    bench.group.pod("uid", one("job:1"));
    bench.group.change("uid", |pod| pod["metadata"]["uid"] = json!(owners.path()));
    bench.until_refused("path", "hostPath").await;
    bench.until_refused("uid", "the UID").await;
    assert!(std::iter::from_fn(|| notes.try_recv().ok()).any(|note| note.reason == "NodeConfined"));

    let volume =
        json!({"metadata": {"name": "pv"}, "spec": {"hostPath": {"path": made}, "claimRef": {"uid": "1"}}});
    bench.group.put("persistentvolumes", "", "pv", volume);
    let claim = json!({"metadata": {"name": "data", "uid": "1"}, "spec": {"volumeName": "pv"}});
    bench.group.put("persistentvolumeclaims", "default", "data", claim);
    bench.until_refused("claim", "PersistentVolume of the type hostPath").await;
    for pod in ["path", "claim", "uid"] {
        bench.group.delete(pod, 1);
        bench.group.until_gone(pod).await;
    }
    assert_eq!(std::fs::read_dir(owners.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn files_are_never_written_into_what_was_an_empty_dir() {
    let mut bench = confined();
    let owners = tempfile::tempdir().unwrap();
    let settings = json!({"metadata": {"name": "settings"}, "data": {"key": "text"}});
    bench.group.put("configmaps", "default", "settings", settings);
    let through_link = json!({"name": "settings", "items": [{"key": "key", "path": "link/file"}]});
    for (pod, restarts) in [("live", false), ("restarted", true)] {
        bench.group.pod(pod, with_volume(json!({"emptyDir": {}})));
        bench.group.until_phase(pod, "Running").await;
        let id = bench.engine.ids(pod, "main").remove(0);
        let volume = bench.engine.state().mounts[&(id, "/v".into())].clone();
        std::os::unix::fs::symlink(owners.path(), volume.join("link")).unwrap();
        if restarts {
            bench.agent.stop().await;
        }
        bench
            .group
            .change(pod, |pod| pod["spec"]["volumes"] = json!([{"name": "v", "configMap": through_link}]));
        if restarts {
            bench.restart();
        }
        bench.until_refused(pod, "volumes have changed").await;
    }
    assert_eq!(std::fs::read_dir(owners.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn a_key_cannot_lead_out_of_its_volume() {
    let bench = confined();
    let settings = json!({"metadata": {"name": "settings"}, "data": {"../../../key": "text"}});
    bench.group.put("configmaps", "default", "settings", settings);
    bench.group.pod("keys", with_volume(json!({"configMap": {"name": "settings"}})));
    bench.group.until("keys", "refused", |status| status.to_string().contains("without '..'")).await;
    assert!(!bench.dir.path().join("pods/key").exists());
}

#[tokio::test]
async fn input_artifacts_never_share_a_directory_with_files_that_the_agent_writes() {
    let bench = bench();
    let mut spec = with_volume(json!({"downwardAPI": {}}));
    spec["volumes"][0]["name"] = json!(gaggle_workflow::task::INPUTS_VOLUME);
    spec["containers"][0]["volumeMounts"][0]["name"] = spec["volumes"][0]["name"].clone();
    spec["containers"][0]["image"] = json!("app:1");
    bench.group.pod("step", spec);
    bench.group.until_phase("step", "Running").await;
    let id = bench.engine.ids("step", "main").remove(0);
    assert!(!bench.engine.state().mounts[&(id, "/v".into())].ends_with(gaggle_workflow::task::INPUTS_VOLUME));
}

#[tokio::test]
async fn a_privileged_ephemeral_container_is_left_out_and_its_pod_goes_on() {
    let bench = confined();
    let mut notes = bench.agent.take_notes().unwrap();
    bench.group.pod("web", one("job:1"));
    bench.group.until_phase("web", "Running").await;
    let added = json!([
        {"name": "root", "image": "job:1", "securityContext": {"privileged": true}},
        {"name": "plain", "image": "job:1"},
    ]);
    bench.group.change("web", |pod| pod["spec"]["ephemeralContainers"] = added);
    let runs = |status: &Value| status["ephemeralContainerStatuses"][0]["state"]["running"].is_object();
    assert_eq!(
        bench.group.until("web", "debugged", runs).await["ephemeralContainerStatuses"][0]["name"],
        "plain"
    );
    assert!(bench.runs("web") && bench.engine.ids("web", "root").is_empty());
    let mut said = std::iter::from_fn(|| notes.try_recv().ok());
    assert!(said.any(|note| note.reason == "NodeConfined" && note.message.contains("privileged")));
}

#[tokio::test]
async fn a_privileged_pod_from_before_stops_even_without_the_cluster() {
    let mut bench = bench();
    let mut spec = one("app:1");
    spec["hostPID"] = json!(true);
    bench.group.pod("old", spec);
    bench.group.until_phase("old", "Running").await;
    bench.agent.stop().await;
    bench.current.send_replace(false);
    bench.group.set_away(true);
    bench.confinement = Confinement::Confined;
    bench.restart();
    bench.until_engine("its removal", |engine| engine.state().containers.is_empty()).await;
    bench.group.set_away(false);
    bench.until_refused("old", "hostPID").await;
}

#[tokio::test]
async fn an_image_cannot_set_the_agents_labels() {
    let bench = confined();
    bench.engine.state().image_labels.insert(VOLUMES.into(), "owners-database".into());
    bench.group.pod("labelled", one("job:1"));
    bench.group.until("labelled", "refused", |status| status.to_string().contains("reserved label")).await;
    assert_eq!(bench.starts("labelled"), 0);
}

#[test]
fn only_a_pods_own_docker_volumes_are_removed_with_it() {
    let owner = Owner { cluster: "lab".into(), node: NODE.into() };
    let pod = serde_json::from_value(json!({"metadata": {"uid": "u"}})).unwrap();
    let mut labels = owner.labels_for(&pod, &Role::Sandbox, 0);
    labels.insert(VOLUMES.into(), "owners-database,gaggle_u_cache,gaggle_other_cache".into());
    let found =
        Found { id: "c".into(), labels, image_id: String::new(), state: RunState::Created, ips: vec![] };
    assert_eq!(owner.recognise(found).unwrap().volumes, ["gaggle_u_cache"]);
}

#[tokio::test]
async fn the_owners_earlier_images_are_private_until_loaded() {
    let bench = confined();
    bench.group.pod("named", one("app:1"));
    bench.group.until("named", "refused", |status| reason(status) == "ImageNotShared").await;
    bench.group.pod("by-alias", one("app@1"));
    bench.group.pod("by-pin", one("job:1"));
    let pins = json!({"job:1": {"amd64": "app:1"}}).to_string();
    bench.group.change("by-pin", |pod| pod["metadata"]["annotations"] = json!({PINS: pins}));
    for pod in ["by-alias", "by-pin"] {
        bench.group.until(pod, "failing to pull", |status| reason(status) == "ErrImagePull").await;
    }
    for name in ["app:1", "x@app:1"] {
        assert!(!bench.offers(name).await, "{name}");
    }
    assert!(
        bench.agent.image_builds().is_empty() && !bench.agent.images().borrow().contains(&"app:1".into())
    );
    assert!(bench.group.view.read(|store| images::current(store, "app:1", "amd64")).is_none());

    bench.agent.load_image(futures::stream::iter([Ok("app:1".into())]).boxed()).await.unwrap();
    bench.group.until_phase("named", "Running").await;
    bench.engine.add_image("built:1");
    assert!(bench.offers("app:1").await && bench.offers("built:1").await);
    assert!(bench.agent.remove_image("built:1").await.unwrap_err().contains("confined"));
}

/// A peer whose every archive names the owner's tag.
struct Retagging;

#[async_trait::async_trait]
impl ImagePeers for Retagging {
    async fn fetch(&self, _: &str) -> Result<Option<ByteStream>, String> {
        unreachable!()
    }

    async fn fetch_build(&self, _: &ImageRequest, _: &[String]) -> Result<Option<ImageArchive>, String> {
        let manifest = json!([{"Config": "new", "RepoTags": ["app:1"]}]).to_string();
        let mut header = tar::Header::new_gnu();
        header.set_size(manifest.len() as u64);
        let mut archive = tar::Builder::new(Vec::new());
        archive.append_data(&mut header, "manifest.json", manifest.as_bytes()).unwrap();
        let bytes = futures::stream::iter([archive.into_inner()]).boxed();
        Ok(Some(ImageArchive { node: "bob".into(), offer: ImageOffer::default(), bytes }))
    }
}

#[tokio::test]
async fn the_clusters_builds_run_without_moving_the_owners_tags() {
    let bench = confined_with(Arc::new(Retagging));
    let build = Build { id: "sha256:new".into(), architecture: "amd64".into(), version: 1, required: true };
    let own = [("app:1", &build)].into();
    bench.group.view.write(|store| store.apply(&images::publish(store, "bob", &own).into())).unwrap();
    for (pod, image) in [("same-tag", "app:1"), ("other-tag", "tool:1")] {
        bench.group.pod(pod, one(image));
        assert_eq!(bench.image_id_of(pod).await, "sha256:new");
    }
    assert!(bench.agent.remove_image("app:1").await.unwrap_err().contains("confined"));
    assert_eq!(bench.id_of("app:1"), "sha256:app:1");
    assert_eq!(bench.agent.remove_image("tool:1").await, Ok(true));
}
