//! How a pod finds names.

use super::super::{Problems, address, names};
use crate::value::{items, text};
use serde_json::Value;
use std::net::IpAddr;

/// What the C library reads of a resolv.conf.
const NAMESERVERS: usize = 3;
const SEARCHES: usize = 32;

pub(super) fn check(at: &str, spec: &Value, problems: &mut Problems) {
    let policy = text(spec, "/dnsPolicy");
    let policies = ["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"];
    problems.one_of(&format!("{at}.dnsPolicy"), policy, &policies);
    let field = format!("{at}.dnsConfig");
    let servers = items(spec, "/dnsConfig/nameservers");
    if policy == "None" && servers.is_empty() {
        let why = "must provide at least one DNS nameserver when `dnsPolicy` is None";
        problems.required(&format!("{field}.nameservers"), why);
    }
    for (list, most, what) in
        [("nameservers", NAMESERVERS, "nameservers"), ("searches", SEARCHES, "search paths")]
    {
        let given = items(spec, &format!("/dnsConfig/{list}"));
        if given.len() > most {
            let why = format!("must not have more than {most} {what}");
            problems.invalid(&format!("{field}.{list}"), &given.into(), &why);
        }
    }
    for (i, server) in servers.iter().filter_map(Value::as_str).enumerate() {
        address(&format!("{field}.nameservers[{i}]"), server, problems);
    }
    for (i, search) in items(spec, "/dnsConfig/searches").iter().filter_map(Value::as_str).enumerate() {
        let search = search.strip_suffix('.').unwrap_or(search);
        problems.form(&format!("{field}.searches[{i}]"), search, names::subdomain);
    }
    for (i, option) in items(spec, "/dnsConfig/options").iter().enumerate() {
        if text(option, "/name").is_empty() {
            problems.required(&format!("{field}.options[{i}]"), "must not be empty");
        }
    }
    for (i, alias) in items(spec, "/hostAliases").iter().enumerate() {
        let field = format!("{at}.hostAliases[{i}]");
        address(&format!("{field}.ip"), text(alias, "/ip"), problems);
        for (j, name) in items(alias, "/hostnames").iter().filter_map(Value::as_str).enumerate() {
            problems.form(&format!("{field}.hostnames[{j}]"), name, names::subdomain);
        }
    }
}

fn address(field: &str, given: &str, problems: &mut Problems) {
    if given.parse::<IpAddr>().is_err() {
        problems.invalid(field, &given.into(), address::NO_IP);
    }
}
