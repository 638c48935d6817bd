//! HorizontalPodAutoscalers, in the form of `autoscaling/v2`.

use super::{Problems, names, pod, quantity};
use crate::value::{int, items, text};
use serde_json::Value;

/// The types of metrics, and the field that says more of each.
pub(crate) const SOURCES: [(&str, &str); 5] = [
    ("ContainerResource", "containerResource"),
    ("External", "external"),
    ("Object", "object"),
    ("Pods", "pods"),
    ("Resource", "resource"),
];
const LONGEST_WINDOW_S: i64 = 3600;
const LONGEST_PERIOD_S: i64 = 1800;

pub(crate) fn autoscaler(object: &Value, problems: &mut Problems) {
    let (least, most) = (int(object, "/spec/minReplicas"), int(object, "/spec/maxReplicas").unwrap_or(0));
    if let Some(least) = least.filter(|least| *least < 1) {
        problems.invalid("spec.minReplicas", &least.into(), "must be greater than or equal to 1");
    }
    if most < 1 {
        problems.invalid("spec.maxReplicas", &most.into(), "must be greater than 0");
    }
    if least.is_some_and(|least| most < least) {
        problems.invalid("spec.maxReplicas", &most.into(), "must be greater than or equal to `minReplicas`");
    }
    let spec = &object["spec"];
    reference("spec.scaleTargetRef", &spec["scaleTargetRef"], problems);
    for (i, one) in items(spec, "/metrics").iter().enumerate() {
        metric(&format!("spec.metrics[{i}]"), one, problems);
    }
    for direction in ["scaleUp", "scaleDown"] {
        if let Some(given) = spec["behavior"].get(direction) {
            rules(&format!("spec.behavior.{direction}"), given, problems);
        }
    }
}

fn reference(at: &str, reference: &Value, problems: &mut Problems) {
    problems.mandatory(at, reference, "kind", names::path_segment);
    problems.mandatory(at, reference, "name", names::path_segment);
}

fn metric(at: &str, metric: &Value, problems: &mut Problems) {
    let (kind, kinds) = (text(metric, "/type"), SOURCES.map(|(kind, _)| kind));
    if !kinds.contains(&kind) {
        return problems.unsupported(&format!("{at}.type"), kind, &kinds);
    }
    for (of, name) in SOURCES {
        let at = format!("{at}.{name}");
        match (of == kind, &metric[name]) {
            (true, Value::Null) => {
                problems.required(&at, "must populate information for the given metric source")
            }
            (true, given) => source(&at, kind, given, problems),
            (false, Value::Null) => {}
            (false, _) => problems.forbidden(&at, "must populate the given metric source only"),
        }
    }
}

fn source(at: &str, kind: &str, source: &Value, problems: &mut Problems) {
    match kind {
        "Resource" => problems.present(at, source, "name"),
        "ContainerResource" => {
            pod::resource_name(&format!("{at}.name"), text(source, "/name"), problems);
            problems.mandatory(at, source, "container", names::label);
        }
        _ => problems.mandatory(&format!("{at}.metric"), &source["metric"], "name", names::path_segment),
    }
    if kind == "Object" {
        reference(&format!("{at}.describedObject"), &source["describedObject"], problems);
    }
    target(&format!("{at}.target"), kind, &source["target"], problems);
}

/// What a metric of this kind is held against.
fn target(at: &str, kind: &str, target: &Value, problems: &mut Problems) {
    problems.mandatory(at, target, "type", |given| match given {
        "Utilization" | "Value" | "AverageValue" => Ok(()),
        _ => Err("must be either Utilization, Value, or AverageValue".into()),
    });
    let field = |name: &str| format!("{at}.{name}");
    for name in ["value", "averageValue"] {
        problems.optional(at, target, name, |amount| match quantity::milli(amount) {
            None => Err(quantity::FORM.into()),
            Some(..=0) => Err("must be positive".into()),
            Some(_) => Ok(()),
        });
    }
    problems.positive(&field("averageUtilization"), &target["averageUtilization"]);
    let has = |name: &str| !target[name].is_null();
    let (name, why) = match (kind, has("value"), has("averageValue"), has("averageUtilization")) {
        ("Pods", _, false, _) => ("averageValue", "must specify a positive target averageValue"),
        ("Object", false, false, _) => ("averageValue", "must set either a target value or averageValue"),
        ("External", false, false, _) => {
            ("averageValue", "must set either a target value for metric or a per-pod target")
        }
        ("External", true, true, _) => {
            ("value", "may not set both a target value for metric and a per-pod target")
        }
        ("Resource" | "ContainerResource", _, false, false) => {
            ("averageUtilization", "must set either a target raw value or a target utilization")
        }
        ("Resource" | "ContainerResource", _, true, true) => {
            ("averageValue", "may not set both a target raw value and a target utilization")
        }
        _ => return,
    };
    match has(name) {
        true => problems.forbidden(&field(name), why),
        false => problems.required(&field(name), why),
    }
}

/// How fast it scales in one direction.
fn rules(at: &str, rules: &Value, problems: &mut Problems) {
    let (field, window) = (format!("{at}.stabilizationWindowSeconds"), &rules["stabilizationWindowSeconds"]);
    problems.not_negative(&field, Some(window));
    no_longer(&field, window, LONGEST_WINDOW_S, problems);
    problems.optional_one_of(at, rules, "selectPolicy", &["Disabled", "Max", "Min"]);
    for (i, policy) in items(rules, "/policies").iter().enumerate() {
        let at = format!("{at}.policies[{i}]");
        problems.one_of(&format!("{at}.type"), text(policy, "/type"), &["Percent", "Pods"]);
        for name in ["value", "periodSeconds"] {
            problems.positive(&format!("{at}.{name}"), &policy[name].as_i64().unwrap_or(0).into());
        }
        no_longer(&format!("{at}.periodSeconds"), &policy["periodSeconds"], LONGEST_PERIOD_S, problems);
    }
}

fn no_longer(field: &str, seconds: &Value, most: i64, problems: &mut Problems) {
    if seconds.as_i64() > Some(most) {
        problems.invalid(field, seconds, &format!("must be less than or equal to {most}"));
    }
}
