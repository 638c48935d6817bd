//! Tables: lists as people read them, rendered by the server for `kubectl get`.
//!
//! Columns and values are kubectl's own, so that scripts and eyes find what they know.

pub(crate) mod access;
pub(crate) mod admission;
pub mod certificates;
pub(crate) mod core;
pub(crate) mod duration;
pub(crate) mod extensions;
pub(crate) mod flow;
pub(crate) mod network;
pub mod pod;
pub(crate) mod policy;
pub(crate) mod storage;
pub(crate) mod workload;

use Cell::{At, Each, Flag, Int, Labels, Len, Of, Selector, Since, Text, TextOr};
use duration::since;

use super::value::{flag, int, items, text};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

/// When a column is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shown {
    Always,
    /// Only with `-o wide`.
    Wide,
}

/// How a column's cell is read from an object. The first string of a variant is a JSON pointer.
#[derive(Debug)]
enum Cell {
    Text(&'static str),
    /// A string, and the placeholder for an empty one.
    TextOr(&'static str, &'static str),
    /// An integer, which is 0 if unset.
    Int(&'static str),
    Flag(&'static str),
    /// The length of a list.
    Len(&'static str),
    /// A list, and the pointer to a string in each of its items. The strings are joined by commas.
    Each(&'static str, &'static str),
    Labels(&'static str),
    Selector(&'static str),
    /// The time that has passed since a timestamp.
    Since(&'static str),
    /// Computed from the object.
    Of(fn(&Value) -> Value),
    /// Computed from the object and the current time.
    At(fn(&Value, Timestamp) -> Value),
}

/// One column of a kind's table.
#[derive(Debug)]
pub(crate) struct Column {
    pub name: &'static str,
    /// `string`, `integer`.
    pub kind: &'static str,
    /// `name` marks the column that identifies the object.
    pub format: &'static str,
    pub shown: Shown,
    cell: Cell,
}

impl Column {
    /// As `columnDefinitions` holds it.
    pub(crate) fn definition(&self) -> Value {
        json!({"name": self.name, "type": self.kind, "format": self.format, "description": self.name,
            "priority": i32::from(self.shown == Shown::Wide)})
    }

    fn read(&self, object: &Value, now: Timestamp) -> Value {
        match self.cell {
            Text(pointer) => text(object, pointer).into(),
            TextOr(pointer, placeholder) => text_or(object, pointer, placeholder).into(),
            Int(pointer) => int(object, pointer).unwrap_or(0).into(),
            Flag(pointer) => flag(object, pointer).into(),
            Len(pointer) => items(object, pointer).len().into(),
            Each(list, field) => {
                let all: Vec<&str> = items(object, list).iter().map(|item| text(item, field)).collect();
                all.join(",").into()
            }
            Labels(pointer) => labels(object, pointer).into(),
            Selector(pointer) => selector(object, pointer).into(),
            Since(pointer) => since(object, pointer, now).into(),
            Of(compute) => compute(object),
            At(compute) => compute(object, now),
        }
    }
}

const NAME: Column = Column { format: "name", ..column("Name", Text("/metadata/name")) };
const AGE: Column = column("Age", Since("/metadata/creationTimestamp"));

/// The table of kinds that show only when an object was created.
pub(crate) const CREATED_AT: &[Column] = &[NAME, column("Created At", Text("/metadata/creationTimestamp"))];

const fn column(name: &'static str, cell: Cell) -> Column {
    Column { name, kind: "string", format: "", shown: Shown::Always, cell }
}

const fn number(name: &'static str, cell: Cell) -> Column {
    Column { kind: "integer", ..column(name, cell) }
}

const fn truth(name: &'static str, pointer: &'static str) -> Column {
    Column { kind: "boolean", ..column(name, Flag(pointer)) }
}

const fn wide(name: &'static str, cell: Cell) -> Column {
    Column { shown: Shown::Wide, ..column(name, cell) }
}

/// The cells of one row.
pub(crate) fn cells(columns: &[Column], object: &Value, now: Timestamp) -> Vec<Value> {
    columns.iter().map(|column| column.read(object, now)).collect()
}

/// What comes with a row beside its cells (`includeObject` of the request).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "mirrors Kubernetes' IncludeObjectPolicy")]
pub enum RowObject {
    None,
    Metadata,
    Object,
}

/// The table of one scale, which has columns of its own.
pub fn of_scale(scale: &Value, with: RowObject, now: Timestamp) -> Value {
    let columns = [
        NAME,
        number("Desired", Of(|scale| scale["spec"]["replicas"].clone())),
        number("Available", Of(|scale| scale["status"]["replicas"].clone())),
        AGE,
    ];
    let revision = scale.pointer("/metadata/resourceVersion").cloned().unwrap_or_default();
    let row = row(cells(&columns, scale, now), scale, with, || scale.clone());
    let columns: Vec<Value> = columns.iter().map(Column::definition).collect();
    whole(columns.into(), vec![row], json!({"resourceVersion": revision}))
}

/// The table of a cluster's components, which have columns of their own as well.
pub fn of_components(components: &[Value], with: RowObject) -> Value {
    let columns = [
        NAME,
        column("Status", Of(health)),
        column("Message", Text("/conditions/0/message")),
        column("Error", Text("/conditions/0/error")),
    ];
    let now = crate::now();
    let rows = components.iter().map(|one| row(cells(&columns, one, now), one, with, || one.clone()));
    let columns: Vec<Value> = columns.iter().map(Column::definition).collect();
    whole(columns.into(), rows.collect(), json!({}))
}

fn health(component: &Value) -> Value {
    Value::from(if text(component, "/conditions/0/status") == "True" { "Healthy" } else { "Unhealthy" })
}

pub(crate) fn whole(columns: Value, rows: Vec<Value>, metadata: Value) -> Value {
    json!({"kind": "Table", "apiVersion": "meta.k8s.io/v1", "metadata": metadata,
        "columnDefinitions": columns, "rows": rows})
}

pub(crate) fn row(
    cells: Vec<Value>,
    object: &Value,
    with: RowObject,
    shown: impl FnOnce() -> Value,
) -> Value {
    let mut row = json!({"cells": cells});
    match with {
        RowObject::None => {}
        RowObject::Metadata => row["object"] = partial(object),
        RowObject::Object => row["object"] = shown(),
    }
    row
}

/// An object's metadata alone, as `PartialObjectMetadata`.
pub fn partial(object: &Value) -> Value {
    json!({"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1",
        "metadata": object.get("metadata").cloned().unwrap_or_default()})
}

fn text_or<'a>(object: &'a Value, pointer: &str, fallback: &'a str) -> &'a str {
    match text(object, pointer) {
        "" => fallback,
        found => found,
    }
}

/// The status condition of this type.
fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    items(object, "/status/conditions").iter().find(|condition| text(condition, "/type") == kind)
}

/// The addresses or host names of a Service's or an Ingress's load balancer.
fn balancers(object: &Value) -> Vec<&str> {
    let all = items(object, "/status/loadBalancer/ingress").iter();
    all.map(|one| text_or(one, "/ip", text(one, "/hostname"))).collect()
}

fn or_none(text: &str) -> Value {
    if text.is_empty() { "<none>".into() } else { text.into() }
}

/// Labels as `a=b,c=d`.
fn labels(object: &Value, pointer: &str) -> String {
    let pairs: Vec<String> =
        super::value::pairs(object, pointer).map(|(key, value)| format!("{key}={value}")).collect();
    if pairs.is_empty() { "<none>".into() } else { pairs.join(",") }
}

/// A label selector as kubectl prints it.
fn selector(object: &Value, pointer: &str) -> String {
    let mut parts: Vec<String> = super::value::pairs(object, &format!("{pointer}/matchLabels"))
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    for expression in items(object, &format!("{pointer}/matchExpressions")) {
        let key = text(expression, "/key");
        let values: Vec<&str> = items(expression, "/values").iter().filter_map(Value::as_str).collect();
        let values = values.join(",");
        parts.push(match text(expression, "/operator") {
            "In" => format!("{key} in ({values})"),
            "NotIn" => format!("{key} notin ({values})"),
            "DoesNotExist" => format!("!{key}"),
            _ => key.to_owned(),
        });
    }
    if parts.is_empty() { "<none>".into() } else { parts.join(",") }
}

#[cfg(test)]
mod tests;
