//! The ports that a node needs in the owner's firewall, and the messages about them.

use gaggle_base::network::ARGO_PORT;
use gaggle_common::tasks;
use gaggle_network::desktop_firewall::{self, Firewall, Openings};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::watch;

const CHECK_EVERY: Duration = Duration::from_secs(60);
/// How each of [`problem`]'s messages begins.
pub(crate) const PROBLEM_PREFIX: &str = "this node's firewall";
const OTHER_PORTS: &str =
    "An Ingress also needs TCP 80 and 443. NodePorts, LoadBalancers and hostPorts need no rule.";

/// The TCP ports that other machines connect to.
pub(crate) fn tcp_ports(cluster: SocketAddr, data_port: u16, api: SocketAddr) -> Vec<u16> {
    let listeners = [(cluster, [cluster.port(), data_port]), (api, [api.port(), ARGO_PORT])];
    let reachable = listeners.into_iter().filter(|(address, _)| !address.ip().is_loopback());
    reachable.flat_map(|(_, ports)| ports).filter(|port| *port != 0).collect()
}

fn indented(openings: &Openings) -> String {
    openings.commands().iter().map(|command| format!("    {command}\n")).collect()
}

/// The commands for a node whose firewall is unknown.
pub(crate) fn instructions(tcp_ports: &[u16]) -> String {
    let ufw = indented(&Openings::all(Firewall::Ufw, tcp_ports));
    let firewalld = indented(&Openings::all(Firewall::Firewalld, tcp_ports));
    format!("    With ufw:\n{ufw}    With firewalld:\n{firewalld}    {OTHER_PORTS}")
}

/// One labelled line for each firewall, to open these ports on another node.
pub(crate) fn remote_instructions(tcp_ports: &[u16]) -> String {
    let line = |firewall| {
        format!("    with {firewall}: {}", Openings::ports(firewall, tcp_ports).commands().join(" && "))
    };
    [Firewall::Ufw, Firewall::Firewalld].map(line).join("\n")
}

pub(crate) fn problem(firewall: Firewall, blocked: &Openings) -> String {
    format!("{PROBLEM_PREFIX}, {firewall}, blocks {blocked}. Run:\n{}    {OTHER_PORTS}", indented(blocked))
}

/// The problems for `gaggle status`. Rules that cannot be read are no problem: `gaggle doctor` warns of that.
pub(crate) fn watch(tcp_ports: Vec<u16>) -> watch::Receiver<Vec<String>> {
    let (sender, receiver) = watch::channel(Vec::<String>::new());
    tasks::spawn("firewall check", async move {
        while !sender.is_closed() {
            let mut problems = Vec::new();
            for (firewall, blocked) in desktop_firewall::inspect(&tcp_ports).await {
                match blocked {
                    Ok(blocked) if blocked.is_empty() => {}
                    Ok(blocked) => problems.push(problem(firewall, &blocked)),
                    Err(error) => tracing::debug!(%error, %firewall, "cannot read the firewall's rules"),
                }
            }
            for new in problems.iter().filter(|problem| !sender.borrow().contains(problem)) {
                tracing::warn!("{new}");
            }
            sender.send_replace(problems);
            tokio::time::sleep(CHECK_EVERY).await;
        }
    });
    receiver
}
