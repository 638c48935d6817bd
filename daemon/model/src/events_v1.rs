//! `events.k8s.io/v1`: the newer form of Events, which are kept as those of the core group. Both say the same, and some
//! of it under other names.
//!
//! What is written in this form is checked more strictly, as by Kubernetes
//! (k8s.io/kubernetes/pkg/apis/core/validation/events.go).

use super::validate::{self, Problems};
use super::value::{as_map, int, is_set, set, text};
use serde_json::{Value, json};

/// What a field is called in the core group, and here.
const NAMES: [(&str, &str); 7] = [
    ("involvedObject", "regarding"),
    ("message", "note"),
    ("reportingComponent", "reportingController"),
    ("source", "deprecatedSource"),
    ("firstTimestamp", "deprecatedFirstTimestamp"),
    ("lastTimestamp", "deprecatedLastTimestamp"),
    ("count", "deprecatedCount"),
];

/// Characters of the words that tell what did what, and of the note.
const WORD: usize = 128;
const NOTE: usize = 1024;
/// Where events are about objects that are in no namespace.
const CLUSTER: [&str; 2] = ["default", "kube-system"];

/// An event of the core group in this form.
pub(crate) fn to_events(mut event: Value) -> Value {
    set(&mut event, "apiVersion", "events.k8s.io/v1");
    rename(&mut event, NAMES);
    event
}

/// The form in which it is kept.
pub(crate) fn to_core(mut event: Value) -> Value {
    set(&mut event, "apiVersion", "v1");
    rename(&mut event, NAMES.map(|(core, here)| (here, core)));
    // The core group's type has it always.
    as_map(&mut event).entry("involvedObject").or_insert_with(|| json!({}));
    event
}

fn rename(event: &mut Value, names: [(&str, &str); 7]) {
    let fields = as_map(event);
    for (from, to) in names {
        if let Some(value) = fields.remove(from) {
            fields.insert(to.to_owned(), value);
        }
    }
}

pub(crate) fn validate(event: &Value, problems: &mut Problems) {
    let (own, about) = (text(event, "/metadata/namespace"), event.pointer("/regarding/namespace"));
    let about = about.and_then(Value::as_str).unwrap_or_default();
    let is_new = is_set(event, "/eventTime");
    let fits = match about {
        "" if is_new => CLUSTER.contains(&own),
        "" => own == CLUSTER[0],
        about => is_new || about == own,
    };
    if !fits {
        problems.invalid("regarding.namespace", &about.into(), "does not match event.namespace");
    }
    // Events of the core group need not say who wrote them, and can be edited all the same.
    if !is_new {
        return;
    }
    match text(event, "/reportingController") {
        "" => problems.required("reportingController", ""),
        controller => problems.form("reportingController", controller, validate::qualified_name),
    }
    for field in ["reportingInstance", "action", "reason"] {
        let word = text(event, &format!("/{field}"));
        if word.is_empty() {
            problems.required(field, "");
        }
        short(field, word, WORD, problems);
    }
    short("note", text(event, "/note"), NOTE, problems);
}

fn short(field: &str, word: &str, most: usize, problems: &mut Problems) {
    if word.len() > most {
        problems.invalid(field, &"".into(), &format!("can have at most {most} characters"));
    }
}

pub(crate) fn validate_new(event: &Value, problems: &mut Problems) {
    series(event, problems);
    if !is_set(event, "/eventTime") {
        problems.required("eventTime", "");
    }
    let kind = text(event, "/type");
    if !matches!(kind, "Normal" | "Warning") {
        problems.invalid("type", &"".into(), &format!("has invalid value: {kind}"));
    }
    for (_, deprecated) in NAMES.iter().filter(|(_, name)| name.starts_with("deprecated")) {
        let given = event.get(*deprecated).filter(|given| !given.is_null() && **given != json!({}));
        if let Some(given) = given {
            problems.invalid(deprecated, given, "needs to be unset");
        }
    }
}

/// An event that goes on says so in its series; all else has happened.
pub(crate) fn validate_update(new: &Value, old: &Value, problems: &mut Problems) {
    if new.get("series") != old.get("series") {
        series(new, problems);
    }
    let own = ["eventTime", "reason", "type", "action", "related", "reportingInstance"];
    for field in own.into_iter().chain(NAMES.map(|(_, here)| here)) {
        problems.same(field, new.get(field), old.get(field));
    }
}

fn series(event: &Value, problems: &mut Problems) {
    if !is_set(event, "/series") {
        return;
    }
    if int(event, "/series/count").unwrap_or(0) < 2 {
        problems.invalid("series.count", &"".into(), "should be at least 2");
    }
    if !is_set(event, "/series/lastObservedTime") {
        problems.required("series.lastObservedTime", "");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds;

    #[test]
    fn nothing_is_lost_between_the_forms() {
        let core = json!({"apiVersion": "v1", "kind": "Event", "metadata": {"name": "a"}, "message": "m", "reason": "r",
            "involvedObject": {"kind": "Pod"}, "source": {"component": "c"}, "reportingComponent": "c", "count": 3,
            "firstTimestamp": "f", "lastTimestamp": "l", "series": {"count": 2}, "type": "Normal"});
        let here = to_events(core.clone());
        let expected = json!({"apiVersion": "events.k8s.io/v1", "kind": "Event", "metadata": {"name": "a"}, "note": "m",
            "reason": "r", "regarding": {"kind": "Pod"}, "deprecatedSource": {"component": "c"}, "reportingController": "c",
            "deprecatedCount": 3, "deprecatedFirstTimestamp": "f", "deprecatedLastTimestamp": "l", "series": {"count": 2},
            "type": "Normal"});
        assert_eq!(here, expected);
        assert_eq!(to_core(here), core);
    }

    #[test]
    fn selectors_find_in_what_is_kept_what_they_name_here() {
        let about = ["apiVersion", "fieldPath", "kind", "name", "namespace", "resourceVersion", "uid"];
        let about: Value = about.map(|field| (field, json!(field))).into_iter().collect();
        let here = json!({"regarding": about, "reason": "r", "reportingController": "c", "type": "Normal"});
        let kept = to_core(here.clone());
        let kind = kinds::find("events.k8s.io", "v1", "events").unwrap();
        assert_eq!(kind.fields.len(), 10);
        for field in &kind.fields {
            let named = here.pointer(&format!("/{}", field.label.replace('.', "/")));
            assert_eq!(named, Some(&json!(field.read(&kept))), "{}", field.label);
        }
    }

    #[test]
    fn an_event_of_this_group_says_when_who_did_what() {
        let causes = |check: &dyn Fn(&mut Problems)| -> Vec<String> {
            let mut problems = Problems::default();
            check(&mut problems);
            problems.into_causes().into_iter().map(|cause| cause.field).collect()
        };
        let good = json!({"metadata": {"namespace": "a"}, "eventTime": "t", "type": "Normal", "action": "Binding",
            "reason": "Scheduled", "reportingController": "example.com/x", "reportingInstance": "x-0",
            "regarding": {"namespace": "a"}, "deprecatedSource": {}});
        let all = |event: &Value| {
            causes(&|problems: &mut Problems| {
                validate(event, problems);
                validate_new(event, problems);
            })
        };
        assert_eq!(all(&good), Vec::<String>::new());
        let bad = json!({"metadata": {"namespace": "a"}, "eventTime": "t", "series": {"count": 1}, "deprecatedCount": 1,
            "note": "n".repeat(1025)});
        let expected = [
            "regarding.namespace",
            "reportingController",
            "reportingInstance",
            "action",
            "reason",
            "note",
            "series.count",
            "series.lastObservedTime",
            "type",
            "deprecatedCount",
        ];
        assert_eq!(all(&bad), expected);
        let mut again = good.clone();
        again["series"] = json!({"count": 2, "lastObservedTime": "t"});
        assert!(causes(&|problems: &mut Problems| validate_update(&again, &good, problems)).is_empty());
        again["note"] = "another".into();
        assert_eq!(causes(&|problems: &mut Problems| validate_update(&again, &good, problems)), ["note"]);
    }
}
