//! Who containers run as, and what they may.

use super::super::volume::relative_path;
use super::super::{Problems, names};
use crate::value::{flag, is_set, items, text};
use serde_json::Value;
use std::collections::BTreeSet;

/// The security context of a whole pod, at `spec.securityContext`; what shares the desktop's namespaces
/// stands beside it.
pub(super) fn of_pod(at: &str, spec: &Value, problems: &mut Problems) {
    let Some(context) = spec.get("securityContext").filter(|context| !context.is_null()) else { return };
    let field = format!("{at}.securityContext");
    of_all(&field, context, problems);
    id(&format!("{field}.fsGroup"), context.get("fsGroup"), problems);
    for (i, group) in items(context, "/supplementalGroups").iter().enumerate() {
        id(&format!("{field}.supplementalGroups[{i}]"), Some(group), problems);
    }
    problems.optional_one_of(&field, context, "fsGroupChangePolicy", &["Always", "OnRootMismatch"]);
    problems.optional_one_of(&field, context, "supplementalGroupsPolicy", &["Merge", "Strict"]);
    if flag(spec, "/shareProcessNamespace") && flag(spec, "/hostPID") {
        let why = "ShareProcessNamespace and HostPID cannot both be enabled";
        problems.invalid(&format!("{field}.shareProcessNamespace"), &true.into(), why);
    }
    let mut seen = BTreeSet::new();
    for (i, setting) in items(context, "/sysctls").iter().enumerate() {
        let (field, name) = (format!("{field}.sysctls[{i}].name"), text(setting, "/name"));
        match name {
            "" => problems.required(&field, ""),
            name if !seen.insert(name) => problems.duplicate(&field, name),
            name => problems.form(&field, name, names::sysctl),
        }
    }
}

pub(super) fn of_container(field: &str, container: &Value, problems: &mut Problems) {
    let Some(context) = container.get("securityContext").filter(|context| !context.is_null()) else { return };
    let field = format!("{field}.securityContext");
    of_all(&field, context, problems);
    problems.optional_one_of(&field, context, "procMount", &["Default", "Unmasked"]);
    if context.get("allowPrivilegeEscalation") == Some(&Value::Bool(false)) {
        let is_admin = items(context, "/capabilities/add").iter().any(|name| name == "CAP_SYS_ADMIN");
        for (given, what) in [
            (flag(context, "/privileged"), "`privileged` to true"),
            (is_admin, "`capabilities.Add` CAP_SYS_ADMIN"),
        ] {
            if given {
                let why = format!("cannot set `allowPrivilegeEscalation` to false and {what}");
                problems.invalid(&field, context, &why);
            }
        }
    }
}

/// What both kinds of security contexts have.
fn of_all(field: &str, context: &Value, problems: &mut Problems) {
    for name in ["runAsUser", "runAsGroup"] {
        id(&format!("{field}.{name}"), context.get(name), problems);
    }
    profile(&format!("{field}.seccompProfile"), "seccomp", context.get("seccompProfile"), problems);
    profile(&format!("{field}.appArmorProfile"), "AppArmor", context.get("appArmorProfile"), problems);
}

fn id(field: &str, given: Option<&Value>, problems: &mut Problems) {
    let given =
        given.filter(|given| given.as_i64().is_some_and(|id| !(0..=i64::from(i32::MAX)).contains(&id)));
    if let Some(given) = given {
        problems.invalid(field, given, "must be between 0 and 2147483647, inclusive");
    }
}

/// A profile of a security module: one that comes with the engine, or a file of the desktop's.
fn profile(field: &str, module: &str, profile: Option<&Value>, problems: &mut Problems) {
    let Some(profile) = profile.filter(|profile| !profile.is_null()) else { return };
    let (kind, file) = (text(profile, "/type"), text(profile, "/localhostProfile"));
    let at_file = format!("{field}.localhostProfile");
    match kind {
        "" => {
            let name = field.rsplit('.').next().unwrap_or_default();
            problems.required(&format!("{field}.type"), &format!("type is required when {name} is set"));
        }
        "Localhost" if file.is_empty() => {
            problems.required(&at_file, &format!("must be set when {module} type is Localhost"));
        }
        "Localhost" if module == "seccomp" => relative_path(&at_file, file, problems),
        "Localhost" => {}
        kind => {
            problems.one_of(&format!("{field}.type"), kind, &["Localhost", "RuntimeDefault", "Unconfined"]);
            if is_set(profile, "/localhostProfile") {
                let why = format!("can only be set when {module} type is Localhost");
                problems.invalid(&at_file, &file.into(), &why);
            }
        }
    }
}
