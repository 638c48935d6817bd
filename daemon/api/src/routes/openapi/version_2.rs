//! OpenAPI version 2: everything in one document, for clients that know no other. It is made of those of version 3, as
//! Kubernetes makes its own, and says less than they do: what version 2 has no words for is left out.

use super::TITLE;
use crate::http::version::GIT_VERSION;
use gaggle_model::schema::REFERENCE;
use gaggle_model::value::{as_map, items, remove, set};
use serde_json::{Map, Value, json};

const IDENTITIES: &str = "x-kubernetes-group-version-kind";
/// How a schema refers to another one.
const DEFINITIONS: &str = "#/definitions/";
/// Texts that may be written as numbers, and the format that says so.
const TEXTS: [(&str, Option<&str>); 2] = [
    ("io.k8s.apimachinery.pkg.api.resource.Quantity", None),
    ("io.k8s.apimachinery.pkg.util.intstr.IntOrString", Some("int-or-string")),
];

/// One document of all those of version 3.
pub(super) fn document(documents: impl Iterator<Item = Value>) -> Value {
    let (mut definitions, mut paths) = (Map::new(), Map::new());
    for mut document in documents {
        let schemas = document.pointer_mut("/components/schemas").map(Value::take);
        for (name, schema) in taken(schemas) {
            let definition = definition(&name, schema);
            match definitions.get_mut(&name) {
                None => _ = definitions.insert(name, definition),
                Some(known) => identify(known, &definition),
            }
        }
        let all = taken(remove(&mut document, "paths")).into_iter();
        paths.extend(all.map(|(path, operations)| (path, rewritten(operations))));
    }
    json!({"swagger": "2.0", "info": {"title": TITLE, "version": GIT_VERSION}, "paths": paths,
        "definitions": definitions})
}

fn taken(value: Option<Value>) -> Map<String, Value> {
    match value {
        Some(Value::Object(fields)) => fields,
        _ => Map::new(),
    }
}

/// Several groups have the same definition, each as one of its own kinds.
fn identify(known: &mut Value, other: &Value) {
    let pointer = format!("/{IDENTITIES}");
    let more: Vec<Value> = items(other, &pointer)
        .iter()
        .filter(|identity| !items(known, &pointer).contains(identity))
        .cloned()
        .collect();
    if let Some(Value::Array(identities)) = known.get_mut(IDENTITIES) {
        identities.extend(more);
    }
}

fn definition(name: &str, mut schema: Value) -> Value {
    if let Some((_, format)) = TEXTS.iter().find(|(text, _)| *text == name) {
        let mut text = json!({"type": "string", "description": schema["description"]});
        if let Some(format) = format {
            set(&mut text, "format", *format);
        }
        return text;
    }
    let is_object = schema.get("type").is_some_and(|of| of == "object");
    rewrite(&mut schema);
    if is_object {
        set(&mut schema, "type", "object");
    }
    schema
}

fn is_true(schema: &Value, word: &str) -> bool {
    schema.get(word) == Some(&Value::Bool(true))
}

fn rewrite(schema: &mut Value) {
    let is_open = is_true(schema, "nullable") || is_true(schema, "x-kubernetes-preserve-unknown-fields");
    let Value::Object(words) = schema else { return };
    // A reference with something beside it needs no other word here.
    if let Some(Value::Array(all)) = words.remove("allOf")
        && let [Value::Object(only)] = all.as_slice()
        && let Some(reference) = only.get("$ref")
    {
        words.insert("$ref".into(), reference.clone());
    }
    if let Some(Value::String(reference)) = words.get_mut("$ref") {
        *reference = reference.replacen(REFERENCE, DEFINITIONS, 1);
    }
    ["anyOf", "oneOf", "not", "nullable"].iter().for_each(|word| drop(words.remove(*word)));
    if is_open {
        // Clients that are told what it is made of refuse whatever it may be besides.
        ["type", "items", "properties"].iter().for_each(|word| drop(words.remove(*word)));
    }
    for part in ["items", "additionalProperties"] {
        words.get_mut(part).into_iter().for_each(rewrite);
    }
    let Some(Value::Object(properties)) = words.get_mut("properties") else { return };
    let nullable: Vec<String> = properties
        .iter()
        .filter(|(_, property)| is_true(property, "nullable"))
        .map(|(name, _)| name.clone())
        .collect();
    properties.values_mut().for_each(rewrite);
    if let Some(Value::Array(required)) = words.get_mut("required") {
        required.retain(|name| !nullable.iter().any(|nullable| name == nullable));
        if required.is_empty() {
            words.remove("required");
        }
    }
}

/// The parameters and operations of one path.
fn rewritten(mut path: Value) -> Value {
    for (method, operation) in as_map(&mut path) {
        match method.as_str() {
            "parameters" => *operation = parameters(operation).into(),
            _ => rewrite_operation(operation),
        }
    }
    path
}

/// What a parameter is stands beside its name.
fn parameters(given: &Value) -> Vec<Value> {
    let flat = |parameter: &Value| {
        let mut parameter = parameter.clone();
        let of = taken(remove(&mut parameter, "schema"));
        as_map(&mut parameter).extend(of);
        parameter
    };
    items(given, "").iter().map(flat).collect()
}

/// A body is a parameter, and media types are the operation's.
fn rewrite_operation(operation: &mut Value) {
    let mut given = operation.get("parameters").map(parameters).unwrap_or_default();
    if let Some(body) = remove(operation, "requestBody") {
        let (media, schema) = content(&body);
        given.push(json!({"name": "body", "in": "body", "required": true, "schema": schema}));
        set(operation, "consumes", media);
    }
    set(operation, "parameters", given);
    let mut answers = taken(remove(operation, "responses"));
    for answer in answers.values_mut() {
        let (media, schema) = content(answer);
        *answer = json!({"description": answer["description"], "schema": schema});
        set(operation, "produces", media);
    }
    set(operation, "responses", answers);
}

/// The media types of a body or an answer, and the schema that they have in common.
fn content(of: &Value) -> (Vec<String>, Value) {
    let content = of.get("content").and_then(Value::as_object);
    let mut schema = content.and_then(|all| all.values().next()?.get("schema").cloned()).unwrap_or_default();
    rewrite(&mut schema);
    (content.into_iter().flat_map(Map::keys).cloned().collect(), schema)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_people_defined_is_said_as_far_as_version_2_can() {
        let spec = json!({"type": "object", "required": ["size", "note"], "properties": {
            "size": {"x-kubernetes-int-or-string": true, "anyOf": [{"type": "integer"}, {"type": "string"}]},
            "note": {"type": "string", "nullable": true},
            "any": {"type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": {"a": {"type": "string"}}},
            "nullable": {"type": "array", "items": {"allOf": [{"$ref": "#/components/schemas/B"}], "description": "b"}}}});
        let schemas = json!({"A": spec, "io.k8s.apimachinery.pkg.util.intstr.IntOrString": {"oneOf": []}});
        let document = document([json!({"components": {"schemas": schemas}})].into_iter());
        let expected = json!({"type": "object", "required": ["size"], "properties": {
            "size": {"x-kubernetes-int-or-string": true}, "note": {},
            "any": {"x-kubernetes-preserve-unknown-fields": true},
            "nullable": {"type": "array", "items": {"$ref": "#/definitions/B", "description": "b"}}}});
        assert_eq!(document["definitions"]["A"], expected);
        let either = &document["definitions"]["io.k8s.apimachinery.pkg.util.intstr.IntOrString"];
        assert_eq!((&either["type"], &either["format"]), (&json!("string"), &json!("int-or-string")));
    }
}
