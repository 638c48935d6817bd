//! The validation errors of one object, in Kubernetes' wording.

use serde_json::Value;
use std::collections::BTreeSet;

/// More reasons than anybody reads; a hostile object must not make a megabyte of them.
const CAUSES: usize = 32;

/// One reason why an object was found invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cause {
    /// `FieldValueInvalid`, `FieldValueRequired`, ...
    pub reason: &'static str,
    /// What is wrong, without the field's path.
    pub message: String,
    /// The field's path, as in `spec.containers[0].name`.
    pub field: String,
}

/// What was found wrong with an object.
#[derive(Debug, Default)]
pub struct Problems {
    causes: Vec<Cause>,
    /// What is not told.
    known: Vec<Cause>,
}

impl Problems {
    /// Those of an object that takes the place of one which has these already.
    pub fn beyond(known: Vec<Cause>) -> Self {
        Self { causes: Vec::new(), known }
    }

    /// The problems, for the `details.causes` of a `Status`.
    pub fn into_causes(self) -> Vec<Cause> {
        self.causes
    }

    /// Whether more would not be told.
    pub(crate) fn is_full(&self) -> bool {
        self.causes.len() >= CAUSES
    }

    pub(crate) fn add(&mut self, reason: &'static str, field: &str, message: String) {
        if self.is_full() {
            return;
        }
        let cause = Cause { reason, message, field: field.to_owned() };
        if !self.known.contains(&cause) {
            self.causes.push(cause);
        }
    }

    pub(crate) fn required(&mut self, field: &str, why: &str) {
        let message = if why.is_empty() { "Required value".into() } else { format!("Required value: {why}") };
        self.add("FieldValueRequired", field, message);
    }

    pub(crate) fn invalid(&mut self, field: &str, value: &Value, why: &str) {
        // The value may be long, and said of each of its parts.
        if self.is_full() {
            return;
        }
        self.add("FieldValueInvalid", field, format!("Invalid value: {value}: {why}"));
    }

    pub(crate) fn unsupported(&mut self, field: &str, value: &str, supported: &[&str]) {
        let supported: Vec<String> = supported.iter().map(|one| format!("{one:?}")).collect();
        let message = format!("Unsupported value: {value:?}: supported values: {}", supported.join(", "));
        self.add("FieldValueNotSupported", field, message);
    }

    pub(crate) fn duplicate(&mut self, field: &str, value: &str) {
        self.add("FieldValueDuplicate", field, format!("Duplicate value: {value:?}"));
    }

    /// Checks that a name is not among those `seen` before, and adds it. An empty name is ignored.
    pub(crate) fn unique<'a>(&mut self, field: &str, name: &'a str, seen: &mut BTreeSet<&'a str>) {
        if !name.is_empty() && !seen.insert(name) {
            self.duplicate(field, name);
        }
    }

    pub(crate) fn unknown(&mut self, field: &str, value: &str) {
        self.add("FieldValueNotFound", field, format!("Not found: {value:?}"));
    }

    pub(crate) fn forbidden(&mut self, field: &str, why: &str) {
        self.add("FieldValueForbidden", field, format!("Forbidden: {why}"));
    }

    /// Checks that a value is one of a fixed set.
    pub(crate) fn one_of(&mut self, field: &str, value: &str, supported: &[&str]) {
        if !supported.contains(&value) {
            self.unsupported(field, value, supported);
        }
    }

    /// The same of the field `name` of what stands at `at`, if it is there.
    pub(crate) fn optional_one_of(&mut self, at: &str, parent: &Value, name: &str, supported: &[&str]) {
        if !parent[name].is_null() {
            self.one_of(&format!("{at}.{name}"), parent[name].as_str().unwrap_or_default(), supported);
        }
    }

    pub(crate) fn too_long(&mut self, field: &str, most_bytes: usize) {
        self.add("FieldValueTooLong", field, format!("Too long: may not be more than {most_bytes} bytes"));
    }

    /// Checks the length of a list.
    pub(crate) fn at_most(&mut self, field: &str, count: usize, most: usize) {
        if count > most {
            self.add(
                "FieldValueTooMany",
                field,
                format!("Too many: {count}: must have at most {most} items"),
            );
        }
    }

    /// Checks that a number, if it is there, is not negative.
    pub(crate) fn not_negative(&mut self, field: &str, value: Option<&Value>) {
        if let Some(value) = value.filter(|value| value.as_i64().is_some_and(|number| number < 0)) {
            self.invalid(field, value, "must be greater than or equal to 0");
        }
    }

    /// The same for fields of the object's spec, which are written as errors name them: `ordinals.start`.
    pub(crate) fn not_negative_in_spec(&mut self, object: &Value, fields: &[&str]) {
        for field in fields {
            self.not_negative(&format!("spec.{field}"), in_spec(object, field));
        }
    }

    /// Checks the form of a string.
    pub(crate) fn form(&mut self, field: &str, value: &str, check: impl Fn(&str) -> Result<(), String>) {
        if let Err(why) = check(value) {
            self.invalid(field, &value.into(), &why);
        }
    }

    /// Checks the form of the field `name` of what stands at `at`, if it is there.
    pub(crate) fn optional(
        &mut self,
        at: &str,
        parent: &Value,
        name: &str,
        check: impl Fn(&str) -> Result<(), String>,
    ) {
        if let Some(value) = parent[name].as_str() {
            self.form(&format!("{at}.{name}"), value, check);
        }
    }

    /// The same of one that must be there.
    pub(crate) fn mandatory(
        &mut self,
        at: &str,
        parent: &Value,
        name: &str,
        check: impl Fn(&str) -> Result<(), String>,
    ) {
        match parent[name].as_str() {
            None | Some("") => self.required(&format!("{at}.{name}"), ""),
            Some(_) => self.optional(at, parent, name, check),
        }
    }

    /// Checks that the field `name` of what stands at `at` is a string that is not empty.
    pub(crate) fn present(&mut self, at: &str, parent: &Value, name: &str) {
        if parent[name].as_str().is_none_or(str::is_empty) {
            self.required(&format!("{at}.{name}"), "");
        }
    }

    /// Checks that a number, if it is there, is more than nothing.
    pub(crate) fn positive(&mut self, field: &str, value: &Value) {
        if value.as_i64().is_some_and(|number| number < 1) {
            self.invalid(field, value, "must be greater than 0");
        }
    }

    pub(crate) fn same(&mut self, field: &str, new: Option<&Value>, old: Option<&Value>) {
        if new != old {
            self.invalid(field, new.unwrap_or(&Value::Null), "field is immutable");
        }
    }

    /// Checks that an update leaves these fields of the spec as they are.
    pub(crate) fn same_in_spec(&mut self, new: &Value, old: &Value, fields: &[&str]) {
        for field in fields {
            self.same(&format!("spec.{field}"), in_spec(new, field), in_spec(old, field));
        }
    }
}

fn in_spec<'a>(object: &'a Value, field: &str) -> Option<&'a Value> {
    field.split('.').try_fold(&object["spec"], |parent, name| parent.get(name))
}
