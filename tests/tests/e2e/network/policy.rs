//! NetworkPolicy.

use super::{CURL, pod_shows};
use anyhow::{Result, ensure};
use gaggle_lab::bench::Bench;
use gaggle_tests::network::tool_pod;
use serde_json::{Value, json};

fn policy(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": name}, "spec": spec})
}

pub(super) fn policies_isolate_pods(bench: &Bench) -> Result<()> {
    let one = bench.desktop(1);
    let (a, b) = (one.field("pod", "web-a", "/status/podIP")?, one.field("pod", "web-b", "/status/podIP")?);
    let fetch = |host: &str| format!("{CURL} -m 1 {host} || echo exit $?");
    let (to_a, to_b) = (fetch(&format!("{a}:8080")), fetch(&format!("{b}:8080")));
    let app = |name: &str| json!({"matchLabels": {"app": name}});

    let friends =
        json!([{"from": [{"podSelector": {"matchLabels": {"friend": "yes"}}}], "ports": [{"port": "http"}]}]);
    one.deploy(&[policy("in", json!({"podSelector": app("web"), "ingress": friends}))])?;
    pod_shows(bench, "client", &to_a, &["exit 28"])?;
    pod_shows(bench, "client", &fetch("web"), &["exit 28"])?;
    one.kubectl("label pod client friend=yes")?.ok()?;
    pod_shows(bench, "client", &fetch("web"), &["web-"])?;
    pod_shows(bench, "web-b", &to_a, &["exit 28"])?;

    let block = json!({"ipBlock": {"cidr": "0.0.0.0/0", "except": [format!("{b}/32")]}});
    let rules = json!([{"to": [block], "ports": [{"port": 8000, "endPort": 8090}]}]);
    let egress = json!({"podSelector": app("client"), "policyTypes": ["Egress"], "egress": rules});
    one.deploy(&[policy("out", egress)])?;
    pod_shows(bench, "client", &to_b, &["exit 28"])?;
    pod_shows(bench, "client", &fetch("web-a.peers:8080"), &["web-a"])?;

    // A new pod is isolated from its first packet.
    one.kubectl("delete networkpolicy in")?.ok()?;
    let script = format!("{to_b}; sleep 600");
    one.deploy(&[tool_pod("eager", "client", "d1", &["sh", "-c", &script])])?;
    super::shows(&["exit"], || one.kubectl("logs eager")?.ok())?;
    ensure!(one.kubectl("logs eager")?.ok()?.contains("exit 28"));
    one.kubectl("delete networkpolicy out")?.ok()?;
    pod_shows(bench, "client", &to_b, &["web-b"])
}

pub(super) fn a_policy_with_many_blocks_and_ports_is_small(bench: &Bench) -> Result<()> {
    let one = bench.desktop(1);
    let client = one.field("pod", "client", "/status/podIP")?;
    let blocks = (0..300).map(|index| format!("192.168.{}.{}/32", index / 100, 2 * (index % 100)));
    let from: Vec<_> =
        blocks.chain([format!("{client}/32")]).map(|cidr| json!({"ipBlock": {"cidr": cidr}})).collect();
    let ports: Vec<_> = (0..300).map(|index| json!({"port": 8000 + 2 * index})).collect();
    let spec =
        json!({"podSelector": {"matchLabels": {"app": "web"}}, "ingress": [{"from": from, "ports": ports}]});
    one.deploy(&[policy("many", spec)])?;
    let fetch = format!("{CURL} -m 1 web-a.peers:8080 || echo exit $?");
    pod_shows(bench, "web-b", &fetch, &["exit 28"])?;
    pod_shows(bench, "client", &fetch, &["web-a"])?;
    let table = bench.desktop(2).exec("nft list table ip gaggle")?.ok()?;
    ensure!(table.contains("192.168.2.198") && table.len() < 30_000, "{} bytes", table.len());
    one.kubectl("delete networkpolicy many")?.ok()?;
    pod_shows(bench, "web-b", &fetch, &["web-a"])
}
