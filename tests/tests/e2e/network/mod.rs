//! The pod network, Services, DNS, NetworkPolicy and Ingress.

mod desktop;
mod examples;
mod faults;
mod ingress;
mod names;
mod policy;
mod repair;
mod services;
mod vpn;

use crate::scenario::{Scenario, scenarios};
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Running, on_cluster, poll_for_text};
use gaggle_lab::testing::kube::SOON;
use gaggle_tests::network::{client, server, service};
use serde_json::json;
use std::time::{Duration, Instant};
use {ingress::*, names::*, policy::*, services::*, vpn::*};

/// For a change to reach every node's rules, on a busy machine.
const APPLIES: Duration = Duration::from_secs(20);
const CURL: &str = "curl -sS --noproxy '*' -m 3";

/// Waits until the output has all these texts.
#[track_caller]
fn shows(wanted: &[&str], run: impl FnMut() -> Result<String>) -> Result<()> {
    poll_for_text(APPLIES, wanted, run)
}

/// Waits until a script in the pod prints all these texts.
#[track_caller]
fn pod_shows(bench: &Bench, pod: &str, script: &str, wanted: &[&str]) -> Result<()> {
    shows(wanted, || bench.desktop(1).in_pod(pod, script)).with_context(|| format!("{pod}$ {script}"))
}

/// Waits until a script on a LAN host outside the cluster prints all these texts.
#[track_caller]
fn lan_shows(bench: &Bench, script: &str, wanted: &[&str]) -> Result<()> {
    let run = || Running::start(bench.visitor(script)?)?.wait(SOON)?.context("timed out")?.ok();
    shows(wanted, run).with_context(|| format!("lan$ {script}"))
}

fn events(bench: &Bench, name: &str) -> Result<String> {
    bench.desktop(1).kubectl(&format!("get events --field-selector involvedObject.name={name}"))?.ok()
}

/// The first node's routes and rules, for failure reports.
fn state(bench: &Bench) -> String {
    let shown = bench.desktop(1).exec("ip route; nft list table ip gaggle");
    shown.map(|outcome| outcome.stdout).unwrap_or_default()
}

#[test]
fn services_names_policies_and_ingress_work_across_nodes() {
    on_three_nodes(scenarios![
        pods_and_nodes_reach_pods,
        cluster_ips_balance_and_refuse,
        published_ports_and_nothing_else_reach_the_lan,
        cluster_names_resolve,
        ingress_routes_by_host_and_path,
        policies_isolate_pods,
        a_policy_with_many_blocks_and_ports_is_small,
        services_take_nothing_from_the_desktops,
        outside_names_resolve_as_on_the_desktop,
        a_vpn_with_its_own_table_cuts_off_no_pod,
        a_vpn_route_moves_only_its_own_node,
    ]);
}

#[test]
fn full_service_and_resolver_options_work() {
    on_three_nodes(scenarios![
        affinity_and_local_traffic,
        services_without_a_selector,
        a_taken_port_stays_its_owners,
        outside_names_resolve_through_a_loopback_stub,
        dns_policies_and_config,
        a_udp_socket_follows_its_endpoints,
        ingress_gives_up_on_silent_peers_only,
    ]);
}

/// `client` runs on d1, and the Service `web` has `web-a` on d2 and `web-b` on d3.
fn on_three_nodes(checks: &[Scenario]) {
    on_cluster(3, |bench| {
        let one = bench.desktop(1);
        let mut named = server("web-a", "web", "d2");
        named["spec"]["hostname"] = json!("web-a");
        named["spec"]["subdomain"] = json!("peers");
        named["spec"]["containers"][0]["ports"][0]["hostPort"] = json!(8099);
        one.deploy(&[
            service("web", "web", json!({})),
            service("peers", "web", json!({"clusterIP": "None"})),
        ])?;
        one.deploy(&[client("client", "d1"), named, server("web-b", "web", "d3")])?;
        let mut failures = Vec::new();
        for (name, check) in checks {
            let began = Instant::now();
            failures.extend(check(bench).err().map(|error| format!("{name}: {error:#}")));
            println!("{name}: {:.1?}", began.elapsed());
        }
        ensure!(failures.is_empty(), "{}\n{}", failures.join("\n\n"), state(bench));
        Ok(())
    });
}
