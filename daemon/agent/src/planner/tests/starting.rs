//! Sandboxes, init containers, images and what they wait for.

use super::*;

#[test]
fn a_pod_comes_up_and_says_so() {
    let mut world = World::new(containers(&["a", "b"], "Always"));
    let first = world.step();
    assert!(matches!(first.actions[..], [Action::StartSandbox { .. }]), "{:?}", first.actions);
    assert_eq!(first.status.phase.as_deref(), Some("Pending"));
    assert_eq!(waiting(&first.status, "a"), "ContainerCreating");
    let status = world.rest();
    assert_eq!(status.phase.as_deref(), Some("Running"));
    assert_eq!(status.pod_ip.as_deref(), Some("172.17.0.9"));
    assert_eq!(status.host_ip.as_deref(), Some("10.0.0.1"));
    assert_eq!(status.qos_class.as_deref(), Some("BestEffort"));
    for type_ in ["PodScheduled", "PodReadyToStartContainers", "Initialized", "ContainersReady", "Ready"] {
        assert_eq!(condition(&status, type_), "True", "{type_}");
    }
    assert!(container(&status, "a").ready && container(&status, "a").started == Some(true));
}

#[test]
fn init_containers_go_first_and_in_order() {
    let mut spec = containers(&["main"], "Never");
    spec["initContainers"] = json!([
        {"name": "one", "image": "app:1"},
        {"name": "side", "image": "app:1", "restartPolicy": "Always"},
        {"name": "two", "image": "app:1"},
    ]);
    let mut world = World::new(spec);
    let first = world.step().status;
    let shown = first
        .init_container_statuses
        .iter()
        .flatten()
        .map(|one| one.state.as_ref()?.waiting.as_ref()?.reason.as_deref());
    assert!(shown.eq([Some("PodInitializing"); 3]), "`kubectl get pods` counts them by that");
    let status = world.rest();
    assert_eq!(waiting(&status, "main"), "PodInitializing");
    assert_eq!(status.phase.as_deref(), Some("Pending"));
    assert_eq!(condition(&status, "Initialized"), "False");
    world.exit("one", 0);
    world.rest();
    world.exit("two", 0);
    let status = world.rest();
    let names: Vec<_> = world.starts.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["one", "side", "two", "main"]);
    assert_eq!(condition(&status, "Initialized"), "True");
    world.exit("main", 0);
    let status = world.rest();
    assert_eq!(status.phase.as_deref(), Some("Succeeded"), "the sidecar is stopped and does not count");
    assert!(world.observed.iter().all(|observed| !observed.is_running()));
}

#[test]
fn a_step_starts_after_a_sidecar_that_succeeded_before_it_was_seen_running() {
    for (is_step, code, starts) in [(true, 0, true), (true, 1, false), (false, 0, false)] {
        let mut spec = containers(&["main"], "Never");
        spec["initContainers"] = json!([{"name": "side", "image": "app:1", "restartPolicy": "Always"}]);
        let mut world = World::new(spec);
        world.pod.metadata.annotations =
            is_step.then(|| [(gaggle_workflow::names::NODE_NAME.into(), "step".into())].into());
        world.step();
        world.step();
        world.exit("side", code);
        let status = world.step().status;
        assert_eq!(world.starts.iter().any(|(name, _)| name == "main"), starts, "{is_step}, {code}");
        assert_eq!(condition(&status, "Initialized") == "True", starts);
    }
}

#[test]
fn images_are_pulled_as_the_policy_says() {
    for (image, policy, pulls, reason) in [
        ("app:1", None, false, "ContainerCreating"),
        ("app:1", Some("Always"), true, "ContainerCreating"),
        ("app:1", Some("Never"), false, "ContainerCreating"),
        ("other:1", None, true, "ContainerCreating"),
        ("other:1", Some("Never"), false, "ErrImageNeverPull"),
        ("other", Some("IfNotPresent"), true, "ContainerCreating"),
        ("bad name", None, false, "InvalidImageName"),
    ] {
        let mut spec = containers(&["a"], "Always");
        spec["containers"][0]["image"] = json!(image);
        spec["containers"][0]["imagePullPolicy"] = json!(policy);
        let plan = World::new(spec).plan();
        let pulled = plan.actions.iter().any(|action| matches!(action, Action::Pull { .. }));
        assert_eq!((pulled, waiting(&plan.status, "a").as_str()), (pulls, reason), "{image} {policy:?}");
    }
}

#[test]
fn a_failed_pull_backs_off_and_recovers() {
    let mut spec = containers(&["a"], "Always");
    spec["containers"][0]["image"] = json!("other:1");
    let mut world = World::new(spec);
    world.pulls_fail = true;
    let status = world.rest();
    assert_eq!(waiting(&status, "a"), "ErrImagePull");
    world.wait(4);
    let plan = world.step();
    assert_eq!(waiting(&plan.status, "a"), "ImagePullBackOff");
    assert_eq!(plan.wake_at, Some(at(10)));
    world.pulls_fail = false;
    let image = Image { id: "sha256:o".into(), names: vec!["other:1".into()], digests: vec![], bytes: 1 };
    world.images = ImageIndex::pulled(&[image]);
    assert_eq!(world.rest().phase.as_deref(), Some("Running"));
}

#[test]
fn an_image_that_is_named_by_tag_and_digest_is_found_again() {
    let mut spec = containers(&["a"], "Always");
    spec["containers"][0]["image"] = json!("docker.io/library/nginx:1.25@sha256:00");
    let mut world = World::new(spec);
    let (names, digests) = (vec!["nginx:1.25".into()], vec!["nginx@sha256:00".into()]);
    world.images = ImageIndex::pulled(&[Image { id: "sha256:n".into(), names, digests, bytes: 1 }]);
    let plan = world.plan();
    assert!(!plan.actions.iter().any(|action| matches!(action, Action::Pull { .. })), "{:?}", plan.actions);
    assert_eq!(world.rest().phase.as_deref(), Some("Running"));
}

#[test]
fn a_missing_config_map_is_named_until_it_is_there() {
    let mut spec = containers(&["a"], "Always");
    spec["containers"][0]["envFrom"] = json!([{"configMapRef": {"name": "settings"}}]);
    let mut world = World::new(spec);
    let status = world.rest();
    assert_eq!(waiting(&status, "a"), "CreateContainerConfigError");
    let state = container(&status, "a").state.clone().unwrap();
    assert_eq!(state.waiting.unwrap().message.as_deref(), Some("configmap \"settings\" not found"));
    let key = Key::of::<k8s_openapi::api::core::v1::ConfigMap>("default", "settings");
    let value = json!({"metadata": {"name": "settings", "uid": "s"}, "data": {"A": "1"}});
    world.put(key, value);
    assert_eq!(world.rest().phase.as_deref(), Some("Running"));
}
