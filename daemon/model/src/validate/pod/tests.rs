use super::*;
use crate::defaults;
use serde_json::json;

/// A pod as it is stored, with `given` in the place that `pointer` names.
fn pod_with(pointer: &str, given: Value) -> Value {
    let container = |name: &str| json!({"name": name, "image": "web:1"});
    let mut pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [container("main")],
        "initContainers": [container("first")], "volumes": [{"name": "v"}]}});
    let (parent, field) = pointer.rsplit_once('/').unwrap();
    pod.pointer_mut(parent).unwrap()[field] = given;
    defaults::pod(&mut pod);
    pod
}

fn said(check: impl FnOnce(&mut Problems)) -> Vec<String> {
    let mut problems = Problems::default();
    check(&mut problems);
    problems.into_causes().into_iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect()
}

fn wrong_with(pointer: &str, given: Value) -> Vec<String> {
    let object = pod_with(pointer, given);
    said(|problems| pod(&object, problems))
}

const MAIN: &str = "/spec/containers/0";
const FIRST: &str = "/spec/initContainers/0";

#[test]
fn a_good_pod_is_taken_with_all_that_it_may_say() {
    let label = json!({"matchLabels": {"app": "web"}});
    let term = json!({"topologyKey": "zone", "labelSelector": label, "mismatchLabelKeys": ["team"]});
    let get = json!({"httpGet": {"port": "http", "httpHeaders": [{"name": "X-A", "value": "b"}]}});
    for (pointer, given) in [
        ("/spec/hostname", json!("web-0")),
        (&format!("{FIRST}/restartPolicy"), json!("Always")),
        (&format!("{MAIN}/livenessProbe"), get),
        (
            &format!("{MAIN}/lifecycle"),
            json!({"preStop": {"sleep": {"seconds": 5}}, "postStart": {"exec": {"command": ["a"]}}}),
        ),
        (
            &format!("{MAIN}/resources"),
            json!({"limits": {"example.com/dongle": "1", "memory": "1Gi"}, "requests": {"cpu": "1"}}),
        ),
        (
            &format!("{MAIN}/securityContext"),
            json!({"runAsUser": 0, "seccompProfile": {"type": "RuntimeDefault"}}),
        ),
        (
            &format!("{MAIN}/env"),
            json!([
                {"name": "INDEX", "valueFrom": {"fieldRef": {
                    "fieldPath": "metadata.annotations['batch.kubernetes.io/job-completion-index']"}}},
                {"name": "CPU", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu", "divisor": "1m"}}},
            ]),
        ),
        (
            "/spec/affinity",
            json!({
                "nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [{
                    "matchExpressions": [{"key": "room", "operator": "Gt", "values": ["3"]}],
                    "matchFields": [{"key": "metadata.name", "operator": "In", "values": ["d1"]}]}]}},
                "podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [
                    {"weight": 1, "podAffinityTerm": term}]},
            }),
        ),
        (
            "/spec/topologySpreadConstraints",
            json!([{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": label,
                "matchLabelKeys": ["pod-template-hash"]}]),
        ),
        (
            "/spec/volumes/0/projected",
            json!({"sources": [{"configMap": {"name": "a", "items": [{"key": "k", "path": "a/k"}]}},
                {"downwardAPI": {"items": [{"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}}]}}]}),
        ),
        (
            "/spec/dnsConfig",
            json!({"nameservers": ["10.0.0.1"], "searches": ["lab."], "options": [{"name": "ndots"}]}),
        ),
    ] {
        assert_eq!(wrong_with(pointer, given), [""; 0], "{pointer}");
    }
}

#[test]
fn what_a_container_cannot_have_is_said_in_kubernetes_words() {
    let twice = json!([{"containerPort": 80, "hostPort": 80}, {"containerPort": 81, "hostPort": 80}]);
    for (part, given, expected) in [
        (
            "restartPolicy",
            json!("Always"),
            "restartPolicy: Forbidden: may not be set for non-init containers",
        ),
        ("ports", twice, "ports[1].hostPort: Duplicate value: \"TCP//80\""),
        (
            "ports",
            json!([{"containerPort": 80, "name": "80"}]),
            "ports[0].name: Invalid value: \"80\": must contain at least one letter (a-z)",
        ),
        (
            "env",
            json!([{"name": "A", "valueFrom": {"configMapKeyRef": {"name": "a", "key": "b"}, "secretKeyRef": {"name": "a", "key": "b"}}}]),
            "env[0].valueFrom: Invalid value: \"\": may not have more than one field specified at a time",
        ),
        (
            "env",
            json!([{"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "metadata.nam"}}}]),
            "env[0].valueFrom.fieldRef.fieldPath: Invalid value: \"metadata.nam\": error converting fieldPath: field label \
             not supported: metadata.nam",
        ),
        (
            "envFrom",
            json!([{"prefix": "A"}]),
            "envFrom[0]: Invalid value: \"\": must specify one of: `configMapRef` or `secretRef`",
        ),
        (
            "volumeMounts",
            json!([{"name": "v", "mountPath": "/v", "mountPropagation": "Shared"}]),
            "volumeMounts[0].mountPropagation: Unsupported value: \"Shared\": supported values: \"Bidirectional\", \
             \"HostToContainer\", \"None\"",
        ),
        (
            "livenessProbe",
            json!({"exec": {"command": ["a"]}, "tcpSocket": {"port": 80}}),
            "livenessProbe.tcpSocket: Forbidden: may not specify more than 1 handler type",
        ),
        (
            "readinessProbe",
            json!({"httpGet": {"port": 80, "scheme": "https"}}),
            "readinessProbe.httpGet.scheme: Unsupported value: \"https\": supported values: \"HTTP\", \"HTTPS\"",
        ),
        (
            "lifecycle",
            json!({"preStop": {}}),
            "lifecycle.preStop: Required value: must specify a handler type",
        ),
        (
            "resources",
            json!({"requests": {"example.com/dongle": "1"}}),
            "resources.limits: Required value: Limit must be set for non overcommitable resources",
        ),
        (
            "securityContext",
            json!({"runAsUser": -1}),
            "securityContext.runAsUser: Invalid value: -1: must be between 0 and 2147483647, inclusive",
        ),
        (
            "securityContext",
            json!({"seccompProfile": {"type": "Localhost"}}),
            "securityContext.seccompProfile.localhostProfile: Required value: must be set when seccomp type is Localhost",
        ),
    ] {
        assert_eq!(wrong_with(&format!("{MAIN}/{part}"), given), [format!("spec.containers[0].{expected}")]);
    }
    let probe = json!({"exec": {"command": ["a"]}});
    let forbidden = "Forbidden: may not be set for init containers without restartPolicy=Always";
    assert_eq!(
        wrong_with(&format!("{FIRST}/startupProbe"), probe),
        [format!("spec.initContainers[0].startupProbe: {forbidden}")]
    );
    assert_eq!(
        wrong_with(&format!("{FIRST}/restartPolicy"), json!("OnFailure")),
        [
            "spec.initContainers[0].restartPolicy: Unsupported value: \"OnFailure\": supported values: \"Always\""
        ]
    );
}

#[test]
fn a_misspelt_rule_of_placement_is_refused_and_not_passed_over() {
    let nodes = |expression: Value| {
        json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {
            "nodeSelectorTerms": [{"matchExpressions": [expression]}]}}})
    };
    let term = "nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[0]";
    for (part, given, expected) in [
        (
            "topologySpreadConstraints",
            json!([{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotScedule"}]),
            "[0].whenUnsatisfiable: Unsupported value: \"DoNotScedule\": supported values: \"DoNotSchedule\", \
             \"ScheduleAnyway\"",
        ),
        (
            "topologySpreadConstraints",
            json!([{"topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}]),
            "[0].maxSkew: Invalid value: 0: must be greater than zero",
        ),
        (
            "affinity",
            nodes(json!({"key": "room", "operator": "Is", "values": ["b"]})),
            &format!(".{term}.operator: Invalid value: \"Is\": not a valid selector operator"),
        ),
        (
            "affinity",
            nodes(json!({"key": "room", "operator": "In"})),
            &format!(".{term}.values: Required value: must be specified when `operator` is 'In' or 'NotIn'"),
        ),
        (
            "affinity",
            json!({"podAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [
                {"weight": 101, "podAffinityTerm": {"topologyKey": "zone"}}]}}),
            ".podAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].weight: Invalid value: 101: must be in the range \
             1-100",
        ),
        (
            "tolerations",
            json!([{"key": "a", "operator": "Exists", "value": "b"}]),
            "[0].operator: Invalid value: \"b\": value must be empty when `operator` is 'Exists'",
        ),
        (
            "tolerations",
            json!([{"key": "a", "operator": "Exists", "tolerationSeconds": 5}]),
            "[0].effect: Invalid value: \"\": effect must be 'NoExecute' when `tolerationSeconds` is set",
        ),
        ("schedulingGates", json!([{"name": "a"}, {"name": "a"}]), "[1]: Duplicate value: \"a\""),
    ] {
        assert_eq!(wrong_with(&format!("/spec/{part}"), given), [format!("spec.{part}{expected}")]);
    }
}

#[test]
fn a_volume_has_one_source_and_its_files_have_names_of_their_own() {
    for (source, given, expected) in [
        ("hostPath", json!({"path": "/a"}), "hostPath: Forbidden: may not specify more than 1 volume type"),
        (
            "configMap",
            json!({"name": "a", "items": [{"key": "k", "path": "..k"}]}),
            "configMap.items[0].path: Invalid value: \"..k\": must not start with '..'",
        ),
        (
            "secret",
            json!({"secretName": "a", "defaultMode": 4095}),
            "secret.defaultMode: Invalid value: 4095: must be a number between 0 and 0777 (octal), both inclusive",
        ),
        (
            "projected",
            json!({"sources": [{"secret": {"name": "a", "items": [{"key": "k", "path": "k"}]}},
                {"configMap": {"name": "a", "items": [{"key": "k", "path": "k"}]}}]}),
            "projected: Invalid value: \"k\": conflicting duplicate paths",
        ),
        (
            "downwardAPI",
            json!({"items": [{"path": "a", "fieldRef": {"fieldPath": "spec.nodeName"}}]}),
            "downwardAPI.items[0].fieldRef.fieldPath: Unsupported value: \"spec.nodeName\": supported values: \
             \"metadata.annotations\", \"metadata.labels\", \"metadata.name\", \"metadata.namespace\", \"metadata.uid\"",
        ),
    ] {
        let mut volume = json!({"name": "v"});
        if source == "hostPath" {
            volume["emptyDir"] = json!({});
        }
        volume[source] = given;
        assert_eq!(wrong_with("/spec/volumes", json!([volume])), [format!("spec.volumes[0].{expected}")]);
    }
}

fn refused(old: &Value, change: impl FnOnce(&mut Value)) -> Vec<String> {
    let mut new = old.clone();
    change(&mut new);
    said(|problems| update(&new, old, problems))
        .into_iter()
        .map(|why| why[..why.len().min(90)].to_owned())
        .collect()
}

#[test]
fn gates_are_taken_away_and_meanwhile_a_pod_may_be_narrowed() {
    let gated = pod_with("/spec/schedulingGates", json!([{"name": "a"}, {"name": "b"}]));
    assert_eq!(refused(&gated, |pod| pod["spec"]["schedulingGates"] = json!([{"name": "b"}])), [""; 0]);
    assert_eq!(
        refused(&gated, |pod| drop(pod["spec"].as_object_mut().unwrap().remove("schedulingGates"))),
        [""; 0]
    );
    assert_eq!(
        refused(&gated, |pod| pod["spec"]["schedulingGates"][1]["name"] = json!("c")),
        ["spec.schedulingGates[1].name: Forbidden: only deletion is allowed, but found new schedulin"]
    );
    let terms = |values: Value| {
        json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {
            "nodeSelectorTerms": [{"matchExpressions": values}]}}})
    };
    let (room, disk) =
        (json!({"key": "room", "operator": "Exists"}), json!({"key": "disk", "operator": "Exists"}));
    let mut chosen = gated;
    chosen["spec"]["nodeSelector"] = json!({"room": "b12"});
    chosen["spec"]["affinity"] = terms(json!([room]));
    let narrower = |pod: &mut Value| {
        pod["spec"]["nodeSelector"]["disk"] = json!("ssd");
        pod["spec"]["affinity"] = terms(json!([room, disk]));
    };
    assert_eq!(refused(&chosen, narrower), [""; 0]);
    assert_eq!(
        refused(&chosen, |pod| pod["spec"]["nodeSelector"] = json!({"room": "b13"})),
        ["spec.nodeSelector: Invalid value: {\"room\":\"b13\"}: only additions to spec.nodeSelector are "]
    );
    assert_eq!(refused(&chosen, |pod| pod["spec"]["affinity"] = terms(json!([disk]))).len(), 1);
    chosen["spec"]["schedulingGates"] = json!([]);
    let fixed = refused(&chosen, narrower);
    assert!(
        fixed[0].starts_with("spec: Forbidden: pod updates may not change fields other than"),
        "{fixed:?}"
    );
}

#[test]
fn a_running_pod_keeps_its_containers_and_its_word() {
    let old =
        pod_with("/spec/tolerations", json!([{"key": "a", "operator": "Exists", "effect": "NoExecute"}]));
    type Change = fn(&mut Value);
    let cases: [(Change, &str); 6] = [
        (|pod| pod["spec"]["tolerations"][0]["tolerationSeconds"] = json!(9), ""),
        (|pod| pod["spec"]["hostNetwork"] = json!(false), ""),
        (|pod| pod["spec"]["activeDeadlineSeconds"] = json!(9), ""),
        (|pod| pod["spec"]["tolerations"] = json!([]), "spec.tolerations: Forbidden: existing toleration"),
        (
            |pod| pod["spec"]["initContainers"] = json!([]),
            "spec.initContainers: Forbidden: pod updates may not",
        ),
        (
            |pod| pod["spec"]["terminationGracePeriodSeconds"] = json!(1),
            "spec: Forbidden: pod updates may not",
        ),
    ];
    for (change, expected) in cases {
        let told = refused(&old, change);
        assert!(told.len() == usize::from(!expected.is_empty()), "{told:?}");
        assert!(told.iter().all(|told| told.starts_with(expected)), "{told:?}");
    }
}

/// Elements that differ from each other.
fn many(count: usize, one: impl Fn(String) -> Value) -> Value {
    (0..count).map(|i| one(format!("n{i}"))).collect()
}

/// It would for minutes, if each element were compared with all others.
#[test]
fn a_long_list_does_not_hold_everybody_up() {
    // Whoever compares each with each is not done before the runner ends the test.
    const LONG: usize = 20_000;
    let spread =
        |key: String| json!({"topologyKey": key, "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"});
    let mut constraints = many(LONG, spread);
    let expressions = many(LONG, |key| json!({"key": key, "operator": "Exists"}));
    constraints[0]["labelSelector"] = json!({"matchExpressions": expressions});
    constraints[0]["matchLabelKeys"] = many(LONG, |key| format!("other-{key}").into());
    assert_eq!(wrong_with("/spec/topologySpreadConstraints", constraints), [""; 0]);

    let mut object = pod_with("/spec/containers", many(LONG, |name| json!({"name": name, "image": "web:1"})));
    let last = format!("n{}", LONG - 1);
    let beside =
        |name: String| json!({"name": format!("by-{name}"), "image": "web:1", "targetContainerName": last});
    object["spec"]["ephemeralContainers"] = many(LONG, beside);
    defaults::pod(&mut object);
    assert_eq!(said(|problems| pod(&object, problems)), [""; 0]);
    assert_eq!(said(|problems| ephemeral_update(&object, &object, problems)), [""; 0]);

    let mut old = pod_with("/spec/schedulingGates", many(5 * LONG, |name| json!({"name": name})));
    old["spec"]["tolerations"] = many(2 * LONG, |key| json!({"key": key, "operator": "Exists"}));
    assert_eq!(refused(&old, |_| {}), [""; 0]);
}
