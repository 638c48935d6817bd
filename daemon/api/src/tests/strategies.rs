//! What comes of the same request for objects of different kinds.

use super::server::Server;
use serde_json::{Value, json};

const DEFAULT: &str = "/api/v1/namespaces/default";
const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
const BUDGETS: &str = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/roles";

fn job(name: &str) -> Value {
    let pod = json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]});
    json!({"metadata": {"name": name}, "spec": {"template": {"spec": pod}}})
}

/// With `curl -X DELETE $SERVER/api/v1/namespaces/$NAME`, and no name.
#[tokio::test]
async fn all_namespaces_are_not_deleted_by_who_forgets_a_name() {
    let server = Server::start().await;
    let made = server.post("/api/v1/namespaces", &json!({"metadata": {"name": "lab"}})).await;
    assert_eq!(made.code, 201);
    for path in ["/api/v1/namespaces", "/api/v1/namespaces/"] {
        let refused = server.delete(path).await;
        assert_eq!((refused.code, &refused.json()["reason"]), (405, &json!("MethodNotAllowed")), "{path}");
    }
    let lab = server.get("/api/v1/namespaces/lab").await.json();
    assert_eq!(lab["status"]["phase"], "Active");
    let resources = server.get("/api/v1").await.json()["resources"].clone();
    let deletes_all = |name: &str| {
        let found = resources.as_array().unwrap().iter().find(|one| one["name"] == name).unwrap();
        found["verbs"].as_array().unwrap().contains(&json!("deletecollection"))
    };
    assert_eq!((deletes_all("namespaces"), deletes_all("services")), (false, true));
    let paths = server.get("/openapi/v3/api/v1").await.json()["paths"].clone();
    assert_eq!(paths["/api/v1/namespaces"].get("delete"), None);
    assert!(paths["/api/v1/nodes"]["delete"].is_object());
}

#[tokio::test]
async fn the_pods_of_a_job_stay_unless_somebody_says_otherwise() {
    let server = Server::start().await;
    let server = &server;
    for name in ["a", "b", "c", "d"] {
        let made = server.post(JOBS, &job(name)).await;
        assert_eq!(made.code, 201, "{}", made.json());
    }
    let delete = async |path: String, options: Value| {
        server.call("DELETE", &path, "application/json", options.to_string()).await
    };
    let open = delete(format!("{JOBS}/a"), json!({})).await;
    assert_eq!(open.json()["metadata"]["finalizers"], json!(["orphan"]));
    assert!(open.warnings[0].contains("child pods are preserved by default"), "{:?}", open.warnings);
    for (path, options) in [
        (format!("{JOBS}/b"), json!({"propagationPolicy": "Background"})),
        (format!("{JOBS}/c?propagationPolicy=Background"), json!({})),
        (format!("{JOBS}/d"), json!({"orphanDependents": false})),
    ] {
        let gone = delete(path.clone(), options).await;
        assert_eq!((&gone.json()["status"], gone.warnings.len()), (&json!("Success"), 0), "{path}");
    }
    let controllers = format!("{DEFAULT}/replicationcontrollers");
    let pod =
        json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    server.post(&controllers, &json!({"metadata": {"name": "r"}, "spec": {"template": pod}})).await;
    let open = delete(format!("{controllers}/r"), json!({})).await;
    assert_eq!((&open.json()["metadata"]["finalizers"], open.warnings.len()), (&json!(["orphan"]), 0));
}

#[tokio::test]
async fn a_deletion_goes_on_as_the_objects_finalizers_say() {
    let server = Server::start().await;
    let config_maps = format!("{DEFAULT}/configmaps");
    for finalizer in ["orphan", "foregroundDeletion"] {
        let object = json!({"metadata": {"name": "a", "finalizers": [finalizer]}});
        assert_eq!(server.post(&config_maps, &object).await.code, 201);
        let path = format!("{config_maps}/a");
        let held = server.delete(&path).await.json();
        assert_eq!(held["metadata"]["finalizers"], json!([finalizer]));
        let over = server.delete(&format!("{path}?propagationPolicy=Background")).await;
        assert_eq!(over.json()["status"], "Success", "what a client says counts more");
    }
}

#[tokio::test]
async fn a_deletion_is_answered_with_the_object_where_clients_read_one() {
    let server = Server::start().await;
    let service = json!({"metadata": {"name": "a"}, "spec": {"ports": [{"port": 80}]}});
    let named = json!({"metadata": {"name": "a"}});
    for (plural, object, kind) in [
        ("services", &service, "Service"),
        ("serviceaccounts", &named, "ServiceAccount"),
        ("configmaps", &named, "Status"),
    ] {
        let path = format!("{DEFAULT}/{plural}");
        let made = server.post(&path, object).await.json();
        let gone = server.delete(&format!("{path}/a")).await.json();
        assert_eq!(gone["kind"], kind);
        let uid = if kind == "Status" { &gone["details"]["uid"] } else { &gone["metadata"]["uid"] };
        assert!(uid.is_string() && *uid == made["metadata"]["uid"], "{gone}");
    }
    let paths = server.get("/openapi/v3/api/v1").await.json()["paths"].clone();
    let answer = |plural: &str| {
        let delete = &paths[format!("/api/v1/namespaces/{{namespace}}/{plural}/{{name}}")]["delete"];
        let schema = &delete["responses"]["200"]["content"]["application/json"]["schema"]["$ref"];
        schema.as_str().unwrap().rsplit('.').next().unwrap().to_owned()
    };
    assert_eq!((answer("services"), answer("configmaps")), ("Service".to_owned(), "Status".to_owned()));
}

#[tokio::test]
async fn a_lease_is_replaced_only_by_who_has_read_it() {
    let server = Server::start().await;
    let budget = json!({"metadata": {"name": "a"}, "spec": {"minAvailable": 1}});
    let lease = json!({"metadata": {"name": "a"}, "spec": {"holderIdentity": "me"}});
    for (collection, object, resource) in
        [(LEASES, &lease, "leases.coordination.k8s.io"), (BUDGETS, &budget, "poddisruptionbudgets.policy")]
    {
        let made = server.post(collection, object).await.json();
        let path = format!("{collection}/a");
        let refused = server.put(&path, object).await;
        let why = "metadata.resourceVersion: Invalid value: 0x0: must be specified for an update";
        let expected = format!("{resource} \"a\" is invalid: {why}");
        assert_eq!((refused.code, &refused.json()["message"]), (422, &json!(expected)));
        assert_eq!(server.put(&path, &made).await.code, 200);
        let patch = json!({"metadata": {"labels": {"a": "b"}}});
        assert_eq!(server.merge(&path, &patch).await.code, 200);
    }
    let config_map = json!({"metadata": {"name": "a"}, "data": {"a": "b"}});
    let config_maps = format!("{DEFAULT}/configmaps");
    server.post(&config_maps, &config_map).await;
    let replaced = server.put(&format!("{config_maps}/a"), &config_map).await;
    assert_eq!(replaced.code, 200, "others need not say it");
}

#[tokio::test]
async fn some_objects_are_made_by_putting_them_where_they_belong() {
    let server = Server::start().await;
    let server = &server;
    let put = async |path: &str, object: Value| {
        let answer = server.put(path, &object).await;
        (answer.code, answer.json())
    };
    let path = format!("{ROLES}/reader");
    let rules = json!([{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}]);
    let (code, made) = put(&path, json!({"metadata": {"name": "reader"}, "rules": rules})).await;
    assert_eq!((code, &made["metadata"]["name"], &made["rules"]), (201, &json!("reader"), &rules), "{made}");
    assert_eq!(put(&path, json!({"metadata": {"name": "reader"}, "rules": []})).await.0, 200);
    for (path, object, expected) in [
        (format!("{ROLES}/other"), json!({"metadata": {"name": "another"}}), 400),
        (format!("{ROLES}/other"), json!({"rules": []}), 400),
        (
            format!("{ROLES}/other"),
            json!({"metadata": {"name": "other", "uid": made["metadata"]["uid"]}}),
            404,
        ),
        (format!("{ROLES}/other"), json!({"metadata": {"name": "other", "resourceVersion": "1"}}), 404),
        (format!("{DEFAULT}/configmaps/none"), json!({"metadata": {"name": "none"}}), 404),
    ] {
        let (code, told) = put(&path, object.clone()).await;
        assert_eq!(code, expected, "{path} {object}: {told}");
    }
    assert_eq!(server.get(ROLES).await.json()["items"].as_array().unwrap().len(), 1);
}
