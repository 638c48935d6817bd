//! Which fields of an object hold text and which booleans, for YAML's [`Words`].

use crate::format::document::{Step, Wanted, Words};
use crate::kinds::{self, Kind};
use crate::types::{Node, Shape};
use serde_json::Value;

/// The boolean fields of Argo's specs and of the Kubernetes types in them, and of request options.
const BOOLEAN_FIELDS: &[&str] = &[
    "allowPrivilegeEscalation",
    "archiveLogs",
    "automountServiceAccountToken",
    "blockOwnerDeletion",
    "clusterScope",
    "controller",
    "createBucketIfNotPresent",
    "daemon",
    "database",
    "deleted",
    "disableSubmodules",
    "enableEncryption",
    "error",
    "failFast",
    "failed",
    "force",
    "forceFinalizerRemoval",
    "hostNetwork",
    "hostProcess",
    "insecure",
    "insecureIgnoreHostKey",
    "insecureSkipTLS",
    "insecureSkipVerify",
    "mirrorVolumeMounts",
    "objectLocking",
    "optional",
    "orphanDependents",
    "privileged",
    "readOnly",
    "readOnlyRootFilesystem",
    "realtime",
    "recurseMode",
    "runAsNonRoot",
    "setOwnerReference",
    "singleBranch",
    "stdin",
    "stdinOnce",
    "suspend",
    "tty",
    "useSDKCreds",
];
/// Maps of text, whose keys may be any of the names above.
const TEXT_MAPS: &[&str] = &["annotations", "labels", "matchLabels", "nodeSelector"];

/// Where the types of a document's fields come from.
#[derive(Clone, Copy)]
pub enum Typing<'a> {
    /// The kind's schema, from this node down.
    Schema(Node<'a>),
    /// For built-in kinds whose schema is open (Argo's and the VerticalPodAutoscaler), and for request options.
    FieldNames,
    /// No types are known.
    Unknown,
}

impl<'a> Typing<'a> {
    /// The best source of types for the kind's objects.
    pub fn of(kind: &'a Kind) -> Self {
        match kind.node() {
            _ if kinds::argo::is_built_in(kind) || kinds::vertical::is_built_in(kind) => Self::FieldNames,
            Some(node) => Self::Schema(node),
            None => Self::Unknown,
        }
    }

    /// `None` for a kind that a CRD defines.
    pub fn built_in(api_version: &str, kind: &str) -> Option<Typing<'static>> {
        let mut all = kinds::all().chain(&*kinds::argo::KINDS).chain(&*kinds::vertical::KINDS);
        all.find(|one| one.kind == kind && one.api_version() == api_version).map(|kind| Typing::of(kind))
    }

    /// See [`Words::settle`].
    pub fn settle(self, words: &Words, value: &mut Value) -> Vec<String> {
        if words.is_empty() {
            return Vec::new();
        }
        let document = value.clone();
        words.settle(value, &|path| {
            match self {
                Self::Schema(node) => by_schema(node, path).or_else(|| in_json_schema(&document, path)),
                Self::FieldNames => by_name(path),
                Self::Unknown => None,
            }
            .unwrap_or(Wanted::Either)
        })
    }
}

fn by_schema(root: Node<'_>, path: &[Step]) -> Option<Wanted> {
    let node = path.iter().try_fold(root, |node, step| match step {
        Step::Field(key) => node.child(key),
        Step::Item(_) => node.items(),
    })?;
    match node.shape() {
        _ if node.is_boolean() => Some(Wanted::Boolean),
        Shape::Scalar(_) => Some(Wanted::Text),
        _ => None,
    }
}

/// In a CRD, `default`, `example` and `enum` have the `type` beside them.
fn in_json_schema(document: &Value, path: &[Step]) -> Option<Wanted> {
    use Step::{Field, Item};
    let ([parent @ .., Field("default" | "example")] | [parent @ .., Field("enum"), Item(_)]) = path else {
        return None;
    };
    let schema = parent.iter().try_fold(document, |value, step| match step {
        Field(key) => value.get(key),
        Item(index) => value.get(index),
    })?;
    match schema["type"].as_str().filter(|_| parent.contains(&Field("openAPIV3Schema")))? {
        "string" => Some(Wanted::Text),
        "boolean" => Some(Wanted::Boolean),
        _ => None,
    }
}

fn by_name(path: &[Step]) -> Option<Wanted> {
    use Step::{Field, Item};
    match path {
        // Argo takes any value here, and its users compare these with `true` and `false`.
        _ if path.contains(&Field("withItems")) || path.first() == Some(&Field("status")) => None,
        [.., Field("parameters"), Item(_), Field("value" | "default")]
        | [.., Field("parameters"), Item(_), Field("enum"), Item(_)]
        | [.., Field("valueFrom"), Field("default")] => None,
        [.., Field(map), _] if TEXT_MAPS.contains(map) => Some(Wanted::Text),
        [.., Field(name)] if BOOLEAN_FIELDS.contains(name) => Some(Wanted::Boolean),
        _ => Some(Wanted::Text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::document;
    use serde_json::json;

    fn read(text: &str) -> (Value, Vec<String>) {
        let (document, words) = document::read_one_with_words(text.as_bytes()).unwrap();
        let mut value = document.value;
        let typing = Typing::built_in(value["apiVersion"].as_str().unwrap(), value["kind"].as_str().unwrap());
        let warnings = typing.unwrap_or(Typing::Unknown).settle(&words, &mut value);
        (value, warnings)
    }

    #[test]
    fn every_word_is_text_as_a_key_and_in_a_string_and_a_boolean_in_a_boolean() {
        let yes = "y Y yes Yes YES on On ON".split(' ').map(|word| (word, true));
        for (word, meaning) in yes.chain("n N no No NO off Off OFF".split(' ').map(|word| (word, false))) {
            let text =
                format!("apiVersion: v1\nkind: ConfigMap\nimmutable: {word}\ndata: {{{word}: {word}}}");
            let (map, warnings) = read(&text);
            assert_eq!((&map["immutable"], &map["data"]), (&json!(meaning), &json!({word: word})));
            assert_eq!(warnings, [""; 0]);
        }
    }

    #[test]
    fn an_alias_follows_the_type_of_the_field_that_uses_it() {
        let (pod, _) = read(
            "apiVersion: v1\nkind: Pod\nmetadata: {labels: &labels {gpu: &word yes}}\n\
             spec: {hostNetwork: *word, nodeSelector: {<<: *labels, tagged: !!bool on, literal: true, *word : x},\n  \
             containers: [{name: n, args: [on, 'off'], livenessProbe: {tcpSocket: {port: y}}}]}",
        );
        let container =
            json!({"name": "n", "args": ["on", "off"], "livenessProbe": {"tcpSocket": {"port": "y"}}});
        let selector = json!({"gpu": "yes", "tagged": true, "literal": true, "yes": "x"});
        assert_eq!(
            pod["spec"],
            json!({"hostNetwork": true, "nodeSelector": selector, "containers": [container]})
        );
    }

    #[test]
    fn workflows_and_vertical_autoscalers_have_types_too() {
        let (workflow, warnings) = read(
            "apiVersion: argoproj.io/v1alpha1\nkind: Workflow\nspec:\n  entrypoint: y\n  suspend: on\n  \
             nodeSelector: {daemon: yes}\n  arguments: {parameters: [{name: n, value: off}]}\n  \
             templates: [{daemon: no, container: {env: [{name: DEBUG, value: off}]}}]",
        );
        let expected = json!({"entrypoint": "y", "suspend": true, "nodeSelector": {"daemon": "yes"},
            "arguments": {"parameters": [{"name": "n", "value": false}]},
            "templates": [{"daemon": false, "container": {"env": [{"name": "DEBUG", "value": "off"}]}}]});
        assert_eq!(workflow["spec"], expected);
        assert_eq!(
            warnings,
            ["spec.arguments.parameters[0].value: off is read as false; write false or \"off\""]
        );
        let text = "apiVersion: autoscaling.k8s.io/v1\nkind: VerticalPodAutoscaler\nspec: {updatePolicy: {updateMode: Off}}";
        assert_eq!(read(text).0["spec"]["updatePolicy"]["updateMode"], "Off");
    }

    #[test]
    fn a_definitions_defaults_have_the_type_that_it_gives_them() {
        let (definition, warnings) = read(
            "apiVersion: apiextensions.k8s.io/v1\nkind: CustomResourceDefinition\nspec:\n  versions:\n  - schema:\n      \
             openAPIV3Schema: {properties: {a: {type: string, enum: [on, off], default: off}, b: {type: boolean, default: off}}}",
        );
        let expected = json!({"a": {"type": "string", "enum": ["on", "off"], "default": "off"},
            "b": {"type": "boolean", "default": false}});
        assert_eq!(definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"], expected);
        assert_eq!(warnings, [""; 0]);
    }

    #[test]
    fn a_word_without_a_type_is_a_boolean_with_a_warning() {
        let (thing, warnings) = read("apiVersion: a.example/v1\nkind: Thing\nspec: {y: [NO, true]}");
        assert_eq!(thing["spec"], json!({"y": [false, true]}));
        assert_eq!(warnings, ["spec.y[0]: NO is read as false; write false or \"NO\""]);
    }
}
