//! The types, reduced to what merging asks for: small enough to be kept for as long as the process runs.

pub(crate) mod messages;
pub mod rules;

use serde_json::Value;
use std::collections::{BTreeMap, HashMap};

/// Where a type stands among all of a model.
pub(crate) type Id = usize;

/// All types, and which of them are kinds.
#[derive(Debug, Default)]
pub struct Model {
    pub(crate) types: Vec<Type>,
    pub(crate) roots: HashMap<(&'static str, &'static str, &'static str), Id>,
}

#[derive(Debug)]
pub(crate) enum Type {
    Scalar(Scalar),
    Boolean,
    Any,
    /// Named fields, and what other ones hold where they are allowed.
    Struct {
        fields: BTreeMap<String, Field>,
        rest: Option<Id>,
        is_atomic: bool,
    },
    Map {
        values: Id,
        is_atomic: bool,
    },
    List {
        list: List,
        items: Id,
    },
    /// A type of Kubernetes' own, in the model of those.
    Elsewhere(Node<'static>),
}

#[derive(Debug)]
pub(crate) struct Field {
    pub(crate) of: Id,
    pub(crate) retains_keys: bool,
    pub(crate) is_replaced: bool,
    pub(crate) is_granular: bool,
    pub(crate) default: Option<Value>,
    pub(crate) omits_empty: bool,
}

/// What a plain value is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scalar {
    Text,
    /// An amount, which may be written as a number.
    Quantity,
    /// Any bytes, written as base64.
    Bytes,
    /// A number, a flag, or either of a number and a text.
    Other,
}

/// How a list's elements are told apart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct List {
    /// By server-side apply.
    pub elements: Elements,
    /// By strategic merge patches. Where there are several keys these go by the first.
    pub merged: Elements,
}

/// How a merge tells a list's elements apart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Elements {
    /// Not at all: the list is one value.
    Atomic,
    /// Plain values, each there once.
    Set,
    /// Objects, by these fields.
    Keyed(Vec<String>),
}

/// A type as one value's.
#[derive(Clone, Copy, Debug)]
pub struct Node<'a> {
    model: &'a Model,
    of: &'a Type,
    field: Option<&'a Field>,
}

/// What a value is taken apart into.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Shape<'a> {
    Scalar(Scalar),
    /// Anything, which is taken whole.
    Any,
    /// Named fields.
    Struct {
        is_atomic: bool,
    },
    /// Keys that people choose.
    Map {
        is_atomic: bool,
    },
    List(&'a List),
}

impl<'a> Node<'a> {
    pub(crate) fn shape(self) -> Shape<'a> {
        match self.of {
            Type::Scalar(scalar) => Shape::Scalar(*scalar),
            Type::Boolean => Shape::Scalar(Scalar::Other),
            Type::Any => Shape::Any,
            Type::Elsewhere(node) => node.shape(),
            Type::Struct { is_atomic, .. } => {
                let is_granular = self.field.is_some_and(|field| field.is_granular);
                Shape::Struct { is_atomic: *is_atomic && !is_granular }
            }
            Type::Map { is_atomic, .. } => Shape::Map { is_atomic: *is_atomic },
            Type::List { list, .. } => Shape::List(list),
        }
    }

    pub(crate) fn is_boolean(self) -> bool {
        matches!(self.of, Type::Boolean)
    }

    /// What stands under a key of an object: a field, or a value of a map.
    pub fn child(self, key: &str) -> Option<Self> {
        match self.of {
            Type::Struct { fields, rest, .. } => match fields.get(key) {
                Some(field) => self.at(field.of, Some(field)),
                None => self.at((*rest)?, None),
            },
            Type::Map { values, .. } => self.at(*values, None),
            Type::Elsewhere(node) => node.child(key),
            Type::Scalar(_) | Type::Boolean | Type::Any | Type::List { .. } => None,
        }
    }

    /// Whether `key` is a field that the type names.
    pub(crate) fn has_field(self, key: &str) -> bool {
        match self.of {
            Type::Struct { fields, .. } => fields.contains_key(key),
            Type::Elsewhere(node) => node.has_field(key),
            _ => false,
        }
    }

    /// The type of a list's elements; `None` if it is unknown or this is no list.
    pub fn items(self) -> Option<Self> {
        match self.of {
            Type::List { items, .. } => self.at(*items, None),
            Type::Elsewhere(node) => node.items(),
            _ => None,
        }
    }

    /// How a strategic merge patch merges the list that this is.
    pub fn merged(self) -> &'a Elements {
        match self.of {
            Type::List { list, .. } => &list.merged,
            Type::Elsewhere(node) => node.merged(),
            _ => &Elements::Atomic,
        }
    }

    /// Whether the object, or each element of the list, that stands in this field holds alternatives to each other, of
    /// which only those that are given may stay.
    pub fn retains_keys(self) -> bool {
        self.field.is_some_and(|field| field.retains_keys)
    }

    /// Whether a strategic merge patch takes the object that stands in this field as one value.
    pub fn is_replaced(self) -> bool {
        self.field.is_some_and(|field| field.is_replaced)
    }

    /// What the field means where it is not written.
    pub(crate) fn default(self) -> Option<&'a Value> {
        self.field?.default.as_ref()
    }

    /// Whether Kubernetes does not tell an empty value of the field from none, and writes neither.
    pub(crate) fn omits_empty(self) -> bool {
        self.field.is_some_and(|field| field.omits_empty) && !matches!(self.of, Type::Any)
    }

    fn at(self, id: Id, field: Option<&'a Field>) -> Option<Self> {
        Some(Self { of: self.model.types.get(id)?, field, ..self })
    }
}

impl Model {
    pub(crate) fn root(&self, group: &str, version: &str, kind: &str) -> Option<Node<'_>> {
        self.node(*self.roots.get(&(group, version, kind))?)
    }

    pub(crate) fn node(&self, id: Id) -> Option<Node<'_>> {
        Some(Node { model: self, of: self.types.get(id)?, field: None })
    }
}
