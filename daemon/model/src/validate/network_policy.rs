//! NetworkPolicies.

use super::address::{self, Cidr};
use super::{Problems, metadata};
use crate::value::{items, text};
use serde_json::Value;

pub(crate) fn policy(object: &Value, problems: &mut Problems) {
    metadata::label_selector("spec.podSelector", &object["spec"]["podSelector"], problems);
    for (i, kind) in items(object, "/spec/policyTypes").iter().enumerate() {
        problems.one_of(&format!("spec.policyTypes[{i}]"), text(kind, ""), &["Ingress", "Egress"]);
    }
    for (list, peers) in [("ingress", "from"), ("egress", "to")] {
        for (i, rule) in items(object, &format!("/spec/{list}")).iter().enumerate() {
            for (j, one) in items(rule, "/ports").iter().enumerate() {
                ports(&format!("spec.{list}[{i}].ports[{j}]"), one, problems);
            }
            for (j, one) in items(rule, &format!("/{peers}")).iter().enumerate() {
                peer(&format!("spec.{list}[{i}].{peers}[{j}]"), one, problems);
            }
        }
    }
}

/// One port, or a range of them.
fn ports(at: &str, ports: &Value, problems: &mut Problems) {
    let (first, last) = (&ports["port"], &ports["endPort"]);
    address::protocols(at, ports, problems);
    address::port(&format!("{at}.port"), first, problems);
    let field = format!("{at}.endPort");
    let why = match first {
        _ if last.is_null() => return,
        Value::Null => "may not be specified when `port` is not specified",
        Value::String(_) => "may not be specified when `port` is non-numeric",
        first if last.as_i64() < first.as_i64() => "must be greater than or equal to `port`",
        _ => return address::port(&field, last, problems),
    };
    problems.invalid(&field, last, why);
}

fn peer(at: &str, peer: &Value, problems: &mut Problems) {
    let selectors = ["podSelector", "namespaceSelector"];
    for name in selectors {
        metadata::label_selector(&format!("{at}.{name}"), &peer[name], problems);
    }
    match (selectors.iter().any(|name| !peer[name].is_null()), &peer["ipBlock"]) {
        (false, Value::Null) => problems.required(at, "must specify a peer"),
        (true, Value::Null) => {}
        (true, _) => problems.forbidden(at, "may not specify both ipBlock and another peer"),
        (false, given) => block(&format!("{at}.ipBlock"), given, problems),
    }
}

fn block(at: &str, block: &Value, problems: &mut Problems) {
    let whole = match text(block, "/cidr").parse::<Cidr>() {
        Ok(whole) => whole,
        Err(why) => return problems.mandatory(at, block, "cidr", |_| Err(why.clone())),
    };
    let part = |except: &str| match except.parse::<Cidr>()?.is_part_of(whole) {
        true => Ok(()),
        false => Err("must be a strict subset of `cidr`".to_owned()),
    };
    for (i, except) in items(block, "/except").iter().enumerate() {
        problems.form(&format!("{at}.except[{i}]"), text(except, ""), part);
    }
}
