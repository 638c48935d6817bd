//! The form in which Kubernetes writes objects again, whatever a client sent.
//!
//! Clients in Go read objects into types and write these back: quantities in their shortest form, and without the
//! empty values that their types do not tell from none. An object that is stored in that form is the same after such a
//! client has read and written it, so that nothing has changed that may not, and no template is another one.
//!
//! Pure. Which empty values mean nothing is said by `schema`. What people chose is not looked at: the keys and values of
//! maps, the elements of lists, and objects of kinds that they defined.

use super::types::{Elements, Node, Scalar, Shape};
use super::value::is_zero;
use gaggle_sched::scheduler::quantity;
use serde_json::Value;
use std::collections::{BTreeMap, VecDeque};

/// Writes plain values as Go writes them, also forms that the model cannot read: quantities that are plain numbers
/// (`cpu: 2`), nothing in maps of strings (`label:`), and base64 of several lines.
pub fn rewrite(value: &mut Value, of: Node<'_>) {
    match value {
        Value::Number(number) if matches!(of.shape(), Shape::Scalar(Scalar::Quantity)) => {
            let text = number.to_string();
            *value = quantity::canonical(&text).unwrap_or(text).into();
        }
        Value::String(text) => match of.shape() {
            Shape::Scalar(Scalar::Bytes) => text.retain(|c| !matches!(c, '\n' | '\r')),
            Shape::Scalar(Scalar::Quantity) => {
                // What is none is told as it was given.
                if let Ok(canonical) = quantity::canonical(text) {
                    *text = canonical;
                }
            }
            _ => {}
        },
        Value::Array(items) => {
            let Some(of) = of.items() else { return };
            items.iter_mut().for_each(|item| rewrite(item, of));
        }
        Value::Object(fields) => {
            let in_map = matches!(of.shape(), Shape::Map { .. });
            for (key, value) in fields {
                let Some(of) = of.child(key) else { continue };
                match (&*value, of.shape()) {
                    (Value::Null, Shape::Scalar(Scalar::Text | Scalar::Bytes)) if in_map => {
                        *value = "".into()
                    }
                    _ => rewrite(value, of),
                }
            }
        }
        _ => {}
    }
}

/// Leaves out of an object what Go's types do not tell from nothing.
pub fn omit_empty(object: &mut Value, of: Node<'_>) {
    let Value::Object(parts) = object else { return };
    parts.retain(|name, part| {
        let Some(of) = of.child(name) else { return true };
        omit_within(part, of);
        // Its `spec` and `status` are shown however little they say.
        matches!(of.shape(), Shape::Struct { .. }) || !is_omitted(part, of)
    });
}

fn omit_within(value: &mut Value, of: Node<'_>) {
    match value {
        Value::Object(fields) => fields.retain(|name, value| {
            // Most values are plain and say something, whatever their types are.
            let is_plain = !matches!(value, Value::Object(_) | Value::Array(_));
            if is_plain && !is_zero(value) && *value != "0" {
                return true;
            }
            let Some(of) = of.child(name) else { return true };
            omit_within(value, of);
            !is_omitted(value, of)
        }),
        Value::Array(items) => {
            let Some(of) = of.items() else { return };
            items.iter_mut().for_each(|item| omit_within(item, of));
        }
        _ => {}
    }
}

fn is_omitted(value: &Value, of: Node<'_>) -> bool {
    let is_empty = match value {
        Value::Object(fields) => fields.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::String(text) if text == "0" => matches!(of.shape(), Shape::Scalar(Scalar::Quantity)),
        value => is_zero(value),
    };
    is_empty && of.omits_empty()
}

/// Gives what a client wrote back unchanged the form in which it is stored, where that is another one: earlier builds
/// stored what people had typed.
pub fn keep_stored(object: &mut Value, stored: &Value, of: Node<'_>) {
    let (Value::Object(parts), Value::Object(stored)) = (object, stored) else { return };
    // Nobody compares metadata.
    for (name, part) in parts.iter_mut().filter(|(name, _)| *name != "metadata") {
        let Some(stored) = stored.get(name).filter(|stored| *stored != part) else { continue };
        let Some(of) = of.child(name).filter(|of| matches!(of.shape(), Shape::Struct { .. })) else {
            continue;
        };
        let mut canonical = stored.clone();
        rewrite(&mut canonical, of);
        omit_within(&mut canonical, of);
        if canonical != *stored {
            restore(part, stored, &canonical, of);
        }
    }
    for (name, stored) in stored {
        if !parts.contains_key(name) && of.child(name).is_some_and(|of| is_omitted(stored, of)) {
            parts.insert(name.clone(), stored.clone());
        }
    }
}

/// `canonical` is what `stored` means.
fn restore(value: &mut Value, stored: &Value, canonical: &Value, of: Node<'_>) {
    if value == canonical {
        value.clone_from(stored);
        return;
    }
    match (value, stored, canonical) {
        (Value::Object(fields), Value::Object(stored), Value::Object(canonical)) => {
            for (name, stored) in stored {
                match (fields.get_mut(name), canonical.get(name)) {
                    (Some(value), Some(canonical)) => {
                        // What the type does not have has one form.
                        if let Some(of) = of.child(name) {
                            restore(value, stored, canonical, of);
                        }
                    }
                    (None, None) => _ = fields.insert(name.clone(), stored.clone()),
                    _ => {}
                }
            }
        }
        (Value::Array(items), Value::Array(stored), Value::Array(canonical)) => {
            let (merged, Some(of)) = (of.merged(), of.items()) else { return };
            let mut before: BTreeMap<String, VecDeque<(&Value, &Value)>> = BTreeMap::new();
            for pair in stored.iter().zip(canonical) {
                before.entry(identity(pair.1, merged)).or_default().push_back(pair);
            }
            for item in items {
                // Several may be called the same, such as a port of two protocols.
                let same = before.get_mut(&identity(item, merged)).and_then(VecDeque::pop_front);
                if let Some((stored, canonical)) = same {
                    restore(item, stored, canonical, of);
                }
            }
        }
        _ => {}
    }
}

/// What an element of a list is known by, wherever it stands.
fn identity(item: &Value, elements: &Elements) -> String {
    match elements {
        Elements::Keyed(keys) => {
            keys.iter().map(|key| item.get(key).unwrap_or(&Value::Null).to_string()).collect()
        }
        Elements::Atomic | Elements::Set => item.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds;
    use serde_json::json;

    fn canonical(group: &str, plural: &str, mut object: Value) -> Value {
        let of = kinds::find(group, "v1", plural).unwrap().node().unwrap();
        rewrite(&mut object, of);
        omit_empty(&mut object, of);
        object
    }

    #[test]
    fn what_go_does_not_tell_from_nothing_is_left_out() {
        let container = json!({"name": "a", "args": [], "tty": false, "resources": {"limits": {"cpu": 0.5, "gpu": "0"}},
            "env": [{"name": "A", "value": ""}, {"name": "B", "value": "0"}], "ports": [{"containerPort": 80, "hostPort": 0}]});
        let pod = json!({"spec": {"hostNetwork": false, "nodeSelector": {}, "containers": [container]}});
        let kept = json!({"name": "a", "resources": {"limits": {"cpu": "500m", "gpu": "0"}},
            "env": [{"name": "A"}, {"name": "B", "value": "0"}], "ports": [{"containerPort": 80}]});
        assert_eq!(canonical("", "pods", pod), json!({"spec": {"containers": [kept]}}));
    }

    #[test]
    fn an_empty_value_that_means_something_stays() {
        for (group, plural, object) in [
            ("apps", "deployments", json!({"spec": {"replicas": 0, "selector": {}, "template": {}}})),
            ("", "persistentvolumeclaims", json!({"spec": {"storageClassName": ""}})),
            ("", "serviceaccounts", json!({"automountServiceAccountToken": false})),
            (
                "",
                "pods",
                json!({"spec": {"securityContext": {"runAsUser": 0}, "volumes": [{"name": "v", "emptyDir": {}}],
                    "containers": []}}),
            ),
            (
                "networking.k8s.io",
                "networkpolicies",
                json!({"spec": {"ingress": [{"from": [{"podSelector": {}}]}]}}),
            ),
            ("rbac.authorization.k8s.io", "roles", json!({"rules": [{"apiGroups": [""], "verbs": []}]})),
            ("", "resourcequotas", json!({"spec": {}, "status": {}})),
        ] {
            assert_eq!(canonical(group, plural, object.clone()), object, "{plural}");
        }
    }

    #[test]
    fn what_people_chose_is_not_looked_at() {
        let map =
            json!({"metadata": {"annotations": {"a": "", "b": "0.5"}}, "data": {"empty": "", "cpu": "0.50"}});
        assert_eq!(canonical("", "configmaps", map.clone()), map);
        let revision = json!({"revision": 0, "data": {"spec": {"args": [], "cpu": 0.5}}});
        assert_eq!(canonical("apps", "controllerrevisions", revision.clone()), revision);
    }

    #[test]
    fn what_an_earlier_build_stored_is_the_same_after_it_was_written_back() {
        let of = kinds::find("", "v1", "pods").unwrap().node().unwrap();
        let typed = |image: &str, cpu: &str| {
            let container =
                json!({"name": "a", "image": image, "args": [], "resources": {"limits": {"cpu": cpu}}});
            json!({"spec": {"hostNetwork": false, "containers": [container]}})
        };
        for (image, cpu, expected) in [("1", "500m", "0.5"), ("2", "500m", "0.5"), ("2", "1", "1")] {
            let (stored, mut written) = (typed("1", "0.5"), canonical("", "pods", typed(image, cpu)));
            assert_ne!(written, stored);
            keep_stored(&mut written, &stored, of);
            assert_eq!(written, typed(image, expected));
        }
    }

    #[test]
    fn what_comes_to_a_list_or_goes_leaves_the_others_as_they_were_stored() {
        let of = kinds::find("", "v1", "pods").unwrap().node().unwrap();
        let typed = |names: &[&str]| {
            let containers = names.iter().map(|name| json!({"name": name, "args": [], "tty": false}));
            let tolerations = names.iter().map(|name| json!({"key": name, "value": ""}));
            let (containers, tolerations): (Value, Value) = (containers.collect(), tolerations.collect());
            json!({"spec": {"containers": containers, "tolerations": tolerations}})
        };
        let new = (json!({"name": "new"}), json!({"key": "new"}));
        for (names, at) in [(vec!["b", "a"], 0), (vec!["b"], 1), (vec!["c", "b", "a"], 2)] {
            let with_new = |mut pod: Value| {
                pod["spec"]["containers"].as_array_mut().unwrap().insert(at, new.0.clone());
                pod["spec"]["tolerations"].as_array_mut().unwrap().insert(at, new.1.clone());
                pod
            };
            let mut written = with_new(canonical("", "pods", typed(&names)));
            keep_stored(&mut written, &typed(&["a", "b", "c"]), of);
            assert_eq!(written, with_new(typed(&names)));
        }
    }
}
