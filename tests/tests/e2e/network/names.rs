//! Cluster DNS and pods' resolver settings.

use super::{CURL, pod_shows};
use anyhow::{Result, ensure};
use gaggle_lab::bench::Bench;
use gaggle_tests::network::{client, service};
use serde_json::json;

const DOMAIN: &str = "default.svc.cluster.local";

/// Nameservers on loopback. 127.0.0.53 knows data.lab.test, and pc.lab.test as the desktop itself. So does .55, after
/// 2.5 s. .54 refuses, and .56 is silent.
const STUBS: &str = r#"exec python3 -c '
import socket, threading
def serve(host):
    udp = socket.socket(type=socket.SOCK_DGRAM); udp.bind((f"127.0.0.{host}", 53))
    for _ in range(10000):
        query, client = udp.recvfrom(512)
        question = query[12:query.index(0, 12) + 5]
        address = {b"\4data\3lab\4test\0": "c0000207", b"\2pc\3lab\4test\0": "7f000101"}.get(question[:-4])
        header = "8185 0001 0000" if host == 54 else "8180 0001 0001" if address else "8183 0001 0000"
        answer = "c00c 0001 0001 00000001 0004" + address if header.startswith("8180") else ""
        response = query[:2] + bytes.fromhex(header + "0000 0000") + question + bytes.fromhex(answer)
        if host != 56: threading.Timer(2.5 * (host == 55), udp.sendto, [response, client]).start()
for host in range(53, 57): threading.Thread(target=serve, args=[host]).start()
'"#;

fn resolve(name: &str) -> String {
    format!("python3 -c \"import socket; print(socket.gethostbyname_ex('{name}'))\"")
}

pub(super) fn cluster_names_resolve(bench: &Bench) -> Result<()> {
    let one = bench.desktop(1);
    let ip = one.field("service", "web", "/spec/clusterIP")?;
    let (a, b) = (one.field("pod", "web-a", "/status/podIP")?, one.field("pod", "web-b", "/status/podIP")?);
    let alias = json!({"type": "ExternalName", "externalName": format!("web.{DOMAIN}"), "selector": null});
    one.deploy(&[service("alias", "", alias)])?;
    let lookup = |kind: &str, name: &str| format!("busybox nslookup -type={kind} {name} || true");
    let check = |script: String, wanted: &[&str]| pod_shows(bench, "client", &script, wanted);
    check(resolve("web.default"), &[&ip])?;
    check(format!("RES_OPTIONS=use-vc {}", resolve("WEB")), &[&ip])?;
    check(resolve("peers"), &[&a, &b])?;
    check(resolve("web-a.peers"), &[&a])?;
    check(resolve(&format!("{}.default.pod", b.replace('.', "-"))), &[&b])?;
    check(format!("{CURL} alias"), &["web-"])?;
    check(lookup("srv", &format!("_http._tcp.web.{DOMAIN}")), &[&format!(" 80 web.{DOMAIN}")])?;
    check(lookup("srv", &format!("_http._tcp.peers.{DOMAIN}")), &[&format!(" 8080 web-a.peers.{DOMAIN}")])?;
    check(format!("busybox nslookup {ip}"), &[&format!("web.{DOMAIN}")])?;
    check(resolve("d2"), &[&bench.desktop(2).address().to_string()])?;
    check(lookup("txt", "dns-version.cluster.local"), &["1.1.0"])?;
    check(lookup("a", &format!("absent.{DOMAIN}")), &["NXDOMAIN"])?;
    pod_shows(bench, "web-a", "busybox hostname -f", &[&format!("web-a.peers.{DOMAIN}")])
}

pub(super) fn outside_names_resolve_through_a_loopback_stub(bench: &Bench) -> Result<()> {
    let one = bench.desktop(1);
    let _stubs = one.start(STUBS)?;
    one.exec("printf 'nameserver 127.0.0.53\\nsearch lab.test\\n' > /run/resolv.conf")?.ok()?;
    let mut plain = client("plain", "d1");
    plain["spec"]["dnsPolicy"] = json!("Default");
    one.deploy(&[plain])?;
    pod_shows(bench, "client", &resolve("data.lab.test"), &["192.0.2.7"])?;
    pod_shows(bench, "plain", &resolve("data"), &["192.0.2.7"])
}

pub(super) fn outside_names_resolve_as_on_the_desktop(bench: &Bench) -> Result<()> {
    let one = bench.desktop(1);
    let _stubs = one.start(STUBS)?;
    let before = one.exec("cat /run/resolv.conf")?.ok()?;
    let own = one.address().to_string();
    let service = one.field("service", "web", "/spec/clusterIP")?;
    for (servers, name, address) in [
        ("54 53", "data.lab.test.", "192.0.2.7"),
        ("55", "data.lab.test.", "192.0.2.7"),
        ("56 53", "pc.lab.test.", &own),
        ("56", &format!("web.{DOMAIN}"), &service),
    ] {
        one.exec(&format!("printf 'nameserver 127.0.0.%s\\n' {servers} > /run/resolv.conf"))?.ok()?;
        let script = format!("LOCALDOMAIN=lab.test {}", resolve(name));
        pod_shows(bench, "client", &script, &[address])?;
    }
    one.exec_with("cat > /run/resolv.conf", &before)?.ok().map(drop)
}

pub(super) fn dns_policies_and_config(bench: &Bench) -> Result<()> {
    let one = bench.desktop(1);
    let (own, added) = (one.address(), bench.desktop(2).address());
    one.exec(&format!("printf 'nameserver {own}\\nsearch lab.test\\n' > /run/resolv.conf"))?.ok()?;
    let cluster = format!("{DOMAIN} svc.cluster.local cluster.local lab.test more.test");
    let cases = [
        ("first", "ClusterFirst", false, format!("10.96.0.10 {added}"), cluster.as_str()),
        ("inherit", "Default", false, format!("{own} {added}"), "lab.test more.test"),
        ("none", "None", false, added.to_string(), "more.test"),
        ("host", "ClusterFirst", true, format!("{own} {added}"), "lab.test more.test"),
        ("host-first", "ClusterFirstWithHostNet", true, format!("10.96.0.10 {added}"), cluster.as_str()),
    ];
    let pods = cases.each_ref().map(|(name, policy, on_host, ..)| {
        let mut pod = client(name, "d1");
        pod["spec"]["dnsPolicy"] = json!(policy);
        pod["spec"]["hostNetwork"] = json!(on_host);
        pod["spec"]["hostAliases"] = json!([{"ip": "192.0.2.9", "hostnames": ["alias.test"]}]);
        pod["spec"]["dnsConfig"] =
            json!({"nameservers": [added], "searches": ["more.test"], "options": [{"name": "ndots", "value": "2"}]});
        pod
    });
    one.deploy(&pods)?;
    for (name, _, _, servers, searches) in &cases {
        let text = one.in_pod(name, "cat /etc/resolv.conf /etc/hosts")?;
        let values =
            |key| text.lines().filter_map(|line| line.strip_prefix(key)).collect::<Vec<_>>().join(" ");
        let found = [values("nameserver "), values("search "), values("options ")];
        ensure!(
            found == [servers.as_str(), *searches, "ndots:2"] && text.contains("alias.test"),
            "{name}: {text}"
        );
    }
    pod_shows(bench, "host-first", &format!("{CURL} web"), &["web-"])
}
