//! What is taken, what is filled in and what is refused, of kinds that are kept until something acts on them.

use super::client::Answer;
use super::server::Server;
use gaggle_model::table::RowObject;
use serde_json::{Value, json};

/// An object that the server has taken.
struct Stored {
    server: Server,
    path: String,
    object: Value,
}

fn yaml(text: &str) -> Value {
    gaggle_model::format::document::read_one(text.as_bytes()).unwrap().value
}

impl Stored {
    async fn at(collection: &str, object: &str) -> Self {
        let (server, mut object) = (Server::start().await, yaml(object));
        object["metadata"] = json!({"name": "it"});
        let made = server.post(collection, &object).await;
        assert_eq!(made.code, 201, "{}", made.json());
        Self { server, path: format!("{collection}/it"), object: made.json() }
    }

    /// What would come of setting a field, which is written as errors name it.
    async fn with(&self, field: &str, value: &str) -> Answer {
        let path = format!("/{}", field.replace(['.', '['], "/").replace(']', ""));
        let patch = json!([{"op": "add", "path": path, "value": yaml(value)}]).to_string();
        self.server
            .call("PATCH", &format!("{}?dryRun=All", self.path), "application/json-patch+json", patch)
            .await
    }

    /// Each line is `FIELD = VALUE => PART OF THE ERROR`.
    async fn refuses(&self, cases: &str) {
        for case in cases.lines().map(str::trim) {
            let (edit, why) = case.split_once(" => ").unwrap();
            let (field, value) = edit.split_once(" = ").unwrap();
            let answer = self.with(field, value).await.json();
            assert!(
                answer["code"] == 422 && answer["message"].as_str().unwrap().contains(why),
                "{case}: {answer}"
            );
        }
    }
}

#[tokio::test]
async fn a_role_is_bound_to_an_account_of_the_bindings_own_namespace() {
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    let binding =
        "{roleRef: {kind: ClusterRole, name: view}, subjects: [{kind: ServiceAccount, name: argo}]}";
    Stored::at(&format!("{rbac}/namespaces/default/rolebindings"), binding).await;
    let everywhere = binding.replace("argo", "argo, namespace: default");
    let everywhere = Stored::at(&format!("{rbac}/clusterrolebindings"), &everywhere).await;
    everywhere.refuses("subjects[0].namespace = '' => subjects[0].namespace: Required").await;
}

#[tokio::test]
async fn an_autoscaler_says_what_it_measures_and_how_fast_it_scales() {
    let scaler = "spec: {scaleTargetRef: {kind: Deployment, name: web}, maxReplicas: 4,
        behavior: {scaleDown: {selectPolicy: Min}}, metrics: [
        {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}},
        {type: External, external: {metric: {name: queue}, target: {type: AverageValue, averageValue: 1k}}},
        {type: Pods, pods: {metric: {name: hits}, target: {type: AverageValue, averageValue: 3}}}]}";
    let mut scaler =
        Stored::at("/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers", scaler).await;
    let all = "{type: Percent, value: 100, periodSeconds: 15}";
    let filled = format!(
        "{{scaleDown: {{selectPolicy: Min, policies: [{all}]}}, scaleUp: {{selectPolicy: Max,
        stabilizationWindowSeconds: 0, policies: [{{type: Pods, value: 4, periodSeconds: 15}}, {all}]}}}}"
    );
    assert_eq!(scaler.object["spec"]["behavior"], yaml(&filled));
    let cases = "spec.metrics[0].type = Cpu => spec.metrics[0].type: Unsupported
        spec.metrics[0].type = Pods => spec.metrics[0].pods: Required
        spec.metrics[0].resource.target.averageUtilization = 0 => must be greater than 0
        spec.metrics[0].resource.target.averageValue = 1 => averageValue: Forbidden
        spec.metrics[1].external.target.averageValue = -1 => must be positive
        spec.metrics[1].external.target.averageValue = 1GB => averageValue: Invalid value: \"1GB\": quantities must
        spec.metrics[2].pods.target = {type: Value, value: 1} => averageValue: Required
        spec.metrics[2].pods.metric.name = a/b => may not contain '/'
        spec.behavior.scaleUp.stabilizationWindowSeconds = 3601 => less than or equal to 3600
        spec.behavior.scaleUp.policies[0] = {type: Pods, value: 1} => periodSeconds: Invalid value: 0";
    scaler.refuses(cases).await;
    scaler.object["status"] = yaml("currentMetrics: [{resource: {current: {averageUtilization: 35}}}]");
    let kind = gaggle_model::kinds::find("autoscaling", "v2", "horizontalpodautoscalers").unwrap();
    let table = kind.table([&scaler.object], json!({}), RowObject::None, gaggle_model::now());
    assert_eq!(table["rows"][0]["cells"][2], "cpu: 35%/50%, <unknown>/1k (avg) + 1 more...");
}

#[tokio::test]
async fn a_service_has_only_what_its_type_can_have() {
    let service = "spec: {type: LoadBalancer, ports: [{port: 80}], loadBalancerClass: a.example/b,
        externalTrafficPolicy: Local, healthCheckNodePort: 30001}";
    let balanced = Stored::at("/api/v1/namespaces/default/services", service).await;
    let cases = "spec.ports[0].targetPort = '80' => must contain at least one letter
        spec.internalTrafficPolicy = Near => spec.internalTrafficPolicy: Unsupported
        spec.externalIPs = [127.0.0.1] => loopback range
        spec.loadBalancerSourceRanges = [192.0.2.0/33] => must be a valid CIDR
        spec.loadBalancerClass = other => may not change once set";
    balanced.refuses(cases).await;
    let inner = balanced.with("spec.type", "ClusterIP").await;
    assert_eq!(inner.code, 200, "what it had for its former type goes by itself: {}", inner.json());

    let plain = Stored::at("/api/v1/namespaces/default/services", "spec: {ports: [{port: 80}]}").await;
    let cases = "spec.externalTrafficPolicy = Local => externally-accessible
        spec.loadBalancerClass = other => spec.loadBalancerClass: Forbidden
        spec.healthCheckNodePort = 30001 => may only be set when";
    plain.refuses(cases).await;
    let outer = plain.with("spec.externalIPs", "[192.0.2.1]").await.json();
    assert_eq!(outer["spec"]["externalTrafficPolicy"], "Cluster");
}

#[tokio::test]
async fn no_endpoint_is_what_a_desktop_serves_to_itself() {
    let endpoints = "subsets: [{addresses: [{ip: 192.0.2.1}], ports: [{port: 80}]}]";
    let cases = "subsets[0].addresses[0].ip = db => must be a valid IP
        subsets[0].addresses[0].ip = '::ffff:127.0.0.1' => loopback range
        subsets[0].addresses[0].ip = 169.254.1.1 => link-local range
        subsets[0].addresses = [] => must specify `addresses`
        subsets[0].ports[1] = {port: 81} => ports[0].name: Required";
    Stored::at("/api/v1/namespaces/default/endpoints", endpoints).await.refuses(cases).await;
    let slice = "{addressType: IPv4, endpoints: [{addresses: [192.0.2.1]}], ports: [{port: 80}]}";
    let cases = "endpoints[0].addresses[0] = '2001:db8::1' => must be a valid IPv4
        endpoints[0].addresses[0] = 0.0.0.0 => may not be unspecified
        ports[1] = {port: 81} => ports[1].name: Duplicate";
    Stored::at("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", slice)
        .await
        .refuses(cases)
        .await;
}

#[tokio::test]
async fn policies_and_ingresses_name_ports_and_addresses_that_can_be() {
    let group = "/apis/networking.k8s.io/v1";
    let policy = "spec: {egress: [{ports: [{port: 80, endPort: 90}], to: [
        {ipBlock: {cidr: 192.0.2.0/24, except: [192.0.2.128/25]}}, {ipBlock: {cidr: '::/0', except: ['fe80::/10']}}]}]}";
    let cases = "spec.egress[0].to[0].ipBlock.except[0] = 192.0.3.0/25 => strict subset
        spec.egress[0].to[0].ipBlock.except[0] = 192.0.2.0/24 => strict subset
        spec.egress[0].to[1].ipBlock.except[0] = 192.0.2.0/24 => strict subset
        spec.egress[0].to[0].ipBlock.cidr = 192.0.2.0 => must be a valid CIDR
        spec.egress[0].ports[0].port = 91 => greater than or equal to `port`
        spec.egress[0].ports[0].port = web => non-numeric";
    Stored::at(&format!("{group}/namespaces/default/networkpolicies"), policy).await.refuses(cases).await;
    let ingress = "spec: {defaultBackend: {service: {name: web, port: {number: 80, name: ''}}},
        rules: [{host: ''}], tls: [{hosts: ['*.example.org'], secretName: ''}]}";
    let cases = "spec.defaultBackend.service.port.name = web => cannot set both
        spec.defaultBackend = {resource: {kind: Bucket}} => resource.name: Required
        spec.rules[0].host = 192.0.2.1 => not an IP address
        spec.tls[0].secretName = My_Secret => secretName: Invalid";
    Stored::at(&format!("{group}/namespaces/default/ingresses"), ingress).await.refuses(cases).await;
    let cases = "spec.controller = example.org/other => field is immutable
        spec.parameters = {kind: A, name: a, scope: Namespace} => namespace: Required";
    let class = Stored::at(&format!("{group}/ingressclasses"), "spec: {controller: example.org/one}").await;
    class.refuses(cases).await;
}

#[tokio::test]
async fn volumes_and_claims_stay_with_their_data() {
    let volume =
        "spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteMany], nfs: {server: lab, path: /data}}";
    let cases = "spec.nfs.server = other => immutable after creation
        spec.nfs.path = data => must be an absolute path
        spec.local = {path: /data} => requires node affinity
        spec.nodeAffinity = {required: {}} => at least one node selector term
        spec.accessModes[0] = ReadWriteOncePod => with other access modes";
    Stored::at("/api/v1/persistentvolumes", volume).await.refuses(cases).await;
    let claim = "spec: {resources: {requests: {storage: 1Gi}}, accessModes: [ReadWriteMany], volumeName: one,
        dataSource: {kind: PersistentVolumeClaim, name: first}}";
    let claim = Stored::at("/api/v1/namespaces/default/persistentvolumeclaims", claim).await;
    assert_eq!(claim.object["spec"]["dataSourceRef"]["name"], "first");
    let cases = "spec.volumeName = other => immutable after creation
        spec.dataSource.name = second => must match dataSourceRef
        spec.resources.limits = {storage: 1GB} => limits.storage: Invalid value: \"1GB\": quantities must";
    claim.refuses(cases).await;
    assert_eq!(claim.with("spec.storageClassName", "fast").await.code, 200, "it had no class");
    let of_chart =
        "spec: {resources: {requests: {storage: 1Gi}}, accessModes: [ReadWriteMany], dataSource: {}}";
    Stored::at("/api/v1/namespaces/default/persistentvolumeclaims", of_chart).await;
    let driven =
        "spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteMany], csi: {driver: a, volumeHandle: b}}";
    let driven = Stored::at("/api/v1/persistentvolumes", driven).await;
    assert_eq!(driven.with("spec.csi.controllerExpandSecretRef", "{name: a, namespace: b}").await.code, 200);
}

#[tokio::test]
async fn what_would_silently_do_nothing_is_refused() {
    let range =
        Stored::at("/api/v1/namespaces/default/limitranges", "spec: {limits: [{type: Container}]}").await;
    let cases = "spec.limits[0].type = container => must be a standard limit type
        metadata.finalizers = [orphan, foregroundDeletion] => cannot be both set";
    range.refuses(cases).await;
    let map = Stored::at("/api/v1/namespaces/default/configmaps", "{}").await;
    map.refuses("data = {..data: a} => must not start with '..'").await;
    let job = "spec: {template: {spec: {restartPolicy: Never, containers: [{name: a, image: b}]}}}";
    let job = Stored::at("/apis/batch/v1/namespaces/default/jobs", job).await;
    job.refuses("spec.maxFailedIndexes = 1 => when maxFailedIndexes is specified").await;
    let lease = Stored::at("/apis/coordination.k8s.io/v1/namespaces/default/leases", "spec: {}").await;
    lease.refuses("spec.leaseDurationSeconds = 0 => must be greater than 0").await;
}
