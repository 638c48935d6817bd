//! Ingress.

use super::{CURL, lan_shows, shows};
use anyhow::Result;
use gaggle_tests::bench::Bench;
use gaggle_tests::network::service;
use serde_json::json;

pub fn ingress_routes_by_host_and_path(bench: &Bench) -> Result<()> {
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
    ] {
        lan_shows(bench, &format!("{site} '{url}'"), &[wanted])?;
    }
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
