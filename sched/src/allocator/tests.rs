use super::*;
use crate::state::{Expect, Write};

fn key(name: &str) -> Key {
    Key::new(SERVICES, "default", name)
}

/// Writes a Service as the API does.
fn write(store: &mut Store, name: &str, mut spec: Value) -> Result<Value, String> {
    let (key, expect) = (key(name), Expect::Any);
    let before = store.get(&key).map(|object| object.value()["spec"].clone()).unwrap_or_default();
    allocate(store, &key, &before, &mut spec).map_err(|refusal| refusal.to_string())?;
    let value = json!({"metadata": {"name": name}, "spec": spec});
    store.apply(&Write::put(key, value, expect).into()).unwrap();
    Ok(spec)
}

fn web(kind: &str) -> Value {
    json!({"type": kind, "ports": [{"port": 80, "protocol": "TCP"}]})
}

#[test]
fn a_service_has_what_its_type_needs() {
    let mut store = Store::default();
    for (kind, has_ip, has_port) in [
        ("ClusterIP", true, false),
        ("NodePort", true, true),
        ("LoadBalancer", true, true),
        ("ExternalName", false, false),
    ] {
        let spec = write(&mut store, kind, web(kind)).unwrap();
        let ip: Option<Ipv4Addr> = spec["clusterIP"].as_str().map(|ip| ip.parse().unwrap());
        assert_eq!(ip.is_some(), has_ip, "{kind}");
        // Low ones are left for those who ask.
        assert!(ip.is_none_or(|ip| ip > Ipv4Addr::new(10, 96, 1, 0) && ip.octets()[1] < 112), "{ip:?}");
        assert_eq!(spec["clusterIPs"][0], spec["clusterIP"]);
        let port = spec["ports"][0]["nodePort"].as_u64();
        assert_eq!(port.is_some_and(|port| (30086..32768).contains(&port)), has_port, "{kind}");
    }
    let mut headless = web("ClusterIP");
    headless["clusterIP"] = json!(HEADLESS);
    assert_eq!(write(&mut store, "db", headless).unwrap()["clusterIP"], HEADLESS);
    let mut balanced = web("LoadBalancer");
    balanced["allocateLoadBalancerNodePorts"] = json!(false);
    assert_eq!(write(&mut store, "lb", balanced).unwrap()["ports"][0].get("nodePort"), None);
}

#[test]
fn a_number_that_is_named_is_had_or_refused_in_kubernetes_words() {
    let mut store = Store::default();
    let mut asked = web("NodePort");
    asked["clusterIP"] = json!("10.96.0.10");
    asked["ports"][0]["nodePort"] = json!(30080);
    let spec = write(&mut store, "a", asked.clone()).unwrap();
    assert_eq!((&spec["clusterIP"], &spec["ports"][0]["nodePort"]), (&json!("10.96.0.10"), &json!(30080)));
    let mut refused = |ip: &str, port: i64| {
        let mut spec = asked.clone();
        spec["clusterIP"] = json!(ip);
        spec["ports"][0]["nodePort"] = json!(port);
        write(&mut store, "b", spec).unwrap_err()
    };
    let taken = |ip: &str| {
        format!(
            "spec.clusterIPs: Invalid value: [\"{ip}\"]: failed to allocate IP {ip}: provided IP is already allocated"
        )
    };
    assert_eq!(refused("10.96.0.10", 30081), taken("10.96.0.10"));
    assert_eq!(refused("10.96.0.1", 30081), taken("10.96.0.1"), "this is the API's");
    for ip in ["10.0.0.1", "10.96.0.0", "10.111.255.255"] {
        let why = refused(ip, 30081);
        assert!(why.ends_with("not in the valid range. The range of valid IPs is 10.96.0.0/12"), "{why}");
    }
    assert_eq!(
        refused("", 30080),
        "spec.ports[0].nodePort: Invalid value: 30080: provided port is already allocated"
    );
    for port in [80, -1, 32768] {
        let why = refused("", port);
        assert!(why.ends_with("not in the valid range. The range of valid ports is 30000-32767"), "{why}");
    }
    // What it has, it may name.
    assert_eq!(write(&mut store, "a", spec.clone()).unwrap(), spec);
}

#[test]
fn a_service_that_is_made_anew_is_found_where_it_was() {
    let mut store = Store::default();
    let first = write(&mut store, "a", web("NodePort")).unwrap();
    let gone = Write::delete(key("a"), Expect::Present);
    store.apply(&gone.into()).unwrap();
    assert_eq!(write(&mut store, "a", web("NodePort")).unwrap(), first);
    assert_ne!(write(&mut store, "b", web("NodePort")).unwrap()["clusterIP"], first["clusterIP"]);
}

#[test]
fn one_port_by_two_protocols_is_one_node_port() {
    let mut dns = web("NodePort");
    dns["ports"] = json!([{"name": "udp", "port": 53, "protocol": "UDP"}, {"name": "tcp", "port": 53, "protocol": "TCP"},
        {"name": "metrics", "port": 9153, "protocol": "TCP"}]);
    let spec = write(&mut Store::default(), "dns", dns).unwrap();
    let port = |i: usize| node_port(&spec["ports"][i]).unwrap();
    assert_eq!(port(0), port(1));
    assert_ne!(port(1), port(2));
}

#[test]
fn node_ports_are_given_to_the_last_one() {
    let mut store = Store::default();
    let mut many = web("NodePort");
    many["ports"] = (1..=2767).map(|port| json!({"port": port, "protocol": "TCP"})).collect();
    write(&mut store, "many", many).unwrap();
    write(&mut store, "last", web("NodePort")).unwrap();
    let refused = write(&mut store, "more", web("NodePort")).unwrap_err();
    assert_eq!(refused, "failed to allocate a nodePort: range is full");
}

#[test]
fn ports_keep_their_node_ports_by_their_names() {
    let spec = |ports: &[(&str, Option<u32>)]| {
        let port = |(name, number): &(&str, Option<u32>)| match number {
            Some(number) => json!({"name": name, "nodePort": number}),
            None => json!({"name": name}),
        };
        json!({"type": "NodePort", "ports": ports.iter().map(port).collect::<Vec<_>>()})
    };
    let before = spec(&[("a", Some(30001)), ("b", Some(30002)), ("c", Some(30003))]);
    let mut others = Held::default();
    others.add(&spec(&[("x", Some(30009))]));
    // In another order, with one that is new, one that takes another's number, and one that has what is not to be had.
    let mut after = spec(&[("c", None), ("new", None), ("a", Some(30002)), ("b", None)]);
    keep_node_ports(&before, &mut after, &others);
    assert_eq!(after, spec(&[("c", Some(30003)), ("new", None), ("a", Some(30002)), ("b", None)]));
    let mut after = spec(&[("a", Some(30009)), ("b", Some(30005)), ("new", Some(30009))]);
    keep_node_ports(&before, &mut after, &others);
    assert_eq!(after, spec(&[("a", Some(30001)), ("b", Some(30005)), ("new", Some(30009))]));
}
