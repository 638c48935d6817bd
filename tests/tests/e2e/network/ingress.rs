//! Ingress.

use super::{CURL, lan_shows, shows};
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::Bench;
use gaggle_tests::network::{server, service};
use serde_json::json;
use std::time::Duration;

pub(super) fn ingress_routes_by_host_and_path(bench: &Bench) -> Result<()> {
    let (one, node) = (bench.desktop(1), bench.desktop(1).address());
    let (key, certificate) = (one.dir().join("tls.key"), one.dir().join("tls.crt"));
    let (key, certificate) = (key.display(), certificate.display());
    one.exec(&format!(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=site.test \
         -addext subjectAltName=DNS:site.test -keyout {key} -out {certificate} && \
         kubectl create secret tls site --key {key} --cert {certificate}"
    ))?
    .ok()?;
    let trusted = bench.layout().dir.join("site.crt");
    std::fs::write(&trusted, one.exec(&format!("cat {certificate}"))?.ok()?)?;
    let path = |path, kind, service| json!({"path": path, "pathType": kind, "backend": {"service": {"name": service, "port": {"name": "http"}}}});
    let paths = [path("/app", "Prefix", "web"), path("/app/off", "Exact", "idle")];
    let ingress = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "site"},
        "spec": {
            "tls": [{"hosts": ["site.test"], "secretName": "site"}],
            "rules": [{"host": "site.test", "http": {"paths": paths}}],
        },
    });
    let closed = format!("for port in 80 443; do {CURL} {node}:$port; echo -n $?; done");
    lan_shows(bench, &closed, &["77"])?;
    one.deploy(&[service("idle", "nothing", json!({})), ingress])?;
    let site = format!("{CURL} --connect-to ::{node}: --cacert {}", trusted.display());
    for (url, wanted) in [
        ("http://site.test/app/x?y=1", "/app/x?y=1"),
        ("https://site.test/app", " /app"),
        ("http://site.test/app/off", "no ready endpoint"),
        ("http://site.test/apple", "no Ingress rule"),
        ("http://other.test/app", "no Ingress rule"),
        ("http://site.test/app/../admin", "no Ingress rule"),
        ("http://site.test/app/..%2Fadmin", "ambiguous"),
        ("http://site.test/admin/../%61pp/a%2Fb?c=..", " /%61pp/a%2Fb?c=.."),
    ] {
        lan_shows(bench, &format!("{site} --path-as-is '{url}'"), &[wanted])?;
    }
    let forged = ["X-Real-IP", "X_Real_IP", "X-Forwarded-For", "X-Forwarded-Port"]
        .map(|name| format!("-H '{name}: forged'"));
    let seen = one.exec(&format!("{site} {} -d text https://site.test/app", forged.join(" ")))?.ok()?;
    let wanted = [&format!("x-real-ip: {node}"), "x-forwarded-port: 443", "content-length: 4", "\ntext"];
    ensure!(wanted.iter().all(|line| seen.contains(line)) && !seen.contains("forged"), "{seen}");
    let socket = format!(
        "(printf 'GET /app HTTP/1.1\\r\\nHost: site.test\\r\\nConnection: Upgrade\\r\\nUpgrade: websocket\\r\\n\
         Sec-WebSocket-Version: 13\\r\\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\\r\\n\\r\\n'; \
         sleep 0.5; echo both ways; sleep 0.5) | timeout 5 busybox nc {node} 80"
    );
    lan_shows(bench, &socket, &["101", "both ways"])?;
    shows(&[&node.to_string()], || one.field("ingress", "site", "/status/loadBalancer/ingress/0/ip"))?;
    one.kubectl("delete ingress site")?.ok()?;
    lan_shows(bench, &closed, &["77"])
}

/// Cuts d3's power.
pub(super) fn ingress_gives_up_on_silent_peers_only(bench: &Bench) -> Result<()> {
    let one = bench.desktop(1);
    let mut objects = Vec::new();
    for (name, node) in [("slow", "d2"), ("lost", "d3")] {
        let backend = json!({"service": {"name": name, "port": {"name": "http"}}});
        let paths = json!([{"path": format!("/{name}"), "pathType": "Prefix", "backend": backend}]);
        let ingress = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": name},
            "spec": {"rules": [{"http": {"paths": paths}}]},
        });
        objects.extend([server(name, name, node), service(name, name, json!({})), ingress]);
    }
    one.deploy(&objects)?;
    let node = one.address();
    lan_shows(bench, &format!("{CURL} {node}/slow {node}/lost"), &["slow ", "lost "])?;
    let post = |options: &str| one.start(&format!("{CURL} -m 150 -w ' %{{http_code}}' -d text {options}"));
    let requests = [
        (post(&format!("-H 'X-Delay: 80' {node}/slow"))?, "text 200"),
        (post(&format!("-H 'Content-Length: 9' {node}/slow"))?, " 408"),
        (post(&format!("-H 'X-Delay: 999' {node}/lost"))?, " 502"),
    ];
    shows(&["Threads:\t3"], || one.in_pod("lost", "grep Threads /proc/1/status"))?;
    bench.desktop(3).power_cut()?;
    for (request, wanted) in requests {
        let answer = request.wait(Duration::from_secs(160))?.context("curl hangs")?.ok()?;
        ensure!(answer.ends_with(wanted), "wanted {wanted}: {answer}");
    }
    Ok(())
}
