//! The node's nftables table as text. Only parsed addresses and numbers go into it, never users' strings.

use crate::policy::{Allow, Direction, Isolation, Ports};
use crate::services::{Entry, Frontend};
use crate::subnet;
use gaggle_base::network::DNS_ADDRESS;
use gaggle_sched::allocator::SERVICE_CIDR;
use ipnet::Ipv4Net;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

pub(crate) const TABLE: &str = "ip gaggle";
/// The bit of the conntrack mark on connections to a published port.
pub(crate) const PUBLISHED: &str = "0x4000000";
/// All pods' interfaces and the tunnel.
const OURS: &str = "\"gg-*\"";
pub(crate) const TUNNEL: &str = "gg-tun";
/// What the names of Docker's bridges begin with. The containers of the machine's owner are behind them.
pub(crate) const DOCKER_BRIDGES: [&str; 2] = ["docker", "br-"];
/// An NFS server takes such a packet for one from the node's root, and believes the user that it names.
const FROM_ROOTS_PORT: &str = "meta l4proto { tcp, udp } th sport < 1024";
const JUMP_SERVICES: &str = "jump services";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ruleset {
    chains: BTreeMap<String, Vec<String>>,
    /// Clients with session affinity, one set per endpoint.
    sets: BTreeSet<String>,
}

/// `{ a, b }`, or `None` for no elements, which nft refuses.
fn set<T: Display>(elements: impl IntoIterator<Item = T>) -> Option<String> {
    let elements: BTreeSet<String> = elements.into_iter().map(|element| element.to_string()).collect();
    (!elements.is_empty()).then(|| format!("{{ {} }}", Vec::from_iter(elements).join(", ")))
}

/// `cluster_ips`: addresses that refuse whatever no endpoint takes.
pub(crate) fn render(
    subnet: Ipv4Net,
    frontends: &[Frontend],
    cluster_ips: &BTreeSet<Ipv4Addr>,
    isolation: &Isolation,
) -> Ruleset {
    let mut rules = Ruleset::default();
    rules.translate(subnet, frontends);
    rules.filter(subnet, frontends, cluster_ips, isolation);
    rules
}

impl Ruleset {
    /// One transaction. With `previous`, which must be loaded, session affinity is kept.
    pub(crate) fn script(&self, previous: Option<&Self>) -> String {
        let mut lines = vec![format!("add table {TABLE}")];
        match previous {
            None => lines.push(format!("delete table {TABLE}")),
            Some(previous) => {
                lines.push(format!("flush table {TABLE}"));
                let chains = previous.chains.keys().filter(|name| !self.chains.contains_key(*name));
                lines.extend(chains.map(|name| format!("delete chain {TABLE} {name}")));
                let sets = previous.sets.difference(&self.sets);
                lines.extend(sets.map(|name| format!("delete set {TABLE} {name}")));
            }
        }
        lines.push(format!("table {TABLE} {{"));
        for name in &self.sets {
            lines.push(format!("set {name} {{ type ipv4_addr; size 65535; flags dynamic, timeout; }}"));
        }
        for (name, rules) in &self.chains {
            lines.push(format!("chain {name} {{\n{}\n}}", rules.join("\n")));
        }
        lines.join("\n") + "\n}\n"
    }

    /// Lets these interfaces, by index, forward only for pods and published ports.
    pub(crate) fn forbid_transit(&mut self, interfaces: impl Iterator<Item = u32>) {
        // Frames between the ports of a bridge pass this hook too, with the bridge as both interfaces.
        let rule =
            |index| format!("iif {index} oif != {index} oifname != {OURS} ct mark & {PUBLISHED} == 0 drop");
        let rules: Vec<_> = interfaces.map(rule).collect();
        if !rules.is_empty() {
            let hook = "type filter hook forward priority -1;".to_owned();
            self.chain("filter-transit", [hook].into_iter().chain(rules).map(Some));
        }
    }

    /// Keeps the desktop's other users from the [checked source](subnet::checked_source), which passes all policies.
    pub(crate) fn reserve_checked_source(&mut self, subnet: Ipv4Net, user: u32) {
        let rule = format!("ip saddr {} meta skuid != {user} drop", subnet::checked_source(subnet));
        self.chains.entry("filter-output".into()).or_default().push(rule);
    }

    /// Holds the desktop's other users to the policies of these pods, which must be isolated for ingress.
    pub(crate) fn shield_from_users(&mut self, pods: &BTreeSet<Ipv4Addr>, user: u32) {
        let jumps = set(pods.iter().map(|pod| format!("{pod} : jump ingress-{pod}")));
        let rule = jumps.map(|jumps| format!("meta skuid != {user} ip daddr vmap {jumps}"));
        self.chains.entry("filter-output".into()).or_default().extend(rule);
    }

    /// Leaves the desktop's own connections to these cluster IPs alone. Pods still reach their Services.
    pub(crate) fn keep_for_desktop(&mut self, addresses: impl Iterator<Item = Ipv4Addr>) {
        if let (Some(addresses), Some(output)) = (set(addresses), self.chains.get_mut("nat-output")) {
            let exempt = format!("ip daddr != {addresses} {JUMP_SERVICES}");
            output.iter_mut().filter(|rule| *rule == JUMP_SERVICES).for_each(|rule| rule.clone_from(&exempt));
        }
    }

    /// Keeps pods, peers' packets and Services away from the machine's own ports and Docker networks. Pings pass, and so
    /// do connections to the endpoints of `own`.
    pub(crate) fn protect_machine(&mut self, own: &[Frontend]) {
        let allowed = own.iter().flat_map(|frontend| {
            frontend.endpoints.iter().map(|to| format!("{} . {} . {}", to.ip(), frontend.protocol, to.port()))
        });
        self.chain(
            "to-machine",
            [
                Some("icmp type echo-request accept".into()),
                set(allowed).map(|allowed| format!("ip daddr . meta l4proto . th dport {allowed} accept")),
                Some("goto refuse".into()),
            ],
        );
        let bridges = DOCKER_BRIDGES.map(|name| format!("iifname {OURS} oifname \"{name}*\" goto refuse"));
        let through_service =
            format!("ct status dnat ct original ip daddr {SERVICE_CIDR} fib daddr type local");
        for (hook, rules) in [
            ("input", vec![format!("iifname {OURS} goto to-machine")]),
            ("output", vec![format!("{through_service} goto to-machine")]),
            ("forward", bridges.into()),
        ] {
            let head = [
                format!("type filter hook {hook} priority -1;"),
                "ct state established,related accept".into(),
            ];
            self.chain(&format!("confine-{hook}"), head.into_iter().chain(rules).map(Some));
        }
    }

    fn chain(&mut self, name: &str, rules: impl IntoIterator<Item = Option<String>>) {
        self.chains.insert(name.to_owned(), rules.into_iter().flatten().collect());
    }

    fn translate(&mut self, subnet: Ipv4Net, frontends: &[Frontend]) {
        let (mut cluster, mut external, mut node) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        for frontend in frontends {
            let Frontend { protocol, port, .. } = frontend;
            let (map, kind, address) = match frontend.entry {
                Entry::Cluster(address) => (&mut cluster, "cluster", address),
                Entry::Node(address) if address.is_unspecified() => (&mut node, "node", address),
                // Reached through the port's listener.
                Entry::Node(address) if address.is_loopback() => continue,
                Entry::Node(address) | Entry::External(address) => (&mut external, "external", address),
            };
            let prefix = if kind == "node" { String::new() } else { format!("{address} . ") };
            // The first of several with one address and port counts.
            map.entry(format!("{prefix}{protocol} . {port}")).or_insert_with(|| {
                let name = format!("{kind}-{address}-{protocol}-{port}");
                self.balance(&name, frontend);
                name
            });
        }
        let dispatch = |key: &str, map: &BTreeMap<String, String>| {
            let verdicts = set(map.iter().map(|(key, chain)| format!("{key} : goto {chain}")))?;
            Some(format!("{key}meta l4proto . th dport vmap {verdicts}"))
        };
        self.chain("services", [dispatch("ip daddr . ", &cluster)]);
        let local = "fib daddr type local ip daddr != 127.0.0.0/8 ";
        self.chain("published", [dispatch("ip daddr . ", &external), dispatch(local, &node)]);
        let pods = format!("iifname {OURS} jump services");
        let hook = |hook: &str, priority: i32| format!("type nat hook {hook} priority {priority};");
        self.chain("nat-prerouting", [hook("prerouting", -101), pods, "jump published".into()].map(Some));
        self.chain(
            "nat-output",
            [hook("output", -101), JUMP_SERVICES.into(), "jump published".into()].map(Some),
        );

        let gateway = subnet::gateway(subnet);
        let addresses = frontends.iter().flat_map(|frontend| &frontend.endpoints).map(|one| *one.ip());
        let hairpins = set(addresses.filter(|ip| subnet.contains(ip)).map(|ip| format!("{ip} . {ip}")));
        self.chain(
            "nat-postrouting",
            [
                Some(hook("postrouting", 99)),
                hairpins.map(|pairs| format!("oifname {OURS} ip saddr . ip daddr {pairs} snat to {gateway}")),
                Some(format!("oifname \"{TUNNEL}\" ip saddr != {subnet} snat to {gateway}")),
                Some(format!("oifname {OURS} return")),
                Some("oifname \"lo\" return".into()),
                Some(format!("ip saddr {subnet} {FROM_ROOTS_PORT} masquerade to :1024-65535")),
                Some(format!("ip saddr {subnet} masquerade")),
                Some(format!("ct mark & {PUBLISHED} != 0 masquerade")),
            ],
        );
    }

    fn balance(&mut self, name: &str, frontend: &Frontend) {
        let mut rules = Vec::new();
        if let Some(sources) = &frontend.sources {
            let allowed = set(Ipv4Net::aggregate(sources));
            rules.push(allowed.map_or("drop".into(), |allowed| format!("ip saddr != {allowed} drop")));
        }
        if !matches!(frontend.entry, Entry::Cluster(_)) {
            rules.push(format!("ct mark set ct mark | {PUBLISHED}"));
        }
        let mut choices = Vec::new();
        for (index, endpoint) in frontend.endpoints.iter().enumerate() {
            let mut send = format!("meta l4proto {} dnat to {endpoint}", frontend.protocol);
            if let Some(seconds) = frontend.affinity_s {
                let clients = format!("{name}-{}-{}", endpoint.ip(), endpoint.port());
                send = format!("update @{clients} {{ ip saddr timeout {seconds}s }} {send}");
                rules.push(format!("ip saddr @{clients} {send}"));
                self.sets.insert(clients);
            }
            choices.push(match frontend.endpoints.len() - index {
                1 => send,
                left => format!("numgen random mod {left} == 0 {send}"),
            });
        }
        rules.extend(choices);
        self.chains.insert(name.to_owned(), rules);
    }

    fn filter(
        &mut self,
        subnet: Ipv4Net,
        frontends: &[Frontend],
        cluster_ips: &BTreeSet<Ipv4Addr>,
        isolation: &Isolation,
    ) {
        let ingress = self.isolate(Direction::Ingress, isolation);
        let egress = self.isolate(Direction::Egress, isolation);
        self.chain("refuse", ["meta l4proto tcp reject with tcp reset", "reject"].map(|it| Some(it.into())));
        self.chain("unserved", [set(cluster_ips).map(|ips| format!("ip daddr {ips} goto refuse"))]);

        let hook = |hook: &str| Some(format!("type filter hook {hook} priority -1;"));
        let established = || Some("ct state established,related accept".to_owned());
        let unpublished = format!("iifname != {OURS} oifname {OURS} ct mark & {PUBLISHED} == 0");
        let forged = format!("iifname {OURS} fib saddr . iif oif missing drop");
        self.chain(
            "filter-prerouting",
            ["type filter hook prerouting priority -300;".into(), forged].map(Some),
        );
        self.chain("filter-output", [hook("output"), established(), Some("jump unserved".into())]);
        self.chain(
            "filter-forward",
            [
                hook("forward"),
                Some(format!(
                    "tcp flags & syn == syn iifname {OURS} oifname != {OURS} tcp option maxseg size set rt mtu"
                )),
                // Also ends the connections that were opened while the table was missing.
                Some(format!("{unpublished} ct state established ct direction original drop")),
                established(),
                Some(format!("{unpublished} drop")),
                Some(format!("iifname {OURS} ct state invalid drop")),
                Some(format!("iifname {OURS} jump unserved")),
                egress.clone(),
            ],
        );
        // A base chain of its own, since a packet that the sender's policy accepts needs the receiver's too.
        // The sender's daemon has applied the policies to what comes from the checked source of any subnet.
        let checked = format!("iifname \"{TUNNEL}\" ip saddr & 0.0.0.255 == 0.0.0.255 accept");
        self.chain("filter-ingress", [hook("forward"), established(), Some(checked), ingress]);
        let idle =
            frontends.iter().filter(|one| matches!(one.entry, Entry::Node(_)) && one.endpoints.is_empty());
        let idle = set(idle.map(|one| format!("{} . {}", one.protocol, one.port)));
        let gateway = subnet::gateway(subnet);
        let source = subnet::checked_source(subnet);
        self.chain(
            "filter-input",
            [
                hook("input"),
                established(),
                Some(format!("ip daddr {{ {gateway}, {source} }} iifname != {OURS} iifname != \"lo\" drop")),
                idle.map(|ports| format!("meta l4proto . th dport {ports} goto refuse")),
                Some(format!("ct original ip daddr {DNS_ADDRESS} accept")),
                Some(format!("iifname {OURS} {FROM_ROOTS_PORT} goto refuse")),
                egress.map(|rule| format!("iifname {OURS} {rule}")),
            ],
        );
    }

    /// Adds a chain for each policy and each isolated pod. Returns the rule that leads to them.
    fn isolate(&mut self, direction: Direction, isolation: &Isolation) -> Option<String> {
        let (prefix, own, peer) = match direction {
            Direction::Ingress => ("ingress", "ip daddr", "ip saddr"),
            Direction::Egress => ("egress", "ip saddr", "ip daddr"),
        };
        for (index, (_, allows)) in
            isolation.policies.iter().enumerate().filter(|(_, (of, _))| *of == direction)
        {
            self.chain(&format!("policy-{index}"), allows.iter().map(|allow| allow_rule(peer, allow)));
        }
        let mut jumps = Vec::new();
        for ((_, pod), policies) in isolation.pods.iter().filter(|((of, _), _)| *of == direction) {
            let name = format!("{prefix}-{pod}");
            let rules = policies.iter().map(|index| format!("jump policy-{index}"));
            self.chain(&name, rules.chain([format!("{peer} {pod} accept"), "drop".into()]).map(Some));
            jumps.push(format!("{pod} : jump {name}"));
        }
        Some(format!("{own} vmap {}", set(jumps)?))
    }
}

fn interval<T: Display + PartialEq>(range: RangeInclusive<T>) -> String {
    match range.into_inner() {
        (first, last) if first == last => first.to_string(),
        (first, last) => format!("{first}-{last}"),
    }
}

/// `None` if a set is empty, so that nothing is allowed.
fn allow_rule(peer: &str, allow: &Allow) -> Option<String> {
    let peers = allow
        .peers
        .iter()
        .map(|range| Ipv4Addr::from_bits(*range.start())..=Ipv4Addr::from_bits(*range.end()));
    let ports = match &allow.ports {
        Ports::Any => String::new(),
        Ports::Numbered(protocol, ranges) => {
            format!("{protocol} dport {} ", set(ranges.iter().cloned().map(interval))?)
        }
        Ports::Named(protocol, pairs) => {
            let pairs = set(pairs.iter().map(|(address, port)| format!("{address} . {port}")))?;
            format!("ip daddr . {protocol} dport {pairs} ")
        }
    };
    Some(format!("{peer} {} {ports}accept", set(peers.map(interval))?))
}

#[cfg(test)]
pub(crate) mod tests;
