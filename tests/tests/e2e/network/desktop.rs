//! What the pod network does to a desktop, and what happens without it.

use super::{CURL, pod_shows, shows};
use anyhow::ensure;
use gaggle_lab::bench::{on_bench, poll};
use gaggle_lab::testing::kube::SOON;
use gaggle_tests::network::{client, server, service};
use serde_json::json;

/// The owner's interfaces, routes and rules. Docker's veths come and go with containers.
const SNAPSHOT: &str = "ip -br link | cut -d' ' -f1 | grep -v ^veth; ip -4 route show table all; ip rule; nft list tables; iptables -S";

#[test]
fn a_node_gains_moves_and_removes_its_pod_network() {
    on_bench(1, |bench| {
        let one = bench.desktop(1);
        // The mount is this node's own.
        let nft = one.exec("command -v nft")?.ok()?;
        one.exec(&format!("mount --bind /dev/null {nft}"))?.ok()?;
        bench.up()?;
        shows(&["install the package nftables"], || one.gaggle("status")?.ok())?;
        one.deploy(&[server("early", "web", "d1"), service("web", "web", json!({}))])?;
        let bridged = one.field("pod", "early", "/status/podIP")?;
        ensure!(bridged.starts_with("172."), "{bridged}");
        let container = || one.field("pod", "early", "/status/containerStatuses/0/containerID");
        let first = container()?;

        // As an upgrade from a release without the pod network.
        one.kill_daemon()?;
        one.exec(&format!("umount {nft}"))?.ok()?;
        let before = one.exec(SNAPSHOT)?.ok()?;
        one.restart_daemon()?;
        bench.assembled(&[1])?;
        one.deploy(&[client("client", "d1"), server("late", "web", "d1")])?;
        pod_shows(bench, "client", &format!("{CURL} web"), &["late"])?;
        shows(&["early"], || one.exec(&format!("{CURL} {bridged}:8080"))?.ok())?;
        ensure!(!one.gaggle("status")?.ok()?.contains("pod network"));

        // A firewall reload, and a new network of the desktop that covers the whole first pool.
        one.exec("nft delete table ip gaggle; iptables -D FORWARD -i gg-+ -j ACCEPT")?.ok()?;
        one.exec("ip route add 10.112.0.0/12 dev eth0")?.ok()?;
        poll(SOON, "the pods to move", || {
            for pod in ["client", "late"] {
                let address = one.field("pod", pod, "/status/podIP")?;
                ensure!(address.starts_with("198.1"), "{pod} has {address}");
            }
            Ok(Some(()))
        })?;
        poll(SOON, "the moved pods to talk", || one.in_pod("client", &format!("{CURL} web")).map(Some))?;
        one.exec("ip route del 10.112.0.0/12 dev eth0")?.ok()?;

        one.down_keeping_data()?;
        let after = one.exec(SNAPSHOT)?.ok()?;
        ensure!(after == before, "before:\n{before}\nafter:\n{after}");

        // The last node's pods keep running, and get their addresses back.
        one.restart_daemon()?;
        bench.assembled(&[1])?;
        pod_shows(bench, "client", &format!("{CURL} web"), &["late"])?;
        ensure!(container()? == first, "the pod on Docker's bridge was restarted");
        one.kill_daemon()?;
        ensure!(one.gaggle("down")?.refused()?.contains("removed the pod network"));
        ensure!(one.exec(SNAPSHOT)?.ok()? == before, "`gaggle down` without a daemon left something");
        Ok(())
    });
}
