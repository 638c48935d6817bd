//! The rules by which a Job says what its pods' ends mean: `podFailurePolicy` and `successPolicy`.

use super::{Problems, names};
use crate::value::{int, is_set, items, text};
use serde_json::Value;
use std::collections::BTreeSet;

/// Rules of either policy, and patterns of one rule.
const RULES: usize = 20;
const EXIT_CODES: usize = 255;
const SUCCEEDED_INDEXES_BYTES: usize = 64 << 10;

pub(super) fn pod_failure_policy(at: &str, spec: &Value, problems: &mut Problems) {
    let rules = items(spec, "/podFailurePolicy/rules");
    let field = format!("{at}.podFailurePolicy.rules");
    problems.at_most(&field, rules.len(), RULES);
    let lists = ["/template/spec/containers", "/template/spec/initContainers"];
    let containers = lists.into_iter().flat_map(|list| items(spec, list));
    let containers: BTreeSet<&str> = containers.map(|container| text(container, "/name")).collect();
    for (number, rule) in rules.iter().enumerate() {
        let field = format!("{field}[{number}]");
        if text(rule, "/action") == "FailIndex" && !is_set(spec, "/backoffLimitPerIndex") {
            let why = "requires the backoffLimitPerIndex to be set";
            problems.invalid(&format!("{field}.action"), &"FailIndex".into(), why);
        }
        failure_rule(&field, rule, &containers, problems);
    }
}

fn failure_rule(at: &str, rule: &Value, containers: &BTreeSet<&str>, problems: &mut Problems) {
    let actions = ["Count", "FailIndex", "FailJob", "Ignore"];
    choice(&format!("{at}.action"), text(rule, "/action"), &actions, problems);
    let codes = rule.get("onExitCodes").filter(|codes| !codes.is_null());
    if let Some(codes) = codes {
        exit_codes(&format!("{at}.onExitCodes"), codes, containers, problems);
    }
    let conditions = items(rule, "/onPodConditions");
    let field = format!("{at}.onPodConditions");
    problems.at_most(&field, conditions.len(), RULES);
    for (number, condition) in conditions.iter().enumerate() {
        let field = format!("{field}[{number}]");
        problems.form(&format!("{field}.type"), text(condition, "/type"), names::qualified_name);
        let statuses = ["False", "True", "Unknown"];
        choice(&format!("{field}.status"), text(condition, "/status"), &statuses, problems);
    }
    let wrong = match (codes.is_some(), !conditions.is_empty()) {
        (true, true) => "specifying both OnExitCodes and OnPodConditions is not supported",
        (false, false) => "specifying one of OnExitCodes and OnPodConditions is required",
        _ => return,
    };
    problems.add("FieldValueInvalid", at, format!("Invalid value: {wrong}"));
}

fn exit_codes(at: &str, codes: &Value, containers: &BTreeSet<&str>, problems: &mut Problems) {
    let operator = text(codes, "/operator");
    choice(&format!("{at}.operator"), operator, &["In", "NotIn"], problems);
    let container = text(codes, "/containerName");
    if is_set(codes, "/containerName") && !containers.contains(container) {
        let why = "must be one of the container or initContainer names in the pod template";
        problems.invalid(&format!("{at}.containerName"), &container.into(), why);
    }
    let (field, values) = (format!("{at}.values"), items(codes, "/values"));
    let given = &codes["values"];
    if values.is_empty() {
        problems.invalid(&field, given, "at least one value is required");
    }
    problems.at_most(&field, values.len(), EXIT_CODES);
    let mut seen = BTreeSet::new();
    for (number, code) in values.iter().enumerate() {
        let field = format!("{field}[{number}]");
        if operator == "In" && *code == 0 {
            problems.invalid(&field, code, "must not be 0 for the In operator");
        }
        if !seen.insert(code.as_i64()) {
            problems.add("FieldValueDuplicate", &field, format!("Duplicate value: {code}"));
        }
    }
    if !values.is_sorted_by_key(Value::as_i64) {
        problems.invalid(&field, given, "must be ordered");
    }
}

pub(crate) fn success_policy(at: &str, spec: &Value, problems: &mut Problems) {
    let field = format!("{at}.successPolicy");
    if text(spec, "/completionMode") != "Indexed" {
        return problems.invalid(&field, &spec["successPolicy"], "requires indexed completion mode");
    }
    // That an Indexed Job has to say them is told of it anyway.
    let Some(completions) = int(spec, "/completions") else { return };
    let (field, rules) = (format!("{field}.rules"), items(spec, "/successPolicy/rules"));
    if rules.is_empty() {
        let why = "at least one rules must be specified when the successPolicy is specified";
        problems.required(&field, why);
    }
    problems.at_most(&field, rules.len(), RULES);
    for (number, rule) in rules.iter().enumerate() {
        success_rule(&format!("{field}[{number}]"), rule, completions, problems);
    }
}

fn success_rule(at: &str, rule: &Value, completions: i64, problems: &mut Problems) {
    let count = int(rule, "/succeededCount");
    let indexes = rule.get("succeededIndexes").and_then(Value::as_str);
    if count.is_none() && indexes.is_none() {
        problems.required(at, "at least one of succeededCount or succeededIndexes must be specified");
    }
    let named = indexes.map(|indexes| {
        let field = format!("{at}.succeededIndexes");
        if indexes.len() > SUCCEEDED_INDEXES_BYTES {
            problems.too_long(&field, SUCCEEDED_INDEXES_BYTES);
        }
        count_indexes(indexes, completions).unwrap_or_else(|why| {
            problems.invalid(&field, &indexes.into(), &format!("error parsing succeededIndexes: {why}"));
            0
        })
    });
    let Some(count) = count else { return };
    let field = format!("{at}.succeededCount");
    problems.not_negative(&field, rule.get("succeededCount"));
    for (most, of) in [
        (Some(completions), "the number of specified completions"),
        (named, "the number of indexes in the specified succeededIndexes field"),
    ] {
        if let Some(most) = most.filter(|most| count > *most) {
            problems.invalid(&field, &count.into(), &format!("must be less than or equal to {most} ({of})"));
        }
    }
}

/// How many indexes a text like `1,3-5` names, or what is wrong with it.
fn count_indexes(text: &str, completions: i64) -> Result<i64, String> {
    let index = |part: &str| match part.parse::<i64>() {
        Ok(index) if index < completions => Ok(index),
        Ok(_) => Err(format!("too large index: {part:?}")),
        Err(_) => Err(format!("cannot convert string to integer for index: {part:?}")),
    };
    let rising = |before: i64, after: i64| match before < after {
        true => Ok(()),
        false => Err(format!("non-increasing order, previous: {before}, current: {after}")),
    };
    let (mut total, mut previous) = (0, None);
    for interval in text.split(',').filter(|_| !text.is_empty()) {
        let (first, last) = match interval.split('-').collect::<Vec<_>>()[..] {
            [one] => (index(one)?, index(one)?),
            [first, last] => {
                let (first, last) = (index(first)?, index(last)?);
                rising(first, last)?;
                (first, last)
            }
            _ => {
                return Err(format!(
                    "the fragment {interval:?} violates the requirement that an index interval can have at most two \
                     parts separated by '-'"
                ));
            }
        };
        previous.map_or(Ok(()), |previous| rising(previous, first))?;
        total += last - first + 1;
        previous = Some(last);
    }
    Ok(total)
}

/// A value that has to be given, and to be one of a fixed set.
fn choice(field: &str, value: &str, supported: &[&str], problems: &mut Problems) {
    if value.is_empty() {
        let supported: Vec<String> = supported.iter().map(|one| format!("{one:?}")).collect();
        problems.required(field, &format!("valid values: [{}]", supported.join(" ")));
    } else {
        problems.one_of(field, value, supported);
    }
}
