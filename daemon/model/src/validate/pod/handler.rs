//! What is asked of a container while it runs: probes, and hooks at its start and end.

use super::super::Problems;
use super::ports;
use crate::value::{int, is_set, items, text};
use serde_json::Value;

const HANDLERS: [&str; 5] = ["exec", "httpGet", "tcpSocket", "grpc", "sleep"];
const PROBES: [&str; 3] = ["livenessProbe", "readinessProbe", "startupProbe"];

/// `grace` is how long the pod has for its end, hooks included.
pub(super) fn check(field: &str, container: &Value, grace: Option<i64>, problems: &mut Problems) {
    for name in PROBES {
        if let Some(given) = container.get(name).filter(|given| !given.is_null()) {
            probe(&format!("{field}.{name}"), name, given, problems);
        }
    }
    for name in ["postStart", "preStop"] {
        if let Some(hook) = container.pointer(&format!("/lifecycle/{name}")).filter(|hook| !hook.is_null()) {
            handler(&format!("{field}.lifecycle.{name}"), hook, grace, problems);
        }
    }
}

/// What a container that runs to its end before the others cannot have.
pub(super) fn forbid(field: &str, container: &Value, problems: &mut Problems) {
    for name in PROBES.into_iter().chain(["lifecycle"]).filter(|name| is_set(container, &format!("/{name}")))
    {
        let why = "may not be set for init containers without restartPolicy=Always";
        problems.forbidden(&format!("{field}.{name}"), why);
    }
}

fn probe(field: &str, name: &str, probe: &Value, problems: &mut Problems) {
    handler(field, probe, None, problems);
    let numbers =
        ["initialDelaySeconds", "timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold"];
    for number in numbers {
        problems.not_negative(&format!("{field}.{number}"), probe.get(number));
    }
    let successes = &probe["successThreshold"];
    if name != "readinessProbe" && successes.as_i64().is_some_and(|number| number != 1) {
        problems.invalid(&format!("{field}.successThreshold"), successes, "must be 1");
    }
    if let Some(grace) = probe.get("terminationGracePeriodSeconds").filter(|grace| !grace.is_null()) {
        let field = format!("{field}.terminationGracePeriodSeconds");
        if name == "readinessProbe" {
            problems.invalid(&field, grace, "must not be set for readinessProbes");
        } else if grace.as_i64().is_some_and(|grace| grace <= 0) {
            problems.invalid(&field, grace, "must be greater than 0");
        }
    }
}

fn handler(field: &str, given: &Value, grace: Option<i64>, problems: &mut Problems) {
    let mut set = HANDLERS.into_iter().filter(|name| is_set(given, &format!("/{name}")));
    let Some(first) = set.next() else {
        return problems.required(field, "must specify a handler type");
    };
    set.for_each(|other| {
        problems.forbidden(&format!("{field}.{other}"), "may not specify more than 1 handler type");
    });
    let (field, action) = (format!("{field}.{first}"), &given[first]);
    match first {
        "exec" if items(action, "/command").is_empty() => problems.required(&format!("{field}.command"), ""),
        "exec" => {}
        "sleep" => {
            let seconds = int(action, "/seconds").unwrap_or(0);
            if let Some(grace) = grace.filter(|grace| seconds <= 0 || seconds > *grace) {
                let why =
                    format!("must be greater than 0 and less than terminationGracePeriodSeconds ({grace})");
                problems.invalid(&field, &seconds.into(), &why);
            }
        }
        "httpGet" => http_get(&field, action, problems),
        _ => ports::number_or_name(&format!("{field}.port"), action.get("port"), problems),
    }
}

fn http_get(field: &str, action: &Value, problems: &mut Problems) {
    ports::number_or_name(&format!("{field}.port"), action.get("port"), problems);
    problems.one_of(&format!("{field}.scheme"), text(action, "/scheme"), &["HTTP", "HTTPS"]);
    for header in items(action, "/httpHeaders") {
        let name = text(header, "/name");
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-') {
            let why = "a valid HTTP header must consist of alphanumeric characters or '-' (e.g. 'X-Header-Name', regex used \
                       for validation is '[-A-Za-z0-9]+')";
            problems.invalid(&format!("{field}.httpHeaders"), &name.into(), why);
        }
    }
}
