//! A VPN on d3. Its device leads nowhere.

use super::{CURL, events, lan_shows, pod_shows, shows};
use crate::power::is_interrupted;
use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, eventually};
use gaggle_lab::testing::kube::{SOON, pod_on};

const DEVICE: &str = "ip tuntap add vpn0 mode tun && ip link set vpn0 up";

/// From and to `web-b`, which is on d3.
fn pods_talk(bench: &Bench) -> Result<()> {
    pod_shows(bench, "web-b", &format!("{CURL} -H 'Connection: close' 'web/[1-20]'"), &["web-a", "web-b"])?;
    pod_shows(bench, "client", &format!("{CURL} -H 'Connection: close' 'web/[1-20]'"), &["web-b"])
}

/// Node problems are refreshed with the next check of the desktop.
fn status_says(bench: &Bench, words: &str, is_wanted: bool) -> Result<()> {
    eventually(SOON, words, || Ok(bench.desktop(3).gaggle("status")?.ok()?.contains(words) == is_wanted))
}

pub(super) fn a_vpn_with_its_own_table_cuts_off_no_pod(bench: &Bench) -> Result<()> {
    let three = bench.desktop(3);
    let lan = bench.layout().cidr();
    let table = format!("ip route add default dev vpn0 table 52 && ip route add throw {lan} table 52");
    three.exec(&format!("{DEVICE} && {table} && ip rule add pref 5270 lookup 52"))?.ok()?;
    let checked = (|| {
        pods_talk(bench)?;
        let service = three.field("service", "web", "/spec/clusterIP")?;
        shows(&["web-a", "web-b"], || {
            three.exec(&format!("{CURL} -H 'Connection: close' '{service}/[1-20]'"))?.ok()
        })?;
        lan_shows(
            bench,
            &format!("{CURL} -H 'Connection: close' '{}:8000/[1-20]'", three.address()),
            &["web-a", "web-b"],
        )?;
        ensure!(
            three.exec("ip route get 192.0.2.1")?.ok()?.contains("vpn0"),
            "the owner's traffic left the VPN"
        );
        three.exec("ip rule add pref 5 lookup 52")?.ok()?;
        status_says(bench, "cut off by a routing rule", true)
    })();
    three.exec("ip rule del pref 5; ip rule del pref 5270; ip link del vpn0")?.ok()?;
    checked
}

pub(super) fn a_vpn_route_moves_only_its_own_node(bench: &Bench) -> Result<()> {
    let [one, three] = [1, 3].map(|index| bench.desktop(index));
    let places = || {
        let of = |pod| one.field("pod", pod, "/status/containerStatuses/0/containerID");
        anyhow::Ok([
            of("client")?,
            of("web-a")?,
            one.field("node", "d1", "/spec/podCIDR")?,
            one.field("node", "d2", "/spec/podCIDR")?,
        ])
    };
    let before = places()?;
    one.deploy(&[serde_json::from_str(&pod_on(
        "work",
        Some("d3"),
        "busybox",
        "trap 'exit 0' TERM; sleep 999 & wait",
    ))?])?;
    three.exec(&format!("{DEVICE} && ip route add 10.0.0.0/8 dev vpn0"))?.ok()?;
    eventually(SOON, "web-b to move", || {
        Ok(one.field("pod", "web-b", "/status/podIP")?.starts_with("198.1"))
    })?;
    shows(&["PodSubnetMoved", "the desktop has a route to 10.0.0.0/8"], || events(bench, "web-b"))?;
    is_interrupted(&one.pod_in("work", &["Failed", "Succeeded"])?)?;
    pods_talk(bench)?;
    let other = one.field("pod", "web-a", "/status/podIP")?;
    ensure!(
        three.exec(&format!("ip route get {other}"))?.ok()?.contains("vpn0"),
        "the owner lost a part of the VPN"
    );
    status_says(bench, "route to 10.0.0.0/8 overlaps", true)?;
    status_says(bench, "cut off by a routing rule", false)?;
    // The overlap is a problem of its own, but d3's pods and tunnel work.
    let doctor = three.gaggle("doctor")?.stdout;
    ensure!(doctor.contains("a test pod reaches") && !doctor.contains("gets no answer"), "{doctor}");
    ensure!(places()? == before, "another node has moved");
    a_restricted_service_takes_no_address_of_the_vpn(bench)
}

fn a_restricted_service_takes_no_address_of_the_vpn(bench: &Bench) -> Result<()> {
    let three = bench.desktop(3);
    let address = three.field("service", "web", "/spec/clusterIP")?;
    let ask = format!("{CURL} -m 1 -Z -H 'Connection: close' '{address}/[1-30]'");
    let is_redirected = |wanted: bool| {
        eventually(SOON, "the desktop's connections", || {
            Ok(three.exec(&ask)?.stdout.contains("web-") == wanted)
        })
    };
    is_redirected(true)?;
    three.kubectl("label namespace default pod-security.kubernetes.io/enforce=baseline")?.ok()?;
    let checked = is_redirected(false).and_then(|()| pods_talk(bench));
    checked.and(three.kubectl("label namespace default pod-security.kubernetes.io/enforce-")?.ok().map(drop))
}
