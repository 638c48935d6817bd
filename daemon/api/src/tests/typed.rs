//! Clients in Go: what they read into types and write back, as JSON and as protobuf.

use super::protobuf::{enveloped, number, sized};
use super::server::{Server, token_of};
use gaggle_sched::state::{Key, Resource};
use serde_json::{Value, json};

const PODS: &str = "/api/v1/namespaces/default/pods";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

/// A pod's specification as people type it.
fn typed() -> Value {
    let resources = json!({"requests": {"cpu": "0.5", "memory": "1024Mi"}, "limits": {}});
    let container = json!({"name": "a", "image": "i", "args": [], "env": [{"name": "A", "value": ""}],
        "resources": resources, "volumeMounts": [{"name": "v", "mountPath": "/v", "readOnly": false}]});
    json!({"hostNetwork": false, "nodeSelector": {}, "restartPolicy": "Never",
        "volumes": [{"name": "v", "emptyDir": {}}], "containers": [container]})
}

/// Collections, objects for them, and where their pods' specification stands.
fn objects() -> [(&'static str, Value, &'static str); 4] {
    let mut lasting = typed();
    lasting["restartPolicy"] = "Always".into();
    let template = json!({"metadata": {"labels": {"app": "a"}}, "spec": lasting});
    let of_template = json!({"selector": {"matchLabels": {"app": "a"}}, "template": template});
    let object = |version: &str, kind: &str, spec: &Value| json!({"apiVersion": version, "kind": kind, "metadata": {"name": "a"}, "spec": spec});
    let job = json!({"template": {"metadata": {}, "spec": typed()}});
    [
        (PODS, object("v1", "Pod", &typed()), "/spec"),
        ("/apis/batch/v1/namespaces/default/jobs", object("batch/v1", "Job", &job), "/spec/template/spec"),
        (DEPLOYMENTS, object("apps/v1", "Deployment", &of_template), "/spec/template/spec"),
        (
            "/apis/apps/v1/namespaces/default/statefulsets",
            object("apps/v1", "StatefulSet", &of_template),
            "/spec/template/spec",
        ),
    ]
}

#[tokio::test]
async fn what_is_read_and_written_back_has_not_changed() {
    let server = Server::start().await;
    for (path, object, at) in objects() {
        let made = server.post(path, &object).await;
        assert_eq!(made.code, 201, "{}", made.json());
        let made = made.json();
        let spec = made.pointer(at).unwrap();
        // As Go writes it again.
        let container = &spec["containers"][0];
        assert_eq!(container["resources"], json!({"requests": {"cpu": "500m", "memory": "1Gi"}}), "{path}");
        assert_eq!((container.get("args"), &container["env"]), (None, &json!([{"name": "A"}])), "{path}");
        assert_eq!(container["volumeMounts"][0], json!({"name": "v", "mountPath": "/v"}), "{path}");
        assert_eq!((spec.get("hostNetwork"), &spec["volumes"][0]["emptyDir"]), (None, &json!({})), "{path}");
        // What Go writes of every object besides.
        let mut back = made.clone();
        if let Some(template) = back.pointer_mut("/spec/template/metadata") {
            template["creationTimestamp"] = Value::Null;
        }
        let put = server.put(&format!("{path}/a"), &back).await;
        assert_eq!((put.code, put.json()), (200, made), "{path}");
    }
    // And so with the manifest itself.
    let (path, object, _) = objects().into_iter().nth(2).unwrap();
    let before = server.get(&format!("{path}/a")).await.json();
    let put = server.call("PUT", &format!("{path}/a"), "application/json", object.to_string()).await;
    assert_eq!(put.json()["spec"], before["spec"]);
    assert_eq!(put.json()["metadata"]["generation"], 1);
}

#[tokio::test]
async fn what_an_earlier_build_stored_as_it_was_typed_can_be_edited() {
    let server = Server::start().await;
    let patch = json!({"metadata": {"labels": {"b": "c"}}}).to_string();
    for ((path, mut object, at), resource) in
        objects().into_iter().zip(["pods", "jobs.batch", "deployments.apps", "statefulsets.apps"])
    {
        object["metadata"] = json!({"name": "a", "namespace": "default", "uid": "u"});
        let stored = object.pointer(at).unwrap().clone();
        let key = Key::new(Resource::fixed(resource), "default", "a");
        server.insert(key, object);
        let path = format!("{path}/a");
        let answer = server.call("PATCH", &path, "application/merge-patch+json", patch.clone()).await;
        let edited = answer.json();
        assert_eq!((answer.code, &edited["metadata"]["labels"]["b"]), (200, &json!("c")), "{edited}");
        for field in ["/containers/0/args", "/containers/0/env", "/containers/0/resources", "/hostNetwork"] {
            let now = edited.pointer(at).unwrap().pointer(field);
            assert_eq!(now, stored.pointer(field), "{path}: controllers would take it for another template");
        }
    }
}

#[tokio::test]
async fn what_is_fixed_and_was_stored_with_empty_maps_can_be_labelled() {
    let server = Server::start().await;
    let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "example.com/disk",
        "parameters": {}, "metadata": {"name": "a", "uid": "u"}});
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "immutable": true, "data": {"a": "b"},
        "binaryData": {}, "metadata": {"name": "a", "namespace": "default", "uid": "v"}});
    for (resource, namespace, path, object) in [
        ("storageclasses.storage.k8s.io", "", "/apis/storage.k8s.io/v1/storageclasses/a", class),
        ("configmaps", "default", "/api/v1/namespaces/default/configmaps/a", map),
    ] {
        let key = Key::new(Resource::fixed(resource), namespace, "a");
        server.insert(key, object);
        let patch = json!({"metadata": {"labels": {"b": "c"}}});
        let answer = server.merge(path, &patch).await;
        assert_eq!(answer.code, 200, "{}", answer.json());
    }
}

#[tokio::test]
async fn a_pod_that_would_not_be_accepted_today_can_still_be_let_go() {
    let server = Server::start().await;
    let server = &server;
    let spec = json!({"dnsPolicy": "None", "containers": [{"name": "a", "image": "i"}]});
    let metadata =
        json!({"name": "a", "namespace": "default", "uid": "u", "finalizers": ["example.com/held"]});
    let object = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
    assert_eq!(server.post(PODS, &object).await.code, 422, "it is not accepted");
    let key = Key::new(Resource::fixed("pods"), "default", "a");
    server.insert(key, object);
    let patch = async |patch: Value| server.merge(&format!("{PODS}/a"), &patch).await;
    let worse = patch(json!({"metadata": {"labels": {"a b": "c"}}})).await;
    let causes = worse.json()["details"]["causes"].clone();
    assert_eq!((worse.code, causes.as_array().unwrap().len()), (422, 1), "{causes}");
    assert_eq!(causes[0]["field"], "metadata.labels");
    let free = patch(json!({"metadata": {"finalizers": null}})).await;
    assert_eq!((free.code, free.json()["metadata"].get("finalizers")), (200, None), "{}", free.json());
}

#[tokio::test]
async fn a_controllers_status_and_scale_arrive_as_protobuf() {
    let server = Server::start().await;
    let ingresses = "/apis/networking.k8s.io/v1/namespaces/default/ingresses";
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let object = json!({"metadata": {"name": "web"}, "spec": {"defaultBackend": backend}});
    assert_eq!(server.post(ingresses, &object).await.code, 201);
    let metadata = sized(1, &sized(1, b"web"));
    let status = sized(3, &sized(1, &sized(1, &sized(1, b"10.0.0.7"))));
    let body = enveloped("networking.k8s.io/v1", "Ingress", &[metadata.clone(), status].concat());
    let answer = server.call("PUT", &format!("{ingresses}/web/status"), PROTOBUF, body).await;
    let shown = answer.json();
    assert_eq!(shown["status"], json!({"loadBalancer": {"ingress": [{"ip": "10.0.0.7"}]}}), "{shown}");
    assert_eq!(shown["spec"]["defaultBackend"], backend);
    let without = enveloped("networking.k8s.io/v1", "Ingress", &metadata);
    let answer = server.call("PUT", &format!("{ingresses}/web/status"), PROTOBUF, without).await;
    assert_eq!(answer.json()["status"], json!({}), "a status that says nothing is one");

    let (_, deployment, _) = objects().into_iter().nth(2).unwrap();
    assert_eq!(server.post(DEPLOYMENTS, &deployment).await.code, 201);
    let scale = enveloped("autoscaling/v1", "Scale", &sized(2, &number(1, 4)));
    let answer = server.call("PUT", &format!("{DEPLOYMENTS}/a/scale"), PROTOBUF, scale).await;
    assert_eq!((answer.code, &answer.json()["spec"]["replicas"]), (200, &json!(4)), "{}", answer.json());
}

/// As the recorder of `k8s.io/client-go/tools/events` writes them.
#[tokio::test]
async fn events_are_the_same_in_their_own_group() {
    let server = Server::start().await;
    let events = "/apis/events.k8s.io/v1/namespaces/default/events";
    let word = |field: u8, word: &str| sized(field, word.as_bytes());
    let pod = [word(1, "Pod"), word(2, "default"), word(3, "web")].concat();
    let raw = [
        sized(1, &[word(1, "web.1"), word(3, "default")].concat()),
        sized(2, &number(1, 100)),
        word(4, "example.com/mine"),
        word(5, "mine-0"),
        word(6, "Binding"),
        word(7, "Scheduled"),
        sized(8, &pod),
        word(10, "it has a node"),
        word(11, "Normal"),
    ];
    let made =
        server.call("POST", events, PROTOBUF, enveloped("events.k8s.io/v1", "Event", &raw.concat())).await;
    assert_eq!((made.code, &made.json()["note"]), (201, &json!("it has a node")), "{}", made.json());
    let patch =
        json!({"series": {"count": 2, "lastObservedTime": "2026-01-01T00:00:00.000000Z"}}).to_string();
    let strategic = "application/strategic-merge-patch+json";
    let patched = server.call("PATCH", &format!("{events}/web.1"), strategic, patch).await;
    assert_eq!((patched.code, &patched.json()["apiVersion"]), (200, &json!("events.k8s.io/v1")));
    let core =
        server.get("/api/v1/namespaces/default/events?fieldSelector=involvedObject.name%3Dweb").await.json();
    let core = &core["items"][0];
    assert_eq!((&core["apiVersion"], &core["message"]), (&json!("v1"), &json!("it has a node")));
    assert_eq!(
        (&core["reportingComponent"], &core["series"]["count"]),
        (&json!("example.com/mine"), &json!(2))
    );
    for (name, count) in [("web", 1), ("other", 0)] {
        let list = server.get(&format!("{events}?fieldSelector=regarding.name%3D{name}")).await.json();
        assert_eq!(list["items"].as_array().unwrap().len(), count, "{list}");
    }
    let patch = json!({"note": "another"}).to_string();
    let changed = server.call("PATCH", &format!("{events}/web.1"), strategic, patch).await;
    assert_eq!((changed.code, &changed.json()["details"]["causes"][0]["field"]), (422, &json!("note")));
    let missing = server.get(&format!("{events}/none")).await.json();
    assert_eq!(missing["message"], "events.events.k8s.io \"none\" not found");
}

#[tokio::test]
async fn another_scheduler_binds_its_pods() {
    let server = Server::start().await;
    let made = |name: &str| {
        let spec = json!({"schedulerName": "mine", "containers": [{"name": "c", "image": "i"}]});
        json!({"metadata": {"name": name}, "spec": spec})
    };
    for name in ["a", "b", "c", "held"] {
        let mut pod = made(name);
        if name == "held" {
            pod["spec"]["schedulingGates"] = json!([{"name": "example.com/wait"}]);
        }
        assert_eq!(server.post(PODS, &pod).await.code, 201);
    }
    let binding = |name: &str, kind: &str| {
        json!({"apiVersion": "v1", "kind": "Binding", "target": {"kind": kind, "name": "d1"},
            "metadata": {"name": name, "annotations": {"why": "free", "gaggle.dev/attempt": "9.9"}}})
    };
    let other = server.post(&format!("{PODS}/a/binding"), &binding("a", "Pod")).await;
    assert!(other.code == 422 && other.message().contains("target.kind"));
    let bound = server.post(&format!("{PODS}/a/binding"), &binding("a", "Node")).await;
    assert_eq!((bound.code, &bound.json()["status"]), (201, &json!("Success")), "{}", bound.json());
    let pod = server.get(&format!("{PODS}/a")).await.json();
    assert_eq!(pod["spec"]["nodeName"], "d1");
    assert_eq!(pod["metadata"]["annotations"], json!({"why": "free"}), "who leads is for the leader to say");
    let desired = server.documents.prepared.lock().unwrap().last().cloned().unwrap().1.unwrap();
    assert_eq!(desired["metadata"]["annotations"], json!({"why": "free"}), "a later merge would lose them");
    let condition = &pod["status"]["conditions"][0];
    assert_eq!((&condition["type"], &condition["status"]), (&json!("PodScheduled"), &json!("True")));
    let raw = [sized(1, &sized(1, b"b")), sized(2, &[sized(1, b"Node"), sized(3, b"d2")].concat())].concat();
    let bindings = "/api/v1/namespaces/default/bindings";
    let bound = server.call("POST", bindings, PROTOBUF, enveloped("v1", "Binding", &raw)).await;
    assert_eq!(bound.code, 201, "{}", bound.json());
    for (name, why) in [("a", "pod a is already assigned to node \"d1\""), ("held", "schedulingGates")] {
        let again = server.post(bindings, &binding(name, "Node")).await;
        let told = again.json();
        assert_eq!((again.code, &told["reason"]), (409, &json!("Conflict")));
        assert!(told["message"].as_str().unwrap().contains(why), "{told}");
    }
    let ann = token_of("ann");
    let path = format!("{PODS}/held/binding");
    let refused =
        server.call_as(&ann, "POST", &path, "application/json", binding("held", "Node").to_string()).await;
    let told = refused.message();
    assert!(refused.code == 403 && told.contains("cannot create resource \"pods/binding\""), "{told}");
    server.quorum.send(false).unwrap();
    assert_eq!(server.post(bindings, &binding("c", "Node")).await.code, 503, "nobody orders it");
}
