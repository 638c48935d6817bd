use super::*;
use crate::controller::harness::World;
use crate::state::Key;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim};

fn plain() -> Value {
    json!({
        "metadata": {"name": "web.1", "namespace": "default", "uid": "0a-1"},
        "spec": {"volumes": [{"name": "tmp", "emptyDir": {}}], "containers": [{"name": "main", "image": "app"}]},
    })
}

/// Checks a plain pod with one field set.
fn check_with(path: &str, value: &Value) -> Result<(), Violation> {
    let mut pod = plain();
    let field = path.split('/').fold(&mut pod, |parent, step| match step.parse::<usize>() {
        Ok(index) => &mut parent[index],
        Err(_) => &mut parent[step],
    });
    field.clone_from(value);
    check_pod(&serde_json::from_value(pod).unwrap())
}

#[test]
fn what_would_touch_the_machine_is_refused() {
    let privileged = json!([{"name": "debug", "securityContext": {"privileged": true}}]);
    let shared_mount = json!([{"name": "tmp", "mountPath": "/t", "mountPropagation": "Bidirectional"}]);
    let twice = json!([{"name": "v", "emptyDir": {}}, {"name": "v", "configMap": {"name": "c"}}]);
    let to_loopback = json!({"host": "127.0.0.1", "port": 80});
    for (path, value, words) in [
        ("spec/hostNetwork", json!(true), "host namespaces"),
        ("spec/volumes/0/hostPath", json!({"path": "/"}), "hostPath volumes"),
        ("spec/containers/0/ports", json!([{"containerPort": 80, "hostPort": 80}]), "hostPort"),
        ("spec/initContainers", privileged.clone(), "privileged"),
        ("spec/ephemeralContainers", privileged, "privileged"),
        ("metadata/uid", json!(".."), "the UID"),
        ("metadata/uid", json!("/etc"), "the UID"),
        ("metadata/namespace", json!("a/b"), "the namespace"),
        ("metadata/name", json!("a?b"), "the pod name"),
        ("spec/volumes/0/name", json!("../../x"), "the volume name"),
        ("spec/volumes/0/name", json!(".kube-api-access"), "the volume name"),
        ("spec/volumes/0/name", json!("v.files"), "the volume name"),
        ("spec/volumes/0/name", json!(""), "the volume name"),
        ("spec/volumes", twice, "\"v\" is used twice"),
        ("spec/containers/0/name", json!("../x"), "the container name"),
        ("spec/containers/0/name", json!("POD"), "the container name"),
        ("spec/initContainers", json!([{"name": "main"}]), "\"main\" is used twice"),
        ("spec/volumes/0/nfs", json!({"server": "nas", "path": "/"}), "NFS"),
        ("spec/runtimeClassName", json!("nvidia"), "RuntimeClass"),
        ("spec/containers/0/volumeMounts", shared_mount, "Bidirectional"),
        ("spec/containers/0/resources/limits", json!({GPU_RESOURCE: "1"}), "GPU"),
        ("spec/containers/0/startupProbe/httpGet", to_loopback.clone(), "sets host"),
        ("spec/containers/0/livenessProbe/tcpSocket", to_loopback.clone(), "sets host"),
        ("spec/containers/0/readinessProbe/httpGet", to_loopback.clone(), "sets host"),
        ("spec/containers/0/lifecycle/postStart/httpGet", to_loopback.clone(), "sets host"),
        ("spec/containers/0/lifecycle/preStop/httpGet", to_loopback, "sets host"),
    ] {
        let refusal = check_with(path, &value).expect_err(path).to_string();
        assert!(refusal.contains(words), "{path}: {refusal}");
    }
}

#[test]
fn ordinary_pods_and_the_empty_fields_of_charts_pass() {
    for (path, value) in [
        ("metadata", json!({})),
        ("spec/runtimeClassName", json!("")),
        ("spec/containers/0/securityContext", json!({"runAsUser": 0, "capabilities": {"add": ["CHOWN"]}})),
        ("spec/containers/0/livenessProbe/httpGet", json!({"host": "", "port": 80})),
        ("spec/containers/0/resources/limits", json!({GPU_RESOURCE: "0", "cpu": "1"})),
        ("spec/containers/0/volumeMounts", json!([{"name": "tmp", "mountPath": "/t", "subPath": "a"}])),
    ] {
        assert_eq!(check_with(path, &value), Ok(()), "{path}");
    }
}

/// `desk-1` is confined.
fn open_and_confined() -> World {
    let mut world = World::with_nodes(1, 2);
    world.reports.get_mut("desk-1").unwrap().labels.insert(CONFINED_LABEL.into(), "true".into());
    world.reconcile_nodes();
    world.run();
    world
}

#[test]
fn the_scheduler_keeps_refused_pods_off_a_confined_node_and_says_why() {
    let mut world = open_and_confined();
    let node = Key::of::<Node>("", "desk-1");
    world.edit(&node, |node| node["metadata"]["labels"][CONFINED_LABEL] = json!("false"));
    world.reconcile_nodes();
    let size = json!({"storage": "1Gi"});
    let volume = json!({"hostPath": {"path": "/home"}, "capacity": size, "accessModes": ["ReadWriteOnce"]});
    world.create::<PersistentVolume>("", "home", json!({"spec": volume}));
    let claim = json!({"volumeName": "home", "storageClassName": "", "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": size}});
    world.create::<PersistentVolumeClaim>("default", "home", json!({"spec": claim}));
    let mut create = |name: &str, mut spec: Value| {
        spec["containers"] = json!([{"name": "main", "image": "app"}]);
        world.create::<Pod>("default", name, json!({"spec": spec}))
    };
    let there = json!({"kubernetes.io/hostname": "desk-1"});
    let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "home"}}]);
    // The first two differ in nothing else that the scheduler reads.
    let refused = create("a", json!({"nodeSelector": there, "hostPID": true}));
    let plain = create("b", json!({"nodeSelector": there}));
    let claiming = create("c", json!({"nodeSelector": there, "volumes": volumes}));
    let free = create("d", json!({"hostPID": true}));
    world.run();
    assert_eq!(world.value(&plain)["spec"]["nodeName"], "desk-1");
    assert_eq!(world.value(&free)["spec"]["nodeName"], "desk-0");
    for (pod, why) in [(refused, "the pod violates PodSecurity baseline"), (claiming, "a claim is bound to")]
    {
        let status = world.value(&pod)["status"].to_string();
        assert!(status.contains(&format!("1 node(s) were confined, and {why}")), "{status}");
    }
}

#[test]
fn a_daemon_set_skips_a_node_that_would_refuse_its_pod() {
    let mut world = open_and_confined();
    let labels = json!({"app": "agent"});
    let pod = json!({"hostPID": true, "containers": [{"name": "main", "image": "app"}]});
    let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
    let set = world.create::<DaemonSet>("default", "agent", json!({"spec": spec}));
    world.run();
    let nodes: Vec<_> = world.pods().into_iter().map(|(_, pod)| pod.spec.unwrap().node_name).collect();
    assert_eq!(nodes, [Some("desk-0".to_owned())]);
    assert_eq!(world.value(&set)["status"]["desiredNumberScheduled"], 1);
    assert!(world.said("NodeConfined")[0].contains("hostPID"));
}
