use super::*;

const PORTS: [u16; 3] = [7474, 7475, 6443];

fn lan() -> Lan {
    Lan { interface: "eth0".into(), network: "192.168.1.0/24".parse().unwrap() }
}

/// Each rule is its destination, action and source.
fn under_ufw(policy: &str, rules: &[[&str; 3]]) -> Openings {
    let rows: String =
        rules.iter().map(|[to, action, from]| format!("{to:26} {action:12}{from:26}\n")).collect();
    let status = format!(
        "Status: active\nLogging: on (low)\nDefault: {policy} (incoming), allow (outgoing), deny (routed)\n\
         New profiles: skip\n\nTo                         Action      From\n--                         ------      ----\n{rows}\n"
    );
    ufw::blocked(&status, Some(&lan()), &PORTS).unwrap()
}

#[test]
fn a_ufw_rule_opens_only_what_it_names() {
    assert_eq!(ufw::blocked("Status: inactive\n", None, &PORTS), None);
    let table: [([&str; 3], &[u16]); 17] = [
        (["6443,7474,7475/tcp", "ALLOW IN", "Anywhere"], &[]),
        (["7000:8000/tcp", "LIMIT IN", "Anywhere"], &[6443]),
        (["7474", "ALLOW IN", "Anywhere # DENY IN (v6)"], &[7475, 6443]),
        (["7474/tcp (Nodes 2)", "ALLOW IN", "192.168.1.8"], &[7475, 6443]),
        (["192.168.1.7 6443/tcp", "ALLOW IN", "192.168.0.0/16"], &[7474, 7475]),
        (["Anywhere", "ALLOW IN", "192.168.1.0/24"], &[]),
        (["Anywhere/tcp", "ALLOW IN", "192.168.1.0/24/tcp"], &[]),
        (["Anywhere on eth0", "ALLOW IN", "Anywhere"], &[]),
        (["Anywhere on tailscale0", "ALLOW IN", "Anywhere"], &PORTS),
        (["Anywhere", "ALLOW IN", "10.0.0.0/8"], &PORTS),
        (["Anywhere/udp", "ALLOW IN", "Anywhere/udp"], &PORTS),
        (["22/tcp (OpenSSH)", "ALLOW IN", "Anywhere"], &PORTS),
        (["7474/udp", "ALLOW IN", "Anywhere"], &PORTS),
        (["7474/tcp (v6)", "ALLOW IN", "Anywhere (v6)"], &PORTS),
        (["7474/tcp", "ALLOW IN", "fd00::/8"], &PORTS),
        (["7474/tcp", "ALLOW OUT", "Anywhere"], &PORTS),
        (["7474/tcp", "ALLOW FWD", "Anywhere"], &PORTS),
    ];
    for (rule, closed) in table {
        assert_eq!(under_ufw("deny", &[rule]), Openings::ports(Firewall::Ufw, closed), "{rule:?}");
    }
    assert_eq!(under_ufw("reject", &[]).commands(), ["sudo ufw allow 7474,7475,6443/tcp"]);
}

#[test]
fn the_first_ufw_rule_decides() {
    assert!(under_ufw("allow", &[["Anywhere", "DENY IN", "192.168.1.66"]]).is_empty());
    let blocked = under_ufw("deny", &[["6443", "DENY IN", "Anywhere"], ["Anywhere", "ALLOW IN", "Anywhere"]]);
    assert!(blocked.to_string().starts_with("TCP 6443 (first delete the rule"), "{blocked}");
}

/// A zone as firewalld prints it, with these fields set.
fn zone(heading: &str, set: &[(&str, &str)]) -> String {
    let fields = [
        "target",
        "ingress-priority",
        "interfaces",
        "sources",
        "services",
        "ports",
        "protocols",
        "forward-ports",
        "source-ports",
        "rich rules",
    ];
    let value = |field| set.iter().find(|(name, _)| *name == field).map_or("", |(_, value)| value);
    format!("{heading}\n{}\n", fields.map(|field| format!("  {field}: {}\n", value(field))).concat())
}

fn under_firewalld(zones: &[String]) -> Openings {
    firewalld::blocked(&zones.concat(), "public", Some(&lan()), &PORTS).unwrap()
}

#[test]
fn firewalld_gets_one_command_for_each_kind_of_change() {
    let docker = zone("docker (active)", &[("target", "ACCEPT"), ("interfaces", "docker0")]);
    let public =
        zone("public (default, active)", &[("services", "dhcpv6-client ssh"), ("source-ports", "7474/tcp")]);
    assert_eq!(
        under_firewalld(&[docker, public, zone("trusted", &[("target", "ACCEPT")])]).commands(),
        [
            "sudo firewall-cmd --permanent --zone=public --add-port=7474/tcp --add-port=7475/tcp --add-port=6443/tcp",
            "sudo firewall-cmd --permanent --zone=public --add-service=mdns",
            "sudo firewall-cmd --permanent --zone=trusted --add-source=10.112.0.0/12 --add-source=198.18.0.0/15",
            "sudo firewall-cmd --reload",
        ]
    );
}

#[test]
fn the_firewalld_zone_of_the_lan_decides() {
    let trusted = |sources| zone("trusted (active)", &[("target", "ACCEPT"), ("sources", sources)]);
    let pods = || trusted("10.112.0.0/12 198.18.0.0/15");
    let open = || zone("public", &[("services", "mdns ssh"), ("ports", "7474/tcp 7475/tcp 6443/tcp")]);
    assert!(under_firewalld(&[open(), pods()]).is_empty());
    assert!(
        under_firewalld(&[zone("public", &[("ports", "1025-65535/udp 1025-65535/tcp")]), pods()]).is_empty()
    );
    assert!(under_firewalld(&[zone("public", &[("target", "ACCEPT")])]).is_empty());
    assert!(
        under_firewalld(&[zone("public", &[]), trusted("192.168.1.8 10.0.0.0/8 198.18.0.0/15")]).is_empty()
    );
    assert_eq!(
        under_firewalld(&[open(), trusted("10.112.0.0/12")]).to_string(),
        "pod traffic from 198.18.0.0/15"
    );

    let rule = "\n\trule family=\"ipv4\" source address=\"192.168.1.0/24\" port port=\"7474-7475\" protocol=\"tcp\" accept";
    let home =
        zone("home (active)", &[("interfaces", "wlan0 eth0"), ("services", "mdns"), ("rich rules", rule)]);
    assert_eq!(
        under_firewalld(&[home, open(), pods()]).commands(),
        ["sudo firewall-cmd --permanent --zone=home --add-port=6443/tcp", "sudo firewall-cmd --reload"]
    );
}
