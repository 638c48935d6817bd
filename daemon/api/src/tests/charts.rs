//! What charts bring beside workloads: kinds that are kept and that nobody heeds here, and requests for certificates.

use super::kubectl::Kubectl;
use super::server::{Server, token_of};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

const HOOKS: &str = "/apis/admissionregistration.k8s.io/v1";
const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const SIGNER: &str = "example.com/lab";

/// What the charts of operators, drivers and gateways hold.
const CHART: &str = "apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: chart}
webhooks:
- name: fill.chart.example
  sideEffects: None
  admissionReviewVersions: [v1]
  clientConfig: {service: {name: hook, namespace: default, path: /fill}}
  rules:
  - {apiGroups: [chart.example], apiVersions: [v1], operations: [CREATE, UPDATE], resources: ['*/*'], scope: '*'}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: chart}
webhooks:
- name: check.chart.example
  sideEffects: NoneOnDryRun
  admissionReviewVersions: [v1, v1beta1]
  timeoutSeconds: 30
  clientConfig: {url: 'https://hook.example:8443/check'}
  namespaceSelector: {matchExpressions: [{key: skip, operator: DoesNotExist}]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: chart}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [apps], apiVersions: [v1], operations: [CREATE], resources: [deployments], scope: '*'}]
  validations: [{expression: object.spec.replicas <= 5}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: chart}
spec: {policyName: chart, validationActions: [Deny]}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.chart.example}
spec:
  {group: chart.example, version: v1, groupPriorityMinimum: 100, versionPriority: 15, insecureSkipTLSVerify: true,
    service: {name: api, namespace: default}}
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: csi.chart.example}
spec: {podInfoOnMount: true}
---
apiVersion: storage.k8s.io/v1
kind: CSINode
metadata: {name: d1}
spec: {drivers: [{name: csi.chart.example, nodeID: d1, topologyKeys: [chart.example/zone]}]}
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttachment
metadata: {name: chart}
spec: {attacher: csi.chart.example, nodeName: d1, source: {persistentVolumeName: data}}
---
apiVersion: storage.k8s.io/v1
kind: CSIStorageCapacity
metadata: {name: chart}
storageClassName: fast
capacity: 1Gi
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata: {name: chart}
spec: {type: Limited, limited: {limitResponse: {type: Queue, queuing: {}}}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata: {name: chart}
spec:
  priorityLevelConfiguration: {name: chart}
  rules:
  - subjects: [{kind: Group, group: {name: lab}}]
    resourceRules: [{verbs: ['*'], apiGroups: ['*'], resources: ['*'], clusterScope: true}]
";

#[tokio::test]
async fn a_chart_goes_in_as_a_whole_and_says_what_nobody_heeds() {
    let k = Kubectl::start().await;
    let made = k.run_with(&["apply", "-f", "-"], CHART).await;
    assert!(made.ok, "{}{}", made.out, made.err);
    assert_eq!(made.out.matches(" created\n").count(), CHART.matches("\nkind: ").count(), "{}", made.out);
    for told in [
        "webhooks are stored but not called",
        "policies are stored but not evaluated",
        "APIServices are stored",
    ] {
        assert!(made.err.contains(told), "{told} is not in {}", made.err);
    }
    let again = k.ok_with(&["apply", "-f", "-"], CHART).await;
    assert_eq!(again.matches(" unchanged\n").count(), again.lines().count(), "{again}");
    let by_server = ["apply", "--server-side", "--force-conflicts", "-f", "-"];
    let again = k.run_with(&by_server, CHART).await;
    assert!(again.ok, "{}{}", again.out, again.err);
    let read = async |kind: &str, path: &str| {
        k.ok(&["get", kind, "-o", &format!("jsonpath={{.items[0]{path}}}")]).await
    };
    let hook = "mutatingwebhookconfigurations";
    let of_hook = ".webhooks[0]['failurePolicy','matchPolicy','timeoutSeconds','reinvocationPolicy']";
    assert_eq!(read(hook, of_hook).await, "Fail Equivalent 10 Never");
    assert_eq!(read(hook, "..objectSelector").await, "{}");
    assert_eq!(read(hook, ".metadata.generation").await, "1");
    assert_eq!(read("csistoragecapacities", ".capacity").await, "1Gi");
    assert_eq!(read("prioritylevelconfigurations", "..queuing.queues").await, "64");
    for (kind, cells) in [
        ("validatingwebhookconfigurations", &["chart", "1"][..]),
        ("validatingadmissionpolicies", &["chart", "1", "<unset>"]),
        ("validatingadmissionpolicybindings", &["chart", "chart", "<unset>"]),
        ("apiservices", &["v1.chart.example", "default/api", "Unknown"]),
        ("csidrivers", &["csi.chart.example", "true", "true", "false", "<unset>", "false", "Persistent"]),
        ("csinodes", &["d1", "1"]),
        ("volumeattachments", &["chart", "csi.chart.example", "data", "d1", "false"]),
        ("flowschemas", &["chart", "chart", "1000", "<none>"]),
        ("prioritylevelconfigurations", &["chart", "Limited", "30", "64", "8", "50"]),
    ] {
        let table = k.ok(&["get", kind, "--no-headers"]).await;
        let words: Vec<&str> = table.split_whitespace().collect();
        assert!(words.starts_with(cells), "{kind}: {table}");
    }
    let gone = k.ok_with(&["delete", "-f", "-"], CHART).await;
    assert_eq!(gone.lines().count(), CHART.matches("\nkind: ").count(), "{gone}");
}

#[tokio::test]
async fn a_webhook_or_policy_that_kubernetes_would_not_take_is_refused_in_its_words() {
    let server = Server::start().await;
    let refusal = async |path: &str, object: Value| {
        let answer = server.post(path, &object).await;
        assert_eq!(answer.code, 422, "{}", answer.json());
        answer.message()
    };
    let hook = json!({"name": "check", "clientConfig": {"url": "http://x/y?z"}, "timeoutSeconds": 31,
        "rules": [{"apiGroups": ["*", "apps"], "apiVersions": ["v1"], "operations": ["READ"]}]});
    let hooks = json!({"metadata": {"name": "a"}, "webhooks": [hook]});
    let said = refusal(&format!("{HOOKS}/validatingwebhookconfigurations"), hooks).await;
    for words in [
        "webhooks[0].name: Invalid value: \"check\": should be a domain with at least three segments separated by dots",
        "webhooks[0].sideEffects: Required value: must specify one of None, NoneOnDryRun",
        "webhooks[0].timeoutSeconds: Invalid value: 31: the timeout value must be between 1 and 30 seconds",
        "webhooks[0].clientConfig.url: Invalid value: \"http\": 'https' is the only allowed URL scheme",
        "query parameters are not permitted in the URL",
        "webhooks[0].admissionReviewVersions: Required value: must specify one of v1, v1beta1",
        "if '*' is present, must not specify other API groups",
        "webhooks[0].rules[0].operations[0]: Unsupported value: \"READ\"",
        "webhooks[0].rules[0].resources: Required value",
    ] {
        assert!(said.contains(words), "{words} is not in {said}");
    }
    let binding = json!({"metadata": {"name": "a"}, "spec": {"policyName": "p", "paramRef": {"name": "n"},
        "validationActions": ["Deny", "Warn"]}});
    let said = refusal(&format!("{HOOKS}/validatingadmissionpolicybindings"), binding).await;
    assert!(said.contains("must not contain both Deny and Warn"), "{said}");
    assert!(said.contains("spec.paramRef.parameterNotFoundAction: Required value"), "{said}");
    let service = json!({"metadata": {"name": "a"}, "spec": {"group": "b.c", "version": "v1",
        "groupPriorityMinimum": 1, "versionPriority": 1}});
    let said = refusal("/apis/apiregistration.k8s.io/v1/apiservices", service).await;
    assert!(said.contains("must be `spec.version+\".\"+spec.group`: \"v1.b.c\""), "{said}");
}

fn request(name: &str) -> Value {
    let key = rcgen::KeyPair::generate().unwrap();
    let asked = rcgen::CertificateParams::new(vec!["lab.example".to_owned()]).unwrap();
    let pem = asked.serialize_request(&key).unwrap().pem().unwrap();
    json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"name": name},
        "spec": {"request": STANDARD.encode(pem), "signerName": SIGNER, "usages": ["client auth"],
            "username": "somebody-else", "groups": ["system:masters"]}})
}

#[tokio::test]
async fn who_asks_for_a_certificate_is_noted_and_others_approve_and_sign() {
    let k = Kubectl::start().await;
    let server = &k.server;
    let rules = json!([{"apiGroups": ["certificates.k8s.io"], "verbs": ["create", "get", "update", "patch"],
        "resources": ["certificatesigningrequests", "certificatesigningrequests/approval"]}]);
    let access = "/apis/rbac.authorization.k8s.io/v1";
    server
        .post(&format!("{access}/clusterroles"), &json!({"metadata": {"name": "ask"}, "rules": rules}))
        .await;
    let binding = json!({"metadata": {"name": "ask"}, "subjects": [{"kind": "User", "name": "ann"}],
        "roleRef": {"kind": "ClusterRole", "name": "ask"}});
    assert_eq!(server.post(&format!("{access}/clusterrolebindings"), &binding).await.code, 201);
    let as_ann = async |method: &str, path: &str, object: &Value| {
        server.call_as(&token_of("ann"), method, path, "application/json", object.to_string()).await
    };

    let made = as_ann("POST", REQUESTS, &request("a")).await;
    assert!(made.warnings[0].contains("no built-in signer"), "{:?}", made.warnings);
    let made = made.json();
    assert_eq!(made["spec"]["username"], "ann", "{made}");
    assert!(!made["spec"]["groups"].to_string().contains("masters"), "{made}");
    let mut approved = made.clone();
    approved["spec"]["username"] = "root".into();
    approved["status"] =
        json!({"certificate": "Zm9v", "conditions": [{"type": "Approved", "status": "True"}]});
    let one = format!("{REQUESTS}/a");
    let refused = as_ann("PUT", &format!("{one}/approval"), &approved).await;
    assert_eq!(refused.code, 403);
    let why = format!("user not permitted to approve requests with signerName {SIGNER:?}");
    assert!(refused.message().ends_with(&why), "{}", refused.json());
    let same = as_ann("PUT", &one, &approved).await.json();
    assert_eq!((&same["spec"], &same["status"]), (&made["spec"], &made["status"]), "only answers change it");

    assert!(k.ok(&["get", "csr"]).await.contains("Pending"));
    let said = k.run_with(&["certificate", "approve", "a"], "").await;
    assert!(said.out.contains("certificatesigningrequest.certificates.k8s.io/a approved"), "{}", said.err);
    let mut both = server.get(&one).await.json();
    both["status"]["conditions"].as_array_mut().unwrap().push(json!({"type": "Denied", "status": "True"}));
    let denied = server.put(&format!("{one}/approval"), &both).await;
    let why = "Approved and Denied conditions are mutually exclusive";
    assert!(denied.message().ends_with(why), "{}", denied.json());
    let sign = |certificate: &str| json!({"status": {"certificate": certificate}}).to_string();
    let merge = "application/merge-patch+json";
    let signed = server.call("PATCH", &format!("{one}/status"), merge, sign("Zm9v")).await.json();
    assert_eq!(signed["status"]["conditions"][0]["reason"], "KubectlApprove", "{signed}");
    assert!(k.ok(&["get", "csr", "a"]).await.contains("Approved,Issued"));
    let other = server.call("PATCH", &format!("{one}/status"), merge, sign("YmFy")).await;
    assert_eq!(other.code, 422, "a certificate that was issued stays");

    let mut empty = request("b");
    empty["spec"]["request"] = STANDARD.encode("hello").into();
    empty["spec"]["usages"] = json!(["everything"]);
    let refused = server.post(REQUESTS, &empty).await.json()["message"].to_string();
    assert!(refused.contains("PEM block type must be CERTIFICATE REQUEST"), "{refused}");
    assert!(refused.contains("Unsupported value"), "{refused}");
}

/// Charts write the namespace that they are installed in on everything.
#[tokio::test]
async fn a_namespace_on_an_object_of_the_whole_cluster_is_left_out() {
    let server = Server::start().await;
    let roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
    let role = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
        "metadata": {"name": "reader", "namespace": "default"}, "rules": []});
    let made = server.post(roles, &role).await;
    assert_eq!((made.code, made.json()["metadata"].get("namespace")), (201, None), "{}", made.json());
    let one = format!("{roles}/reader");
    for (method, path, media) in [
        ("PUT", one.clone(), "application/json"),
        ("PATCH", one.clone(), "application/merge-patch+json"),
        ("PATCH", format!("{one}?fieldManager=helm&force=true"), "application/apply-patch+yaml"),
    ] {
        let answer = server.call(method, &path, media, role.to_string()).await;
        assert_eq!(answer.code, 200, "{method} {media}: {}", answer.json());
    }
}

#[tokio::test]
async fn a_job_without_labels_has_those_of_its_pods() {
    let server = Server::start().await;
    let jobs = "/apis/batch/v1/namespaces/default/jobs";
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "pi"},
        "spec": {"template": {"metadata": {"labels": {"app": "pi"}},
            "spec": {"restartPolicy": "Never", "containers": [{"name": "pi", "image": "perl"}]}}}});
    let made = server.post(jobs, &job).await;
    assert_eq!(made.code, 201, "{}", made.json());
    let found = server.get(&format!("{jobs}?labelSelector=job-name%3Dpi,app%3Dpi")).await;
    assert_eq!(found.json()["items"].as_array().map(Vec::len), Some(1), "{}", found.json());
}
