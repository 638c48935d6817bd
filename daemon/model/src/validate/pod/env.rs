//! A container's environment.

use super::super::{Problems, downward, names};
use crate::value::{is_set, items, text};
use serde_json::Value;

const TOO_MANY: &str = "may not have more than one field specified at a time";

pub(super) fn check(field: &str, container: &Value, problems: &mut Problems) {
    for (i, variable) in items(container, "/env").iter().enumerate() {
        let field = format!("{field}.env[{i}]");
        problems.mandatory(&field, variable, "name", names::env_name);
        if let Some(source) = variable.get("valueFrom").filter(|source| !source.is_null()) {
            value_from(&format!("{field}.valueFrom"), source, !text(variable, "/value").is_empty(), problems);
        }
    }
    for (i, from) in items(container, "/envFrom").iter().enumerate() {
        let field = format!("{field}.envFrom[{i}]");
        let prefix = text(from, "/prefix");
        if !prefix.is_empty() {
            problems.form(&format!("{field}.prefix"), prefix, names::env_name);
        }
        let sources =
            ["configMapRef", "secretRef"].into_iter().filter(|source| is_set(from, &format!("/{source}")));
        for source in sources.clone() {
            problems.mandatory(&format!("{field}.{source}"), &from[source], "name", names::subdomain);
        }
        match sources.count() {
            0 => problems.invalid(&field, &"".into(), "must specify one of: `configMapRef` or `secretRef`"),
            1 => {}
            _ => problems.invalid(&field, &"".into(), TOO_MANY),
        }
    }
}

fn value_from(field: &str, source: &Value, has_value: bool, problems: &mut Problems) {
    let given = |name: &str| source.get(name).filter(|given| !given.is_null());
    if let Some(reference) = given("fieldRef") {
        downward::field(&format!("{field}.fieldRef"), reference, &downward::OF_VARIABLES, problems);
    }
    if let Some(reference) = given("resourceFieldRef") {
        downward::resource(&format!("{field}.resourceFieldRef"), reference, problems);
    }
    for name in ["configMapKeyRef", "secretKeyRef"] {
        let Some(reference) = given(name) else { continue };
        problems.form(&format!("{field}.{name}.name"), text(reference, "/name"), names::subdomain);
        problems.mandatory(&format!("{field}.{name}"), reference, "key", names::data_key);
    }
    let sources = ["fieldRef", "resourceFieldRef", "configMapKeyRef", "secretKeyRef"];
    let why = match sources.into_iter().filter(|name| given(name).is_some()).count() {
        0 => "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef` or `secretKeyRef`",
        _ if has_value => "may not be specified when `value` is not empty",
        1 => return,
        _ => TOO_MANY,
    };
    problems.invalid(field, &"".into(), why);
}
