use super::*;
use crate::tests::{insert, insert_namespace, put, put_pod};
use serde_json::{Value, json};

const CHECKED: Result<Way, Error> = Ok(Way::Cluster { source: Some(Ipv4Addr::new(10, 112, 1, 255)) });

/// The Service `default/web` has the cluster IP 10.96.1.1, the node port 30080 and one pod on another node.
fn cluster() -> Store {
    let mut store = Store::default();
    ["default", "other"].iter().for_each(|name| insert_namespace(&mut store, name, json!({})));
    let ports = json!([{"port": 80, "targetPort": 8080, "nodePort": 30080}]);
    for (name, spec) in [
        (
            "web",
            json!({"type": "NodePort", "clusterIP": "10.96.1.1", "selector": {"app": "web"}, "ports": ports}),
        ),
        ("headless", json!({"clusterIP": "None", "selector": {"app": "web"}, "ports": [{"port": 80}]})),
        ("alias", json!({"type": "ExternalName", "externalName": "web.default.svc.cluster.local"})),
        ("away", json!({"type": "ExternalName", "externalName": "example.test"})),
    ] {
        put(&mut store, "services", name, json!({"apiVersion": "v1", "kind": "Service", "spec": spec}));
    }
    put_pod(&mut store, "web", "b", "10.112.2.2", "ready");
    store
}

fn pod(namespace: &str) -> Arc<Pod> {
    let aliases = json!([{"ip": "192.0.2.7", "hostnames": ["own"]}]);
    let metadata = json!({"namespace": namespace, "labels": {"app": "step"}});
    let spec = json!({"nodeName": "a", "containers": [], "hostAliases": aliases});
    Arc::new(serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap())
}

fn admit(store: &Store, namespace: &str, to: &str) -> Result<Way, Error> {
    admit_with(None, store, namespace, to)
}

fn admit_with(protected: Option<Vec<IpNet>>, store: &Store, namespace: &str, to: &str) -> Result<Way, Error> {
    let subnet = "10.112.1.0/24".parse().unwrap();
    let addresses = vec![Ipv4Addr::new(192, 0, 2, 1)];
    Surroundings { store, pod: &pod(namespace), subnet, local: Vec::new(), addresses, protected }
        .admit(to.parse().ok())
}

fn add_policy(store: &mut Store, spec: Value) {
    let policy = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "spec": spec});
    insert(store, "networkpolicies.networking.k8s.io", "default", "policy", policy);
}

#[test]
fn names_resolve_as_in_a_pod_of_the_namespace() {
    let store = cluster();
    let find = |namespace, host| lookup(&store, &pod(namespace), host);
    let inside = |address: &str| Ok(Name::Cluster(vec![address.parse().unwrap()]));
    for host in ["web", "web.default", "web.default.svc", "web.default.svc.cluster.local.", "alias"] {
        assert_eq!(find("default", host), inside("10.96.1.1"), "{host}");
    }
    assert_eq!(find("default", "headless"), inside("10.112.2.2"));
    assert_eq!(find("default", "own"), inside("192.0.2.7"));
    assert_eq!(find("default", "away"), Ok(Name::Outside("example.test.".into())));
    assert_eq!(find("other", "web"), Ok(Name::Outside("web".into())));
    assert_eq!(find("other", "default"), Ok(Name::Outside("default".into())));
    assert!(matches!(find("other", "web.other.svc.cluster.local"), Err(Error::Unavailable(_))));
}

#[test]
fn an_isolated_pod_is_reached_only_as_its_policy_allows() {
    let mut store = cluster();
    assert_eq!(admit(&store, "other", "10.96.1.1:80"), Ok(Way::Cluster { source: None }));
    assert!(matches!(admit(&store, "other", "10.96.1.1:81"), Err(Error::Unavailable(_))));
    let from = json!([{"podSelector": {"matchLabels": {"app": "step"}}}]);
    add_policy(
        &mut store,
        json!({"podSelector": {}, "ingress": [{"from": from, "ports": [{"port": 8080}]}]}),
    );
    for to in ["10.96.1.1:80", "10.112.2.2:8080", "192.0.2.1:30080", "10.112.1.1:30080", "10.112.1.255:30080"]
    {
        assert_eq!(admit(&store, "default", to), CHECKED, "{to}");
        assert!(matches!(admit(&store, "other", to), Err(Error::Forbidden(_))), "{to}");
    }
    assert!(matches!(admit(&store, "default", "10.112.2.2:22"), Err(Error::Forbidden(_))));
    // That node's own rules decide.
    assert_eq!(admit(&store, "other", "192.0.2.2:30080"), Ok(Way::Outside));
}

#[test]
fn an_isolated_step_reaches_only_what_its_policy_allows() {
    let mut store = cluster();
    let to = json!([{"podSelector": {"matchLabels": {"app": "web"}}}, {"ipBlock": {"cidr": "192.0.2.8/29"}}]);
    add_policy(&mut store, json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": [{"to": to}]}));
    assert_eq!(admit(&store, "default", "10.96.1.1:80"), Ok(Way::Cluster { source: None }));
    assert_eq!(admit(&store, "default", "192.0.2.9:443"), Ok(Way::Outside));
    for to in ["192.0.2.1:22", "192.0.2.16:443", "[2001:db8::1]:443", "unresolved"] {
        assert!(matches!(admit(&store, "default", to), Err(Error::Forbidden(_))), "{to}");
        assert_eq!(admit(&store, "other", to), Ok(Way::Outside), "{to}");
    }
}

#[test]
fn a_confined_node_keeps_workflows_off_its_machine() {
    let store = cluster();
    let protected =
        ["192.0.2.1/32", "172.17.0.0/16", "2001:db8::1/128"].map(|network| network.parse().unwrap());
    let confined = |to| admit_with(Some(protected.into()), &store, "default", to);
    for to in ["192.0.2.1:22", "[::ffff:192.0.2.1]:22", "172.17.0.2:5432", "[2001:db8::1]:22"] {
        assert!(matches!(confined(to), Err(Error::Forbidden(why)) if why.contains("confined")), "{to}");
        assert_eq!(admit(&store, "default", to), Ok(Way::Outside), "{to}");
    }
    assert_eq!(confined("192.0.2.9:80"), Ok(Way::Outside));
    assert_eq!(confined("10.96.1.1:80"), Ok(Way::Cluster { source: None }));
}
