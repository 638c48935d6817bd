//! Validation of generated objects. They follow their kind's schema, so they decode and reach the field checks.

use crate::http::body::{self, Decoded};
use crate::http::query::FieldValidation;
use gaggle_model::kinds::Kind;
use gaggle_model::schema::{self, Definitions};
use gaggle_model::validate::Problems;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

const OBJECTS_PER_KIND: usize = 40;
const MAX_DEPTH: usize = 12;
const STRINGS: &[&str] =
    &["", "a", "A b", "-1", "10%", "In", "TCP", "/", "..", "10.0.0.1", "\u{e9}\u{1f980}"];
const INTEGERS: &[i32] = &[i32::MIN, -1, 0, 1, 80, 65_536, i32::MAX];

struct Generator<'a> {
    random: StdRng,
    schemas: &'a Map<String, Value>,
}

impl Generator<'_> {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.random).unwrap()
    }

    fn value(&mut self, schema: &Value, depth: usize) -> Value {
        match schema::referred(schema) {
            Some(name) if name.ends_with("Quantity") => return self.pick(&["-1", "0", "1m", "8Ei"]).into(),
            Some(name) => return self.value(&self.schemas[name], depth),
            None => {}
        }
        match (schema["type"].as_str(), schema["format"].as_str()) {
            (_, Some("date-time")) => "2026-01-01T00:00:00Z".into(),
            (_, Some("byte")) => "AAAA".into(),
            (Some("object"), _) => self.object(schema, depth),
            (Some("array"), _) => {
                (0..self.pick(&[0, 1, 2])).map(|_| self.value(&schema["items"], depth + 1)).collect()
            }
            (Some("boolean"), _) => self.pick(&[true, false]).into(),
            (Some("integer" | "number"), _) => self.pick(INTEGERS).into(),
            _ => self.pick(STRINGS).into(),
        }
    }

    fn object(&mut self, schema: &Value, depth: usize) -> Value {
        let chance = match depth {
            0..3 => 0.8,
            3..MAX_DEPTH => 0.3,
            _ => 0.0,
        };
        let mut object = Map::new();
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            let required = schema["required"].as_array().is_some_and(|names| names.contains(&json!(name)));
            if required || self.random.random_bool(chance) {
                object.insert(name.clone(), self.value(field, depth + 1));
            }
        }
        if schema["additionalProperties"].is_object() && depth < MAX_DEPTH {
            object.insert(self.pick(STRINGS).into(), self.value(&schema["additionalProperties"], depth + 1));
        }
        object.into()
    }
}

/// The paths of the fields that validation refuses, without list indexes.
fn refused_fields(kind: &Kind, object: &Value, old: Option<&Value>) -> Vec<String> {
    let mut problems = Problems::default();
    kind.check_metadata(object, &mut problems);
    kind.validate(object, old, &mut problems);
    let causes = problems.into_causes();
    assert!(causes.iter().all(|cause| !cause.message.is_empty()), "a refusal gives no reason: {object}");
    causes.iter().map(|cause| cause.field.split(['[', ']']).step_by(2).collect()).collect()
}

#[test]
fn every_decodable_object_is_accepted_or_refused_with_a_reason() {
    let Definitions { schemas, kinds, .. } = schema::definitions();
    let mut generator = Generator { random: StdRng::seed_from_u64(1), schemas: &schemas };
    let mut reached = BTreeSet::new();
    for (kind, name) in kinds {
        let mut previous = None;
        for _ in 0..OBJECTS_PER_KIND {
            let mut value = generator.value(&schemas[&name], 0);
            value["apiVersion"] = kind.api_version().into();
            value["kind"] = kind.kind.clone().into();
            let decoded = Decoded { value, twice: Vec::new() };
            let Ok((mut object, _)) = body::check(kind, decoded, FieldValidation::Ignore) else { continue };
            kind.default(&mut object);
            kind.begin(&mut object);
            for old in [None, Some(&object), previous.as_ref()] {
                reached.extend(refused_fields(kind, &object, old));
            }
            previous = Some(object);
        }
        assert!(previous.is_some(), "no generated {} could be decoded", kind.kind);
    }
    assert!(reached.len() > 400, "only {} fields were reached: {reached:?}", reached.len());
    for field in ["spec.schedule", "spec.ports.port", "spec.template.spec.containers.ports.containerPort"] {
        assert!(reached.contains(field), "{field} was never refused");
    }
}
