//! Pod addresses, Services and published ports.

use super::{CURL, events, lan_shows, pod_shows, shows};
use anyhow::{Result, ensure};
use gaggle_lab::bench::Bench;
use gaggle_lab::testing::kube::SOON;
use gaggle_tests::network::{server, service, tool_pod};
use serde_json::json;
use std::collections::BTreeSet;

fn often(url: &str) -> String {
    format!("{CURL} -H 'Connection: close' '{url}/[1-30]'")
}

fn answerers(output: &str) -> BTreeSet<&str> {
    output.lines().filter_map(|line| line.split(' ').next()).collect()
}

pub(super) fn pods_and_nodes_reach_pods(bench: &Bench) -> Result<()> {
    let one = bench.desktop(1);
    let (from, to) =
        (one.field("pod", "client", "/status/podIP")?, one.field("pod", "web-a", "/status/podIP")?);
    pod_shows(bench, "client", &format!("{CURL} {to}:8080"), &[&format!("web-a {from} ")])?;
    bench.each(|node| shows(&["web-a"], || node.exec(&format!("{CURL} {to}:8080"))?.ok()))?;
    let subnet = one.field("node", "d1", "/spec/podCIDR")?;
    ensure!(from.starts_with(subnet.trim_end_matches("0/24")), "{from} is not in {subnet}");
    // Large frames, with segmentation offload.
    let echo = format!(
        "python3 - <<'E'\nimport socket\ns = socket.create_connection(('{to}', 8080), 10); f = s.makefile('rb')\n\
         s.sendall(b'GET / HTTP/1.1\\r\\nUpgrade: websocket\\r\\n\\r\\n')\nwhile f.readline().strip(): pass\n\
         line = b'x' * 5000000 + b'\\n'; s.sendall(line); print(f.readline() == line)\nE"
    );
    pod_shows(bench, "client", &echo, &["True"])?;
    let (lan, _server) = lan_server(bench)?;
    pod_shows(bench, "client", &format!("{CURL} {lan}:8088"), &["from the LAN"])
}

/// A web server on port 8088 of the LAN host.
fn lan_server(bench: &Bench) -> Result<(std::net::Ipv4Addr, gaggle_lab::bench::Running)> {
    let dir = bench.layout().dir.join("lan");
    std::fs::create_dir_all(&dir)?;
    std::fs::write(dir.join("index.html"), "from the LAN")?;
    let command = bench.visitor(&format!("exec busybox httpd -f -p 8088 -h {}", dir.display()))?;
    Ok((bench.layout().gateway(), gaggle_lab::bench::Running::start(command)?))
}

pub(super) fn cluster_ips_balance_and_refuse(bench: &Bench) -> Result<()> {
    let one = bench.desktop(1);
    let ip = one.field("service", "web", "/spec/clusterIP")?;
    pod_shows(bench, "client", &often("web"), &["web-a", "web-b"])?;
    shows(&["web-a", "web-b"], || one.exec(&often(&ip))?.ok())?;
    // Hairpin: half of these return to the sender.
    pod_shows(bench, "web-a", &often("web"), &["web-a", "web-b"])?;
    pod_shows(bench, "client", "echo $WEB_SERVICE_HOST $WEB_PORT_80_UDP", &[&format!("{ip} udp://{ip}:80")])?;
    let api = format!("{CURL} --cacert /var/run/secrets/kubernetes.io/serviceaccount/ca.crt");
    for host in ["kubernetes.default", "$KUBERNETES_SERVICE_HOST:$KUBERNETES_SERVICE_PORT", "kubernetes:6443"]
    {
        pod_shows(bench, "client", &format!("{api} https://{host}/version"), &["gitVersion"])?;
    }
    let listed = one.kubectl("get endpoints,endpointslices")?.ok()?;
    ensure!(listed.contains("endpoints/web ") && listed.contains("/web-"), "{listed}");
    one.deploy(&[service("empty", "nothing", json!({}))])?;
    // 7 is a refused connection, 28 a timeout.
    pod_shows(bench, "client", &format!("{CURL} empty || echo exit $?"), &["exit 7"])?;
    one.kubectl("delete service empty")?.ok()?;
    one.gone("endpoints", "empty")?;
    one.gone("endpointslices", "-l kubernetes.io/service-name=empty")
}

pub(super) fn affinity_and_local_traffic(bench: &Bench) -> Result<()> {
    let one = bench.desktop(1);
    one.deploy(&[service("sticky", "web", json!({"sessionAffinity": "ClientIP"}))])?;
    pod_shows(bench, "client", &format!("{CURL} sticky"), &["web-"])?;
    let before = one.in_pod("client", &often("sticky"))?;
    // This reloads the rules.
    one.deploy(&[service("near", "web", json!({"internalTrafficPolicy": "Local"}))])?;
    pod_shows(bench, "client", &format!("{CURL} near || echo exit $?"), &["exit 7"])?;
    let both = before + &one.in_pod("client", &often("sticky"))?;
    ensure!(answerers(&both).len() == 1, "{both}");
    pod_shows(bench, "web-b", &format!("{CURL} near"), &["web-b"])?;
    let near = one.in_pod("web-b", &often("near"))?;
    ensure!(answerers(&near) == BTreeSet::from(["web-b"]), "{near}");
    one.kubectl("delete service sticky near")?.ok().map(drop)
}

pub(super) fn services_without_a_selector(bench: &Bench) -> Result<()> {
    let (lan, _server) = lan_server(bench)?;
    let endpoints = json!({
        "apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "outside"},
        "subsets": [{"addresses": [{"ip": lan}], "ports": [{"port": 8088}]}],
    });
    let spec = json!({"selector": null, "type": "NodePort", "ports": [{"port": 80, "nodePort": 30088}]});
    bench.desktop(1).deploy(&[service("outside", "", spec), endpoints])?;
    pod_shows(bench, "client", &format!("{CURL} outside"), &["from the LAN"])?;
    lan_shows(bench, &format!("{CURL} {}:30088", bench.desktop(2).address()), &["from the LAN"])
}

pub(super) fn published_ports_and_nothing_else_reach_the_lan(bench: &Bench) -> Result<()> {
    let (one, two) = (bench.desktop(1), bench.desktop(2));
    let ports = |port, node_port| json!([{"port": port, "targetPort": 8080, "nodePort": node_port}]);
    let local = json!({"type": "NodePort", "externalTrafficPolicy": "Local", "ports": ports(80, 30081)});
    let balancer = json!({"type": "LoadBalancer", "ports": ports(8000, 30080)});
    one.deploy(&[service("balancer", "web", balancer), service("local", "web", local)])?;
    let first = one.address().to_string();
    shows(&[&first], || one.field("service", "balancer", "/status/loadBalancer/ingress/0/ip"))?;
    for port in [8000, 30080] {
        lan_shows(bench, &often(&format!("{first}:{port}")), &["web-a", "web-b"])?;
    }
    let from_lan = format!("web-a {} ", bench.layout().gateway());
    for port in [30081, 8099] {
        lan_shows(bench, &format!("{CURL} {}:{port}", two.address()), &[&from_lan])?;
    }
    lan_shows(bench, &format!("{CURL} {first}:30081 || echo exit $?"), &["exit 7"])?;
    shows(&["web-a"], || two.exec(&format!("{CURL} 127.0.0.1:8099"))?.ok())?;

    let (pod, ip) =
        (one.field("pod", "web-a", "/status/podIP")?, one.field("service", "web", "/spec/clusterIP")?);
    for (address, port) in [(pod, 8080), (ip, 80)] {
        let route = format!("{address}/32 via {}", two.address());
        let line = format!(
            "ip route add {route} && {CURL} -m 1 {address}:{port}; echo exit $?; ip route del {route}"
        );
        lan_shows(bench, &line, &["exit 28"])?;
    }
    Ok(())
}

pub(super) fn a_taken_port_stays_its_owners(bench: &Bench) -> Result<()> {
    let one = bench.desktop(1);
    let _owner =
        one.start(&format!("cd {}; echo owner > mine; exec busybox httpd -f -p 8001", one.dir().display()))?;
    let fetch = |node: usize| format!("{CURL} {}:8001/mine", bench.desktop(node).address());
    lan_shows(bench, &fetch(1), &["owner"])?;
    let spec = json!({"type": "LoadBalancer", "ports": [{"port": 8001, "targetPort": 8080}]});
    one.deploy(&[service("late", "web", spec)])?;
    shows(&["PortInUse", "node d1 cannot publish tcp port 8001"], || events(bench, "late"))?;
    lan_shows(bench, &fetch(2), &["web-"])?;
    let ports = json!([{"name": "a", "port": 6443, "targetPort": 8080}, {"name": "b", "port": 8002, "targetPort": 8080}]);
    one.deploy(&[service("external", "web", json!({"externalIPs": [one.address()], "ports": ports}))])?;
    shows(&["node d1 cannot publish tcp port 6443"], || events(bench, "external"))?;
    lan_shows(bench, &format!("{CURL} {}:8002", one.address()), &["web-"])?;
    lan_shows(bench, &fetch(1), &["owner"])
}

pub(super) fn services_take_nothing_from_the_desktops(bench: &Bench) -> Result<()> {
    let [one, two] = [1, 2].map(|index| bench.desktop(index));
    let _owner =
        two.start(&format!("cd {}; echo owner > mine; exec busybox httpd -f -p 8022", two.dir().display()))?;
    let fetch = |place: String| one.exec(&format!("{CURL} -k {place} || echo exit $?"))?.ok();
    let other = two.address();
    shows(&["owner"], || fetch(format!("{other}:8022/mine")))?;
    let ports = |numbers: &[u16]| -> Vec<_> {
        numbers
            .iter()
            .map(|port| json!({"name": format!("p{port}"), "port": port, "targetPort": 8080}))
            .collect()
    };
    let (lan, _server) = lan_server(bench)?;
    one.deploy(&[
        service("node", "web", json!({"externalIPs": [other], "ports": ports(&[2746, 6443, 8022, 8023])})),
        service("lab", "web", json!({"externalIPs": [lan], "ports": ports(&[8088])})),
        service("low", "web", json!({"type": "LoadBalancer", "ports": ports(&[22, 8024])})),
    ])?;
    for place in [format!("{other}:8023"), format!("{lan}:8088"), format!("{other}:22")] {
        shows(&["web-"], || fetch(place.clone()))?;
    }
    ensure!(fetch(format!("{other}:8022/mine"))? == "owner\n");
    ensure!(fetch(format!("https://{other}:6443/livez"))? == "ok");
    shows(&["node d2 cannot publish tcp port 2746"], || events(bench, "node"))?;

    one.kubectl("label namespace default pod-security.kubernetes.io/enforce=baseline")?.ok()?;
    let checked = (|| {
        shows(&["from the LAN"], || fetch(format!("{lan}:8088")))?;
        shows(&["exit 7"], || fetch(format!("{other}:22")))?;
        shows(&["web-"], || fetch(format!("{other}:8024")))?;
        shows(&["NotPublished", "port 22"], || events(bench, "low"))
    })();
    one.kubectl("label namespace default pod-security.kubernetes.io/enforce-")?.ok()?;
    checked.and(one.kubectl("delete service node lab low")?.ok().map(drop))
}

pub(super) fn a_udp_socket_follows_its_endpoints(bench: &Bench) -> Result<()> {
    const CLIENT: &str = "
import socket, time
udp = socket.socket(type=socket.SOCK_DGRAM); udp.settimeout(0.2); last = None
for _ in range(1000):
    try:
        udp.sendto(b'?', ('ADDRESS', 80)); now = udp.recv(100).decode()
    except OSError:
        now = 'silence'
    if now != last: print('after', last, 'came', now, flush=True)
    last = now; time.sleep(0.1)
";
    let one = bench.desktop(1);
    one.deploy(&[service("udp", "udp", json!({}))])?;
    let script = CLIENT.replace("ADDRESS", &one.field("service", "udp", "/spec/clusterIP")?);
    one.deploy(&[
        server("old", "udp", "d2"),
        tool_pod("sender", "sender", "d1", &["python3", "-c", &script]),
    ])?;
    let log = one.start("kubectl logs -f sender")?;
    log.wait_for("came old", SOON)?;
    // The old pod goes on answering, so only a deleted flow explains the change.
    one.kubectl("label pod old app-")?.ok()?;
    log.wait_for("after old came silence", SOON)?;
    one.deploy(&[server("new", "udp", "d3")])?;
    log.wait_for("after silence came new", SOON)
}
