//! What an editor may not do in a namespace that the administrator uses too.

use super::client::Answer;
use super::server::{Server, token_of};
use gaggle_sched::admission::unprivileged::MARK;
use serde_json::{Value, json};

const CORE: &str = "/api/v1/namespaces/default";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

async fn bind(server: &Server, collection: &str, role: &str, subject: Value) {
    let binding = json!({"metadata": {"name": subject["name"]}, "subjects": [subject],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role}});
    assert_eq!(server.post(&format!("{RBAC}/{collection}"), &binding).await.code, 201);
}

/// Ben has every right in `default`, and Ann is an administrator.
async fn shared_namespace() -> Server {
    let server = Server::start().await;
    let user = |name: &str| json!({"kind": "User", "name": name});
    bind(&server, "namespaces/default/rolebindings", "cluster-admin", user("ben")).await;
    bind(&server, "clusterrolebindings", "cluster-admin", user("ann")).await;
    server
}

async fn send(server: &Server, user: &str, method: &str, path: &str, body: Value) -> Answer {
    let media = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
    server.call_as(&token_of(user), method, path, media, body.to_string()).await
}

fn spec(mut fields: Value) -> Value {
    fields["containers"] = json!([{"name": "c", "image": "i"}]);
    fields
}

fn deployment(name: &str, fields: Value) -> Value {
    let template = json!({"metadata": {"labels": {"app": name}}, "spec": spec(fields)});
    json!({"metadata": {"name": name}, "spec": {"selector": {"matchLabels": {"app": name}}, "template": template}})
}

#[track_caller]
fn assert_refused(answer: &Answer) {
    let status = answer.json();
    let message = status["message"].as_str().unwrap_or_default();
    assert!(answer.code == 403 && message.contains("only the administrator may"), "{status}");
}

#[tokio::test]
async fn an_editor_cannot_make_change_or_enter_a_privileged_pod() {
    let server = shared_namespace().await;
    let root = || json!({"hostPID": true});
    let pod = json!({"metadata": {"name": "root"}, "spec": spec(root())});
    for (path, object) in [(format!("{CORE}/pods"), pod), (DEPLOYMENTS.into(), deployment("root", root()))] {
        assert_refused(&send(&server, "ben", "POST", &path, object.clone()).await);
        let created = send(&server, "ann", "POST", &path, object).await;
        assert!(created.code == 201 && !created.json().to_string().contains(MARK), "{}", created.json());
    }
    let other_image = json!({"containers": [{"name": "c", "image": "other"}]});
    let debugger = json!({"spec": {"ephemeralContainers": [{"name": "d", "image": "i"}]}});
    for (method, path, body) in [
        ("PATCH", format!("{CORE}/pods/root"), json!({"spec": other_image})),
        ("PATCH", format!("{CORE}/pods/root"), json!({"metadata": {"annotations": {MARK: "true"}}})),
        ("PATCH", format!("{CORE}/pods/root/ephemeralcontainers"), debugger),
        ("PATCH", format!("{DEPLOYMENTS}/root"), json!({"spec": {"template": {"spec": other_image}}})),
        ("POST", format!("{CORE}/pods/root/exec?command=sh"), json!({})),
        ("GET", format!("{CORE}/pods/root/attach"), json!({})),
        ("GET", format!("{CORE}/pods/root/portforward"), json!({})),
        ("GET", format!("{CORE}/pods/https:root:443/proxy"), json!({})),
        (
            "PATCH",
            CORE.into(),
            json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "privileged"}}}),
        ),
        (
            "PATCH",
            format!("{RBAC}/namespaces/default/rolebindings/ben"),
            json!({"metadata": {"annotations": {"gaggle.dev/user": "cem"}}}),
        ),
    ] {
        assert_refused(&send(&server, "ben", method, &path, body).await);
    }
    let scaled =
        send(&server, "ben", "PATCH", &format!("{DEPLOYMENTS}/root"), json!({"spec": {"replicas": 2}})).await;
    assert!(scaled.code == 200 && !scaled.json().to_string().contains(MARK), "{}", scaled.json());

    let lifted = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "privileged"}}});
    assert_eq!(send(&server, "ann", "PATCH", CORE, lifted).await.code, 200);
    assert_eq!(send(&server, "ben", "POST", DEPLOYMENTS, deployment("second", root())).await.code, 201);
}

#[tokio::test]
async fn an_editors_objects_are_marked_and_stay_so() {
    let server = shared_namespace().await;
    let mark = |answer: &Answer| answer.json()["spec"]["template"]["metadata"]["annotations"][MARK].clone();
    assert_eq!(mark(&send(&server, "ben", "POST", DEPLOYMENTS, deployment("web", json!({}))).await), "true");
    let path = format!("{DEPLOYMENTS}/web");
    let removal = json!({"spec": {"template": {"metadata": {"annotations": null}}}});
    assert_eq!(mark(&send(&server, "ben", "PATCH", &path, removal).await), "true");
    let replaced = send(&server, "ben", "PUT", &path, deployment("web", json!({}))).await;
    assert_eq!((mark(&replaced), &replaced.json()["metadata"]["generation"]), (json!("true"), &json!(1)));

    let pods = format!("{CORE}/pods");
    let own = json!({"metadata": {"name": "own"}, "spec": spec(json!({}))});
    assert_eq!(send(&server, "ben", "POST", &pods, own).await.code, 201);
    let unconfined = json!({"metadata": {"annotations": {"container.apparmor.security.beta.kubernetes.io/c": "unconfined"}}});
    assert!(send(&server, "ben", "PATCH", &format!("{pods}/own"), unconfined).await.code >= 400);
    let debugger = json!({"name": "d", "image": "i", "securityContext": {"privileged": true}});
    let debuggers = json!({"spec": {"ephemeralContainers": [debugger]}});
    assert_eq!(
        send(&server, "ann", "PATCH", &format!("{pods}/own/ephemeralcontainers"), debuggers).await.code,
        200
    );
    assert_refused(
        &send(&server, "ben", "POST", &format!("{pods}/own/exec?container=d&command=sh"), json!({})).await,
    );

    let service = json!({"metadata": {"name": "ldap"}, "spec": {"ports": [{"port": 389}], "externalIPs": ["192.0.2.1"]}});
    let services = format!("{CORE}/services");
    assert_eq!(send(&server, "ben", "POST", &services, service.clone()).await.code, 403);
    assert_eq!(send(&server, "ann", "POST", &services, service).await.code, 201);
}

#[tokio::test]
async fn an_editor_cannot_become_a_service_account_that_administers_the_cluster() {
    let server = shared_namespace().await;
    let accounts = format!("{CORE}/serviceaccounts");
    for name in ["operator", "plain"] {
        assert_eq!(server.post(&accounts, &json!({"metadata": {"name": name}})).await.code, 201);
    }
    let operator = json!({"kind": "ServiceAccount", "name": "operator", "namespace": "default"});
    bind(&server, "clusterrolebindings", "cluster-admin", operator).await;
    for (name, code) in [("operator", 403), ("plain", 201)] {
        let secret = json!({"type": "kubernetes.io/service-account-token",
            "metadata": {"name": name, "annotations": {"kubernetes.io/service-account.name": name}}});
        for (path, body) in [
            (format!("{accounts}/{name}/token"), json!({"spec": {}})),
            (format!("{CORE}/secrets"), secret),
            (DEPLOYMENTS.into(), deployment(name, json!({"serviceAccountName": name}))),
        ] {
            let answer = send(&server, "ben", "POST", &path, body).await;
            assert_eq!(answer.code, code, "{path}: {}", answer.json());
        }
    }

    // Ben can steer the operator through the objects of this namespace.
    let token = server.post(&format!("{accounts}/operator/token"), &json!({"spec": {}})).await.json();
    let pod = json!({"metadata": {"name": "root"}, "spec": spec(json!({"hostPID": true}))}).to_string();
    let token = token["status"]["token"].as_str().unwrap();
    let pods = format!("{CORE}/pods");
    assert_refused(&server.call_as(token, "POST", &pods, "application/json", pod.clone()).await);
    let binding = format!("{RBAC}/namespaces/default/rolebindings/ben");
    assert_eq!(send(&server, "ann", "DELETE", &binding, json!({})).await.code, 200);
    assert_eq!(server.call_as(token, "POST", &pods, "application/json", pod).await.code, 201);
}
