//! APIServices.

use super::pod::port_number;
use super::{Problems, names};
use crate::value::{flag, int, is_set, text};
use serde_json::Value;

pub(crate) fn service(object: &Value, problems: &mut Problems) {
    let (name, group, version) =
        (text(object, "/metadata/name"), text(object, "/spec/group"), text(object, "/spec/version"));
    let expected = format!("{version}.{group}");
    if name != expected {
        let why = format!("must be `spec.version+\".\"+spec.group`: {expected:?}");
        problems.invalid("metadata.name", &name.into(), &why);
    }
    match group {
        "" if version != "v1" => {
            problems.required("spec.group", "only v1 may have an empty group and it better be legacy kube");
        }
        "" => {}
        group => problems.form("spec.group", group, names::subdomain),
    }
    problems.form("spec.version", version, names::label_1035);
    for (field, most) in [("groupPriorityMinimum", 20_000), ("versionPriority", 1000)] {
        let priority = int(object, &format!("/spec/{field}")).unwrap_or(0);
        if !(1..=most).contains(&priority) {
            let why = format!("must be positive and less than {most}");
            problems.invalid(&format!("spec.{field}"), &priority.into(), &why);
        }
    }
    let (unverified, verified) =
        (flag(object, "/spec/insecureSkipTLSVerify"), !text(object, "/spec/caBundle").is_empty());
    if !is_set(object, "/spec/service") {
        if verified {
            let why = "local APIServices may not have a caBundle";
            problems.invalid("spec.caBundle", &"<certificate data>".into(), why);
        }
        if unverified {
            let why = "local APIServices may not have insecureSkipTLSVerify";
            problems.invalid("spec.insecureSkipTLSVerify", &true.into(), why);
        }
        return;
    }
    for field in ["namespace", "name"] {
        problems.present("spec.service", &object["spec"]["service"], field);
    }
    port_number("spec.service.port", int(object, "/spec/service/port").unwrap_or(0), problems);
    if unverified && verified {
        let why = "may not be true if caBundle is present";
        problems.invalid("spec.insecureSkipTLSVerify", &true.into(), why);
    }
}
