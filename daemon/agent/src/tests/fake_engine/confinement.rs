//! A confined node and objects that no API validated. Its Node has no label that says so.

use super::images::Holders;
use super::*;
use crate::engine::{Found, RunState};
use crate::identity::{Owner, Role, VOLUMES};
use gaggle_sched::images::names;

fn confined() -> Bench {
    confined_with(Arc::new(NoPeers))
}

/// Pods use `job:1`, which a registry has.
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

    pub(super) fn id_of(&self, image: &str) -> String {
        self.engine.state().images[image].id.clone()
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
        bench.group.remove(pod, 1).await;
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
        bench.group.run(pod, with_volume(json!({"emptyDir": {}}))).await;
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
    bench.group.run("step", spec).await;
    let id = bench.engine.ids("step", "main").remove(0);
    assert!(!bench.engine.state().mounts[&(id, "/v".into())].ends_with(gaggle_workflow::task::INPUTS_VOLUME));
}

#[tokio::test]
async fn a_privileged_ephemeral_container_is_left_out_and_its_pod_goes_on() {
    let bench = confined();
    let mut notes = bench.agent.take_notes().unwrap();
    bench.group.run("web", one("job:1")).await;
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
    bench.group.run("old", spec).await;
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
async fn a_peers_archive_moves_no_tag_of_the_owners() {
    let bench = confined_with(Arc::new(Holders(&["own:1=new"])));
    bench.engine.add_build("own:1", "own");
    bench.group.pod("job", one(&names::for_all("tool:1")));
    assert_eq!(bench.image_id_of("job").await, "sha256:new");
    assert_eq!(bench.id_of("own:1"), "sha256:own");
}
