//! Ports: of containers, and those that probes and Services mean.

use super::super::{Problems, names};
use crate::value::{int, items, text};
use serde_json::Value;
use std::collections::BTreeSet;

/// A port that must be there.
pub(in crate::validate) fn port_number(field: &str, number: i64, problems: &mut Problems) {
    if !(1..=65535).contains(&number) {
        problems.invalid(field, &number.into(), "must be between 1 and 65535, inclusive");
    }
}

/// A port given by its number or by its name.
pub(super) fn number_or_name(field: &str, port: Option<&Value>, problems: &mut Problems) {
    match port.and_then(Value::as_str) {
        Some(name) => problems.form(field, name, names::port_name),
        None => port_number(field, port.and_then(Value::as_i64).unwrap_or(0), problems),
    }
}

pub(super) fn check(field: &str, container: &Value, problems: &mut Problems) {
    let mut seen = BTreeSet::new();
    for (i, port) in items(container, "/ports").iter().enumerate() {
        let field = format!("{field}.ports[{i}]");
        let name = text(port, "/name");
        if !name.is_empty() {
            problems.form(&format!("{field}.name"), name, names::port_name);
            problems.unique(&format!("{field}.name"), name, &mut seen);
        }
        match int(port, "/containerPort").unwrap_or(0) {
            0 => problems.required(&format!("{field}.containerPort"), ""),
            number => port_number(&format!("{field}.containerPort"), number, problems),
        }
        if let Some(number) = int(port, "/hostPort").filter(|number| *number != 0) {
            port_number(&format!("{field}.hostPort"), number, problems);
        }
        let protocol = text(port, "/protocol");
        problems.one_of(&format!("{field}.protocol"), protocol, &["SCTP", "TCP", "UDP"]);
    }
}

/// Ports of the desktop, each of which one container has; `taken` are those of containers that run at the
/// same time.
pub(super) fn of_host(field: &str, container: &Value, taken: &mut BTreeSet<String>, problems: &mut Problems) {
    for (i, port) in items(container, "/ports").iter().enumerate() {
        let Some(number) = int(port, "/hostPort").filter(|number| *number != 0) else { continue };
        let place = format!("{}/{}/{number}", text(port, "/protocol"), text(port, "/hostIP"));
        if !taken.insert(place.clone()) {
            problems.duplicate(&format!("{field}.ports[{i}].hostPort"), &place);
        }
    }
}

/// In its desktop's network a container's port is the desktop's. A template need not say so: its pods get it.
pub(super) fn of_host_network(field: &str, container: &Value, is_pod: bool, problems: &mut Problems) {
    for (i, port) in items(container, "/ports").iter().enumerate() {
        let number = int(port, "/hostPort").unwrap_or(0);
        if (is_pod || number != 0) && number != int(port, "/containerPort").unwrap_or(0) {
            let why = "must match `containerPort` when `hostNetwork` is true";
            problems.invalid(&format!("{field}.ports[{i}].hostPort"), &number.into(), why);
        }
    }
}
