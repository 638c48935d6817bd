//! What a container needs before it is made: its image, its volumes' paths, and a user that it may run as.

use super::*;

/// What a pod that cannot start says of itself.
fn waits_for(status: &Value) -> (String, String) {
    let waiting = &status["containerStatuses"][0]["state"]["waiting"];
    let text = |field: &str| waiting[field].as_str().unwrap_or_default().to_owned();
    (text("reason"), text("message"))
}

impl Bench {
    async fn until_config_error(&self, pod: &str) -> String {
        let is_wrong = |status: &Value| waits_for(status).0 == "CreateContainerConfigError";
        waits_for(&self.group.until(pod, "refused", is_wrong).await).1
    }
}

#[tokio::test]
async fn a_sub_path_is_made_where_it_is_missing_and_leads_nowhere_outside_its_volume() {
    let bench = bench();
    let shared = tempfile::tempdir().unwrap();
    let pod = |sub_path: &str| {
        let mut spec = one("app:1");
        spec["volumes"] = json!([{"name": "data", "hostPath": {"path": shared.path()}}]);
        spec["containers"][0]["volumeMounts"] = json!([
            {"name": "data", "mountPath": "/all"}, {"name": "data", "mountPath": "/part", "subPath": sub_path}
        ]);
        spec
    };
    bench.group.run("web", pod("runs/7")).await;
    let id = bench.engine.ids("web", "main").remove(0);
    let mounted = bench.engine.state().mounts[&(id, "/part".to_owned())].clone();
    assert_eq!(mounted, shared.path().canonicalize().unwrap().join("runs/7"));
    // A container that has the whole volume puts something there for the next.
    std::os::unix::fs::symlink("/etc", shared.path().join("planted")).unwrap();
    bench.group.pod("caught", pod("planted"));
    let why = bench.until_config_error("caught").await;
    assert_eq!(why, "failed to prepare subPath for volumeMount \"data\" of container \"main\"");
    assert!(bench.engine.ids("caught", "main").is_empty());
    bench.agent.stop().await;
}

#[tokio::test]
async fn a_file_that_its_config_map_gets_after_the_pod_is_mounted_once_it_is_there() {
    let bench = bench();
    let settings = |data: Value| {
        let value = json!({"metadata": {"name": "settings", "uid": "s"}, "data": data});
        bench.group.put("configmaps", "default", "settings", value);
    };
    let pod = |optional: bool| {
        let mut spec = one("app:1");
        spec["volumes"] = json!([{"name": "v", "configMap": {"name": "settings", "optional": optional}}]);
        spec["containers"][0]["volumeMounts"] =
            json!([{"name": "v", "mountPath": "/extra.conf", "subPath": "extra.conf"}]);
        spec
    };
    let mounted = |pod: &str| {
        let id = bench.engine.ids(pod, "main").pop().unwrap();
        bench.engine.state().mounts[&(id, "/extra.conf".to_owned())].clone()
    };
    settings(json!({"other.conf": "a"}));
    bench.group.pod("waits", pod(false));
    bench.group.pod("does-without", pod(true));
    let why = bench.until_config_error("waits").await;
    assert_eq!(why, "volume \"v\" holds no \"extra.conf\" (subPath): the container starts when it does");
    bench.group.until_phase("does-without", "Running").await;
    assert!(mounted("does-without").is_dir(), "as in Kubernetes");
    settings(json!({"extra.conf": "b"}));
    bench.group.until_phase("waits", "Running").await;
    // The other one finds it when it starts again.
    bench.engine.exit(&bench.engine.ids("does-without", "main").remove(0), 1);
    bench.until_engine("a restart", |_| bench.starts("does-without") == 2).await;
    for pod in ["waits", "does-without"] {
        assert_eq!(std::fs::read_to_string(mounted(pod)).unwrap(), "b", "{pod}");
    }
    bench.agent.stop().await;
}

#[tokio::test]
async fn what_must_not_run_as_root_is_not_started_when_its_image_would() {
    let bench = bench();
    bench.engine.add_image("own:1");
    bench.engine.state().users.insert("own:1".into(), "1000".into());
    for (name, image) in [("root", "app:1"), ("own", "own:1")] {
        let mut spec = one(image);
        spec["securityContext"] = json!({"runAsNonRoot": true});
        bench.group.pod(name, spec);
    }
    bench.group.until_phase("own", "Running").await;
    let why = bench.until_config_error("root").await;
    assert!(
        why.starts_with("container has runAsNonRoot and image will run as root (pod: \"root_default("),
        "{why}"
    );
    assert!(bench.engine.ids("root", "main").is_empty());
    bench.agent.stop().await;
}

#[tokio::test]
async fn a_private_image_is_pulled_with_the_secrets_of_its_pod() {
    let bench = bench();
    let image = "lab:5000/skim:1".to_owned();
    bench.engine.state().registry.push(image.clone());
    bench.engine.state().passwords.insert(image.clone(), "right".into());
    for (name, password) in [("old", "wrong"), ("new", "right")] {
        let auths = json!({"auths": {"lab:5000": {"username": name, "password": password}}}).to_string();
        let secret = k8s_openapi::ByteString(auths.into_bytes());
        bench.group.put(
            "secrets",
            "default",
            name,
            json!({"metadata": {"name": name, "uid": name}, "type": "kubernetes.io/dockerconfigjson",
                "data": {".dockerconfigjson": secret}}),
        );
    }
    let pod = |secrets: &[&str]| {
        let mut spec = one(&image);
        spec["imagePullSecrets"] = secrets.iter().map(|name| json!({"name": name})).collect();
        spec
    };
    let mut notes = bench.agent.take_notes().unwrap();
    bench.group.pod("nobody", pod(&["gone"]));
    let failed = |status: &Value| waits_for(status).0 == "ErrImagePull";
    let (_, why) = waits_for(&bench.group.until("nobody", "refused", failed).await);
    assert!(why.contains("no basic auth credentials"), "{why}");
    bench.group.run("somebody", pod(&["old", "new"])).await;
    let asked: Vec<_> =
        bench.engine.state().calls.iter().filter(|call| call.starts_with("pull")).cloned().collect();
    assert_eq!(
        asked,
        [format!("pull {image}"), format!("pull {image} as old"), format!("pull {image} as new")]
    );
    let mut told = Vec::new();
    while let Ok(note) = notes.try_recv() {
        told.push((note.reason, note.message));
    }
    let missing =
        "Unable to retrieve some image pull secrets (gone); attempting to pull the image may not succeed.";
    assert!(told.contains(&("FailedToRetrieveImagePullSecret".to_owned(), missing.to_owned())), "{told:?}");
    assert!(!format!("{told:?}").contains("right"));
    bench.agent.stop().await;
}
