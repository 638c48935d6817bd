//! The table of what Kubernetes' types are in Go, read once from `messages.txt`.
//!
//! Clients in Go send protobuf, which has numbers in place of names; and they write back what they have read without what
//! their types do not tell from nothing.

use serde_json::{Map, Value};
use std::collections::HashMap;
use std::sync::LazyLock;

/// How a field's values stand in JSON, each with the name of its type.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Form {
    Single(&'static str),
    List(&'static str),
    Map(&'static str),
    /// A message whose fields belong to the parent.
    Inline(&'static str),
}

#[derive(Debug)]
pub(crate) struct Field {
    number: u64,
    pub(crate) name: &'static str,
    pub(crate) form: Form,
    /// Whether an empty value is another thing than none.
    pub(crate) is_pointer: bool,
}

/// One type.
#[derive(Debug, Default)]
pub(crate) struct Message {
    /// By their number.
    fields: Vec<Field>,
    /// Whether its JSON is the value of the last field that it holds.
    is_choice: bool,
}

impl Message {
    pub(crate) fn field(&self, number: u64) -> Option<&Field> {
        let at = self.fields.binary_search_by_key(&number, |field| field.number).ok()?;
        self.fields.get(at)
    }

    /// What is made of the fields that were read.
    pub(crate) fn value(&self, mut read: Map<String, Value>) -> Value {
        if !self.is_choice {
            return Value::Object(read);
        }
        let chosen = self.fields.iter().rev().find_map(|field| read.remove(field.name));
        // A list of nothing leaves no trace on the wire.
        chosen.unwrap_or_else(|| Value::Array(Vec::new()))
    }
}

static MESSAGES: LazyLock<HashMap<&'static str, Message>> =
    LazyLock::new(|| parse(include_str!("messages.txt")));

/// A type by group, version and name, such as `core.v1.PodSpec`.
pub(crate) fn message(name: &str) -> Option<&'static Message> {
    MESSAGES.get(name)
}

/// The type of a body. What every group has (`DeleteOptions`) is in none of them, and a version that has no message of
/// its own has that of v1.
pub(crate) fn of_body(api_version: &str, kind: &str) -> Option<&'static Message> {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let group = match group.split('.').next() {
        None | Some("") => "core",
        Some(group) => group,
    };
    let names =
        [format!("{group}.{version}.{kind}"), format!("{group}.v1.{kind}"), format!("meta.v1.{kind}")];
    names.iter().find_map(|name| message(name))
}

/// A type's field by its name in JSON.
pub(crate) fn field(of: &str, name: &str) -> Option<&'static Field> {
    message(of)?.fields.iter().find_map(|one| match one.form {
        Form::Inline(of) => field(of, name),
        _ => (one.name == name).then_some(one),
    })
}

fn parse(text: &'static str) -> HashMap<&'static str, Message> {
    let mut messages: HashMap<&str, Message> = HashMap::new();
    let mut current = "";
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let words: Vec<&str> = line.split(' ').collect();
        match words.as_slice() {
            &[number, name, form] => {
                let Ok(number) = number.parse() else { continue };
                let is_pointer = form.starts_with('?');
                let form = match (name, form.split_at_checked(1)) {
                    ("-", _) => Form::Inline(form),
                    (_, Some(("*", of))) => Form::List(of),
                    (_, Some(("{", of))) => Form::Map(of),
                    (_, Some(("?", of))) => Form::Single(of),
                    _ => Form::Single(form),
                };
                let fields = &mut messages.entry(current).or_default().fields;
                fields.push(Field { number, name, form, is_pointer });
            }
            &[name, ref marks @ ..] => {
                current = name;
                messages.entry(current).or_default().is_choice = *marks == ["|"];
            }
            [] => {}
        }
    }
    messages
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::{self, rules};
    use std::collections::BTreeSet;

    #[test]
    fn every_type_that_a_field_names_is_in_the_table() {
        const SIMPLE: &[&str] = &[
            "string",
            "int",
            "bool",
            "float",
            "bytes",
            "Time",
            "MicroTime",
            "Quantity",
            "IntOrString",
            "Raw",
        ];
        for (name, message) in MESSAGES.iter() {
            assert!(message.fields.is_sorted_by_key(|field| field.number), "{name} is not in order");
            for field in &message.fields {
                let (Form::Single(of) | Form::List(of) | Form::Map(of) | Form::Inline(of)) = field.form;
                assert!(SIMPLE.contains(&of) || MESSAGES.contains_key(of), "{name}.{}: {of}", field.name);
            }
        }
    }

    /// A field that is missing is lost without a word when a client in Go writes it.
    #[test]
    fn whatever_is_served_can_be_sent_whole() {
        // Only answers are made of these.
        const ANSWERS: &[&str] = &["ListMeta", "Status", "StatusCause", "StatusDetails"];
        fn names(of: &str) -> BTreeSet<&'static str> {
            let message = message(of).unwrap_or_else(|| panic!("there is no message for {of}"));
            let fields = message.fields.iter().flat_map(|field| match field.form {
                Form::Inline(of) => names(of),
                _ => BTreeSet::from([field.name]),
            });
            fields.collect()
        }
        let definitions = schema::definitions();
        let types = definitions.schemas.iter().filter_map(|(name, schema)| {
            let name = rules::short(name);
            let is_answer = name.strip_prefix("meta.v1.").is_some_and(|name| ANSWERS.contains(&name));
            Some((name, schema["properties"].as_object()?)).filter(|_| !is_answer)
        });
        for (name, properties) in types {
            let mut left = names(name);
            let missing: Vec<&String> =
                properties.keys().filter(|field| !left.remove(field.as_str())).collect();
            // These stand in a body's envelope.
            let enveloped = missing.is_empty() || missing == ["apiVersion", "kind"];
            assert!(enveloped && left.is_empty(), "{name} lacks {missing:?}, and has {left:?}");
        }
    }

    #[test]
    fn pointers_tell_an_empty_value_from_none() {
        let is_pointer = |of: &str, name: &str| field(of, name).unwrap().is_pointer;
        assert!(is_pointer("apps.v1.DeploymentSpec", "replicas"));
        assert!(is_pointer("core.v1.PersistentVolumeClaimSpec", "storageClassName"));
        assert!(is_pointer("core.v1.Volume", "emptyDir"), "a field of an inlined message");
        assert!(!is_pointer("core.v1.PodSpec", "hostNetwork"));
        assert!(!is_pointer("core.v1.Container", "resources"));
        assert!(field("core.v1.PodSpec", "paused").is_none());
    }
}
