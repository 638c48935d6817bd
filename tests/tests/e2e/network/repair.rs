//! A pod network that fails at its start, loses its parts, or is blocked.

use super::{CURL, lan_shows, pod_shows, shows};
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, eventually, on_cluster, poll, poll_for_text};
use gaggle_lab::testing::kube::SOON;
use gaggle_tests::network::{client, server, service};
use serde_json::json;

/// `client` runs on d1, and `web` on d2, which has the faults.
#[test]
fn the_pod_network_is_retried_repaired_and_probed() {
    on_cluster(2, |bench| {
        let one = bench.desktop(1);
        let published = json!({"type": "LoadBalancer", "ports": [{"port": 8000, "targetPort": "http"}]});
        one.deploy(&[service("web", "web", published), client("client", "d1"), server("web", "web", "d2")])?;
        let container = || one.field("pod", "web", "/status/containerStatuses/0/containerID");
        let first = container()?;
        a_failed_start_is_retried(bench).context("failed start")?;
        what_is_removed_comes_back(bench).context("removal")?;
        a_desktop_without_forwarding_routes_only_for_pods(bench).context("forwarding")?;
        ensure!(container()? == first, "the pod was restarted");
        a_foreign_filter_is_reported(bench).context("foreign filter")?;

        let two = bench.desktop(2);
        two.kill_daemon()?;
        two.gaggle("down")?.refused()?;
        ensure!(
            two.exec("sysctl -n net.ipv4.conf.eth0.forwarding")?.ok()?.trim() == "0",
            "forwarding stays on"
        );
        Ok(())
    });
}

/// In both directions through the tunnel, and through d2's nameserver and rules.
fn pods_talk(bench: &Bench) -> Result<()> {
    pod_shows(bench, "client", &format!("{CURL} web:8000"), &["web "])?;
    pod_shows(bench, "web", &format!("{CURL} web.default:8000"), &["web "])
}

fn veth_of_web(bench: &Bench) -> Result<String> {
    let address: std::net::Ipv4Addr = bench.desktop(1).field("pod", "web", "/status/podIP")?.parse()?;
    Ok(format!("gg-{:08x}", address.to_bits()))
}

fn a_failed_start_is_retried(bench: &Bench) -> Result<()> {
    let [one, two] = [1, 2].map(|index| bench.desktop(index));
    // Without its veth, the running pod needs the rules before it can be connected.
    let veth = veth_of_web(bench)?;
    two.kill_daemon()?;
    two.exec(&format!("ip link del {veth} && mount --bind /bin/false $(command -v nft)"))?.ok()?;
    two.restart_daemon()?;
    shows(&["this node starts no pods", "nft", "keeps trying"], || two.gaggle("status")?.ok())?;
    shows(&["NotReady"], || one.kubectl("get node d2")?.ok())?;
    let mut bound = client("bound", "d2");
    bound["spec"]["nodeName"] = json!("d2");
    one.apply(&bound.to_string())?;
    shows(&["the pod network is down"], || super::events(bench, "bound"))?;

    two.exec("umount $(command -v nft)")?.ok()?;
    bench.assembled(&[1, 2])?;
    pods_talk(bench)?;
    one.deploy(&[bound])?;
    let address = one.field("pod", "bound", "/status/podIP")?;
    ensure!(address.starts_with("10.1"), "{address} is not in the pod network");
    Ok(())
}

fn what_is_removed_comes_back(bench: &Bench) -> Result<()> {
    let two = bench.desktop(2);
    let veth = veth_of_web(bench)?;
    let removals = [
        format!(
            "ip link del gg-tun; ip link del {veth}; ip rule del pref 90; ip rule del pref 91; nft flush ruleset"
        ),
        "ip route flush proto 103 table all; ip link set gg-tun down; iptables -D FORWARD -i gg-+ -j ACCEPT"
            .into(),
    ];
    let snapshot =
        "ip -4 route show table all proto 103 | sort; ip rule | sort; iptables -S | grep gg- | sort";
    let before = two.exec(snapshot)?.ok()?;
    for removal in removals {
        two.exec(&removal)?.ok()?;
        poll(SOON, &removal, || {
            let now = two.exec(snapshot)?.ok()?;
            ensure!(now == before, "before:\n{before}\nnow:\n{now}");
            Ok(Some(()))
        })?;
        pods_talk(bench)?;
    }
    Ok(())
}

fn a_desktop_without_forwarding_routes_only_for_pods(bench: &Bench) -> Result<()> {
    let two = bench.desktop(2);
    let node = two.address();
    // Another network behind d2, on which a counter sees what is forwarded.
    two.exec(
        "ip link add behind type veth peer name far && ip link set behind up && ip link set far up \
         && ip route add 192.0.2.0/24 dev behind && iptables -P FORWARD ACCEPT && iptables -t mangle -A POSTROUTING -o behind",
    )?
    .ok()?;
    let is_router = || {
        two.exec("iptables -t mangle -Z")?.ok()?;
        let send = format!(
            "ip route replace 192.0.2.0/24 via {node} && echo > /dev/udp/192.0.2.1/9 && {CURL} {node}:8000"
        );
        lan_shows(bench, &send, &["web "])?;
        anyhow::Ok(!two.exec("iptables -t mangle -vS POSTROUTING")?.ok()?.contains("-o behind -c 0 0"))
    };
    ensure!(is_router()?, "the test does not see forwarded packets");
    two.exec("sysctl -qw net.ipv4.ip_forward=0")?.ok()?;
    pods_talk(bench)?;
    let api = format!("{CURL} -k https://{}:6443/version", bench.desktop(1).address());
    pod_shows(bench, "web", &api, &["gitVersion"])?;
    ensure!(!is_router()?, "the desktop routes for the LAN");
    ensure!(two.exec("sysctl -n net.ipv4.ip_forward")?.ok()?.trim() == "0");

    two.exec("sysctl -qw net.ipv4.ip_forward=1")?.ok()?;
    eventually(SOON, "the owner's own forwarding to work", is_router)?;
    two.exec("sysctl -qw net.ipv4.ip_forward=0")?.ok()?;
    pods_talk(bench)
}

fn a_foreign_filter_is_reported(bench: &Bench) -> Result<()> {
    let [one, two] = [1, 2].map(|index| bench.desktop(index));
    let doctor = || Ok(one.gaggle("doctor")?.stdout);
    two.exec("sysctl -qw net.ipv4.icmp_echo_ignore_all=1")?.ok()?;
    shows(&["a test pod reaches cluster DNS, the API's Service, the LAN, node d2"], doctor)?;
    let filter = "add table ip other; add chain ip other early { type filter hook prerouting priority 0; }; \
                  add rule ip other early iifname gg-tun drop";
    two.exec(&format!("nft '{filter}'"))?.ok()?;
    shows(&["a test pod gets no answer from node d2."], doctor)?;
    poll_for_text(SOON, &["pod traffic to d2 gets no answer: a packet filter"], || one.gaggle("status")?.ok())
}
