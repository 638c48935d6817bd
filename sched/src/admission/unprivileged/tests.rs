use super::*;
use crate::controller::harness::World;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding};

fn world_allowing(list: &str) -> World {
    let mut world = World::new(1);
    world.create::<Namespace>(
        "",
        "kube-system",
        json!({"metadata": {"annotations": {ALLOWED_MOUNTS: list}}}),
    );
    world
}

fn pod(mut spec: Value, mut container: Value) -> Pod {
    container["name"] = "c".into();
    spec["containers"] = json!([container]);
    serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "ben"}, "spec": spec})).unwrap()
}

fn mounting(mut source: Value, mut mount: Value) -> Pod {
    source["name"] = "v".into();
    mount["name"] = "v".into();
    mount["mountPath"] = "/m".into();
    pod(json!({"volumes": [source]}), json!({"volumeMounts": [mount]}))
}

fn refusal(store: &Store, pod: &Pod) -> String {
    check(store, pod).err().map(|refusal| refusal.to_string()).unwrap_or_default()
}

#[test]
fn a_refused_mount_names_the_entry_that_allows_it() {
    let list = "/cvmfs\n/data/sub:rw\n/data\nnas:/export\n";
    let world = world_allowing(list);
    let path = |path: &str| json!({"hostPath": {"path": path}});
    let export = |server: &str, path: &str| json!({"nfs": {"server": server, "path": path}});
    let (read, write) = (json!({"readOnly": true}), json!({}));
    for (source, mount, entry) in [
        (path("/cvmfs/cms.cern.ch/"), &read, ""),
        (path("//data/./sub/x"), &write, ""),
        (export("nas", "/export/"), &read, ""),
        (path("/"), &read, "/"),
        (path("/cvmfs2"), &read, "/cvmfs2"),
        (path("/data"), &write, "/data:rw"),
        (path("/data"), &json!({"readOnly": true, "recursiveReadOnly": "Disabled"}), "/data:rw"),
        (path("/export"), &read, "/export"),
        (export("nas", "/export/link"), &read, "nas:/export/link"),
        (export("nas", "/export"), &write, "nas:/export:rw"),
        (export("other", "/cvmfs"), &read, "other:/cvmfs"),
    ] {
        let pod = mounting(source.clone(), mount.clone());
        let said = refusal(&world.store, &pod);
        assert_eq!(said.is_empty(), entry.is_empty(), "{source}: {said}");
        assert!(said.is_empty() || said.ends_with(&format!("allow-mount {entry}`")), "{said}");
        assert_eq!(refusal(&world_allowing(&format!("{list}{entry}")).store, &pod), "", "{entry}");
    }
    for invalid in ["/cvmfs/../home", "cvmfs", "/cvmfs/a\n/", "/home:rw"] {
        assert!(
            refusal(&world.store, &mounting(path(invalid), read.clone())).contains("cannot mount"),
            "{invalid}"
        );
    }
    assert!(refusal(&world.store, &mounting(path("/a; rm b"), read)).ends_with("allow-mount '/a; rm b'`"));
}

#[test]
fn a_directory_is_reached_from_the_outermost_entry() {
    let pod = mounting(json!({"hostPath": {"path": "/data/sub/x"}}), json!({"readOnly": true}));
    let volume = claims::pod_volumes(&pod).next().unwrap();
    let found = host_directory(&world_allowing("/data/sub\n/data").store, &pod, volume);
    assert_eq!(found, Ok(Some(HostDirectory { root: "/data".into(), below: "sub/x".into() })));
}

#[test]
fn the_list_begins_with_cvmfs_and_can_be_emptied() {
    let mut list = AllowedMounts::from_annotation(None);
    list.insert("/cvmfs/:rw".parse().unwrap());
    assert_eq!(list.to_string(), "/cvmfs:rw\n");
    assert!(list.remove(&"/cvmfs".parse().unwrap()) && !list.remove(&"/cvmfs".parse().unwrap()));
    assert_eq!(AllowedMounts::from_annotation(Some(&list.to_string())), list);
}

#[test]
fn what_reaches_the_node_or_displaces_others_is_refused() {
    let mut world = world_allowing("");
    for (name, verb, resource) in
        [("viewer", "list", "nodes"), ("reader", "get", "secrets"), ("writer", "create", "pods")]
    {
        let rules = json!([{"apiGroups": [""], "resources": [resource], "verbs": [verb]}]);
        world.create::<ClusterRole>("", name, json!({"rules": rules}));
        let binding = json!({"roleRef": {"apiGroup": "", "kind": "ClusterRole", "name": name},
            "subjects": [{"kind": "ServiceAccount", "name": name, "namespace": "ben"}]});
        world.create::<ClusterRoleBinding>("", name, binding);
    }
    let none = || json!({});
    let repelling = |mut term: Value| {
        term["topologyKey"] = "kubernetes.io/hostname".into();
        json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}})
    };
    assert_eq!(refusal(&world.store, &pod(repelling(json!({"namespaces": ["ben"]})), none())), "");
    let shared_mount = json!([{"name": "v", "mountPath": "/m", "mountPropagation": "Bidirectional"}]);
    for (spec, container, words) in [
        (json!({"hostNetwork": true}), none(), "host namespaces"),
        (none(), json!({"securityContext": {"privileged": true}}), "privileged"),
        (none(), json!({"livenessProbe": {"httpGet": {"host": "127.0.0.1", "port": 2375}}}), "probe or hook"),
        (none(), json!({"volumeMounts": shared_mount}), "Bidirectional"),
        (json!({"priorityClassName": "system-node-critical"}), none(), "PriorityClass"),
        (repelling(json!({"namespaces": ["ann"]})), none(), "anti-affinity"),
        (repelling(json!({"namespaceSelector": {}})), none(), "anti-affinity"),
        (json!({"serviceAccountName": "writer"}), none(), "ServiceAccount writer"),
        (json!({"serviceAccount": "reader"}), none(), "ServiceAccount reader"),
    ] {
        let said = refusal(&world.store, &pod(spec, container));
        assert!(said.contains(words) && said.contains("kubectl label namespace ben "), "{words}: {said}");
    }
    let gpu = json!({"resources": {"limits": {"nvidia.com/gpu": "1"}}});
    assert_eq!(refusal(&world.store, &pod(json!({"serviceAccountName": "viewer"}), gpu)), "");
}
