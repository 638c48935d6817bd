use super::*;
use crate::rules;
use crate::tests::{insert, insert_namespace, seeded};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use serde_json::{Value, json};

const NAMESPACES: [&str; 2] = ["a", "b"];
const SUBNET: &str = "10.112.1.0/24";

fn address(host: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 112, 1, host)
}

/// The hosts below `count` are pods.
fn cluster(count: u8) -> (Store, Vec<LocalPod>) {
    let mut store = Store::default();
    NAMESPACES.iter().for_each(|name| insert_namespace(&mut store, name, json!({"name": name})));
    let pods = (0..count).map(|host| {
        let namespace = NAMESPACES[usize::from(host % 2)];
        let ports = json!([{"name": "http", "containerPort": 1 + host % 3}]);
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"labels": {"name": NAMESPACES[usize::from(host / 2 % 2)]}},
            "spec": {"nodeName": "n", "containers": [{"name": "main", "ports": ports}]}, "status": {"podIP": address(host)},
        });
        let name = host.to_string();
        insert(&mut store, "pods", namespace, &name, pod);
        let pod = store.get_as::<Pod>(namespace, &name).unwrap();
        LocalPod { key: Key::of::<Pod>(namespace, name), address: address(host), pod }
    });
    let pods = pods.collect();
    (store, pods)
}

fn add_policy(store: &mut Store, namespace: &str, name: &str, spec: Value) {
    let policy = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "spec": spec});
    insert(store, "networkpolicies.networking.k8s.io", namespace, name, policy);
}

fn script(isolation: &Isolation) -> String {
    rules::render(SUBNET.parse().unwrap(), &[], &BTreeSet::new(), isolation).script(None)
}

fn any_selector() -> impl Strategy<Value = Value> {
    option::of(0..2_usize).prop_map(|index| {
        index.map_or(json!({}), |index| json!({"matchLabels": {"name": NAMESPACES[index]}}))
    })
}

fn any_spec() -> impl Strategy<Value = Value> {
    let network = |prefixes: std::ops::Range<u8>| {
        (0..12_u8, prefixes).prop_map(|(host, prefix): (u8, u8)| format!("{}/{prefix}", address(host)))
    };
    let peer = || {
        prop_oneof![
            (network(28..33), vec(network(30..33), 0..3))
                .prop_map(|(cidr, except)| json!({"ipBlock": {"cidr": cidr, "except": except}})),
            (any_selector(), option::of(any_selector()))
                .prop_map(|(pods, namespaces)| json!({"podSelector": pods, "namespaceSelector": namespaces})),
        ]
    };
    let port = || {
        let number = prop_oneof![Just(Value::Null), Just(json!("http")), (1..5).prop_map(Value::from)];
        (prop::sample::select(&["TCP", "UDP", "SCTP"][..]), number, option::of(0..2_i64)).prop_map(|(protocol, port, more)| {
            json!({"protocol": protocol, "port": port, "endPort": port.as_i64().zip(more).map(|(port, more)| port + more)})
        })
    };
    let rules = |peers: &'static str| {
        vec(
            (vec(peer(), 0..3), vec(port(), 0..3))
                .prop_map(move |(list, ports)| json!({peers: list, "ports": ports})),
            0..3,
        )
    };
    let types = prop::sample::subsequence(&["Ingress", "Egress"][..], 1..=2);
    (any_selector(), types, rules("from"), rules("to")).prop_map(
        |(pods, types, ingress, egress)| json!({"podSelector": pods, "policyTypes": types, "ingress": ingress, "egress": egress}),
    )
}

/// The first packet of a connection, as one of its ends sees it.
struct Packet<'a> {
    direction: Direction,
    own: &'a LocalPod,
    peer: Ipv4Addr,
    protocol: Protocol,
    port: u16,
}

impl Packet<'_> {
    fn destination(&self) -> Ipv4Addr {
        if self.direction == Direction::Ingress { self.own.address } else { self.peer }
    }

    fn passes(&self, isolation: &Isolation) -> bool {
        let from = if self.direction == Direction::Ingress { self.peer } else { self.own.address };
        isolation.allows(
            self.direction,
            self.protocol,
            from,
            SocketAddrV4::new(self.destination(), self.port),
        )
    }

    /// The specification, applied to the manifests.
    fn is_allowed(&self, policies: &[(usize, Value)], pods: &[LocalPod]) -> bool {
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let selects = |selector: &Value, label: &str| {
            selector["matchLabels"]["name"].as_str().is_none_or(|it| it == label)
        };
        let label = |pod: &LocalPod| pod.pod.metadata.labels.as_ref().unwrap()["name"].clone();
        let pod_at = |address: Ipv4Addr| pods.iter().find(|pod| pod.address == address);
        let is_within =
            |network: &Value| network.as_str().unwrap().parse::<Ipv4Net>().unwrap().contains(&self.peer);
        let is_peer = |peer: &Value| match &peer["ipBlock"] {
            Value::Null => pod_at(self.peer).is_some_and(|pod| {
                selects(&peer["podSelector"], &label(pod))
                    && match &peer["namespaceSelector"] {
                        Value::Null => pod.key.namespace == self.own.key.namespace,
                        selector => selects(selector, &pod.key.namespace),
                    }
            }),
            block => is_within(&block["cidr"]) && !list(&block["except"]).iter().any(is_within),
        };
        let is_port = |port: &Value| {
            let number = i64::from(self.port);
            port["protocol"] == self.protocol.to_string().to_uppercase()
                && match &port["port"] {
                    Value::Null => true,
                    Value::String(name) => pod_at(self.destination()).is_some_and(|pod| {
                        crate::pods::named_port(&pod.pod, name, port["protocol"].as_str())
                            == Some(self.port.into())
                    }),
                    first => {
                        (first.as_i64()..=port["endPort"].as_i64().or(first.as_i64())).contains(&Some(number))
                    }
                }
        };
        let any =
            |items: Vec<Value>, fits: &dyn Fn(&Value) -> bool| items.is_empty() || items.iter().any(fits);
        let [name, rules, peers] = match self.direction {
            Direction::Ingress => ["Ingress", "ingress", "from"],
            Direction::Egress => ["Egress", "egress", "to"],
        };
        let applying = policies.iter().filter(|(namespace, spec)| {
            NAMESPACES[*namespace] == self.own.key.namespace
                && selects(&spec["podSelector"], &label(self.own))
                && list(&spec["policyTypes"]).contains(&name.into())
        });
        any(applying.map(|(_, spec)| spec.clone()).collect(), &|spec| {
            list(&spec[rules])
                .iter()
                .any(|rule| any(list(&rule[peers]), &is_peer) && any(list(&rule["ports"]), &is_port))
        })
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..seeded() })]

    #[test]
    fn a_packet_passes_exactly_if_the_policies_allow_it(policies in vec((0..2_usize, any_spec()), 1..4)) {
        let (mut store, pods) = cluster(8);
        for (index, (namespace, spec)) in policies.iter().enumerate() {
            add_policy(&mut store, NAMESPACES[*namespace], &index.to_string(), spec.clone());
        }
        let isolation = isolation(&store, &pods[..4]);
        for (own, direction) in pods[..4].iter().flat_map(|pod| [(pod, Direction::Ingress), (pod, Direction::Egress)]) {
            for (host, port) in (0..10).flat_map(|host| (1..6).map(move |port| (host, port))) {
                for protocol in [Protocol::Tcp, Protocol::Udp] {
                    let packet = Packet { direction, own, peer: address(host), protocol, port };
                    let case = (direction, own.address, host, protocol, port);
                    prop_assert_eq!(packet.passes(&isolation), packet.is_allowed(&policies, &pods), "{:?}", case);
                }
            }
        }
        rules::tests::assert_closed(&script(&isolation));
    }
}

/// None of the blocks or ports are adjacent.
fn scattered(count: u16) -> Value {
    let block =
        |index: u16| json!({"ipBlock": {"cidr": format!("198.{}.{}.0/25", index >> 8, index & 0xff)}});
    let ports = (0..count).map(|index| json!({"port": 1 + 2 * index}));
    json!({"from": Vec::from_iter((0..count).map(block)), "ports": Vec::from_iter(ports)})
}

#[test]
fn rules_grow_with_the_sum_of_blocks_ports_and_pods() {
    let (mut store, pods) = cluster(200);
    add_policy(&mut store, "a", "large", json!({"ingress": [scattered(300)]}));
    let isolation = isolation(&store, &pods);
    assert_eq!((isolation.pods.len(), isolation.faults.len()), (100, 0));
    assert!(script(&isolation).len() < 30_000, "{} bytes", script(&isolation).len());
}

#[test]
fn a_policy_beyond_the_budget_allows_nothing_and_spares_other_namespaces() {
    let (mut store, pods) = cluster(2);
    add_policy(&mut store, "a", "huge", json!({"ingress": vec![scattered(1); 4000]}));
    add_policy(&mut store, "b", "small", json!({"ingress": [scattered(1)]}));
    let isolation = isolation(&store, &pods);
    assert_eq!(Vec::from_iter(isolation.faults.iter().map(|fault| &fault.about.name)), ["huge"]);
    assert_eq!(Vec::from_iter(isolation.pods.into_values()), [vec![], vec![0]]);
}

#[test]
fn a_private_namespace_admits_its_own_pods_and_what_it_publishes_unless_a_policy_decides() {
    // The even hosts are in `a`. Hosts 0 and 4 have the label name=a, and 2 has name=b.
    let (mut store, local) = cluster(5);
    insert_namespace(&mut store, "a", json!({gaggle_sched::admission::unprivileged::PRIVATE_LABEL: "true"}));
    let allows = |store: &Store, from: u8, to: u8, port: u16| {
        let to = SocketAddrV4::new(address(to), port);
        isolation(store, &local).allows(Direction::Ingress, Protocol::Tcp, address(from), to)
    };
    assert!(allows(&store, 2, 0, 80) && allows(&store, 0, 1, 80) && !allows(&store, 1, 0, 80));

    let spec = json!({"selector": {"name": "a"}, "ports": [{"port": 8080, "targetPort": 80}]});
    insert(&mut store, "services", "a", "web", json!({"apiVersion": "v1", "kind": "Service", "spec": spec}));
    assert!(!allows(&store, 1, 0, 80));
    let spec = json!({"defaultBackend": {"service": {"name": "web", "port": {"number": 8080}}}});
    let ingress = json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "spec": spec});
    insert(&mut store, "ingresses.networking.k8s.io", "a", "web", ingress);
    assert!(allows(&store, 1, 0, 80) && !allows(&store, 1, 0, 81) && !allows(&store, 1, 2, 80));

    add_policy(&mut store, "a", "closed", json!({"podSelector": {"matchLabels": {"name": "a"}}}));
    assert!(!allows(&store, 2, 0, 80) && !allows(&store, 1, 0, 80) && allows(&store, 0, 2, 80));
}
