//! The generator of random objects and requests.

use crate::tests::protobuf::{enveloped, number, sized};
use crate::tests::server::TOKEN;
use axum::body::Body;
use axum::http::Request;
use gaggle_model::kinds::Kind;
use gaggle_model::schema;
use gaggle_sched::state::Store;
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::{Map, Value, json};

/// Objects of Kubernetes' kinds are about so deep.
const DEPTH: usize = 9;

const WORDS: &[&str] = &[
    "",
    "a",
    "web",
    "busybox",
    "1",
    "0",
    "-1",
    "100m",
    "1Gi",
    "1e30",
    "10%",
    "101%",
    "default",
    "TCP",
    "UDP",
    "Always",
    "Never",
    "OnFailure",
    "RollingUpdate",
    "Recreate",
    "OnDelete",
    "In",
    "Exists",
    "DoesNotExist",
    "NotIn",
    "Pod",
    "Deployment",
    "v1",
    "apps/v1",
    "Opaque",
    "ClusterIP",
    "None",
    "$(X)",
    "$(",
    "{.status}",
    "{.a[?(@.b==1)]}",
    "2026-01-01T00:00:00Z",
    "* * * * *",
    "@daily",
    "61 * * * *",
    "TZ=UTC 1 1 1 1 1",
    "Europe/Paris",
    "kubernetes.io/x",
    "example.com/a.b",
    "/",
    "..",
    "/var/run",
    "a\u{0}b",
    "\u{e9}\u{1f980}",
    "10.0.0.1",
    "::1",
    "10.0.0.0/99",
    "AAAA",
    "not base64!",
    "object",
    "string",
    "array",
    "integer",
    "^(a+)+$",
    "[",
    "x-",
    "-x",
    "A",
    "$patch",
    "delete",
    "*",
];
const NUMBERS: &[i64] = &[-1, 0, 1, 2, 3, 80, 100, 65_535, 65_536, i32::MAX as i64, i64::MIN, i64::MAX];
const NAMES: &[&str] = &["a", "web", "web-0", "toys.example.com", "A b"];
const MEDIA: &[&str] = &[
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
    "application/apply-patch+yaml",
    "application/json-patch+json",
];

/// Objects that are there from the beginning, to be changed.
pub(crate) const GOOD: [(&str, &str); 8] = [
    (
        "/api/v1/namespaces/default/pods",
        r#"{"metadata":{"name":"web"},"spec":{"containers":[{"name":"c","image":"i"}]}}"#,
    ),
    ("/api/v1/namespaces/default/services", r#"{"metadata":{"name":"web"},"spec":{"ports":[{"port":80}]}}"#),
    ("/api/v1/namespaces/default/secrets", r#"{"metadata":{"name":"web"},"stringData":{"a":"b"}}"#),
    (
        "/apis/apps/v1/namespaces/default/deployments",
        r#"{"metadata":{"name":"web"},"spec":{"selector":{"matchLabels":{"a":"b"}},"template":{"metadata":{"labels":{"a":"b"}},"spec":{"containers":[{"name":"c","image":"i"}]}}}}"#,
    ),
    (
        "/apis/batch/v1/namespaces/default/cronjobs",
        r#"{"metadata":{"name":"web"},"spec":{"schedule":"@daily","jobTemplate":{"spec":{"template":{"spec":{"restartPolicy":"Never","containers":[{"name":"c","image":"i"}]}}}}}}"#,
    ),
    (
        "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers",
        r#"{"metadata":{"name":"web"},"spec":{"maxReplicas":3,"scaleTargetRef":{"apiVersion":"apps/v1","kind":"Deployment","name":"web"}}}"#,
    ),
    (
        "/apis/networking.k8s.io/v1/namespaces/default/ingresses",
        r#"{"metadata":{"name":"web"},"spec":{"defaultBackend":{"service":{"name":"web","port":{"number":80}}}}}"#,
    ),
    (
        "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
        r#"{"metadata":{"name":"toys.example.com"},"spec":{"group":"example.com","scope":"Namespaced","names":{"plural":"toys","kind":"Toy"},"versions":[{"name":"v1","served":true,"storage":true,"schema":{"openAPIV3Schema":{"type":"object","properties":{"spec":{"type":"object","properties":{"n":{"type":"integer"}}}}}}}]}}"#,
    ),
];

/// Makes requests.
pub(super) struct Source {
    pub random: StdRng,
    pub(crate) schemas: Map<String, Value>,
    pub kinds: Vec<(&'static Kind, String)>,
}

impl Source {
    fn chance(&mut self, percent: u32) -> bool {
        self.random.random_range(0..100) < percent
    }

    fn one<T: Copy>(&mut self, of: &[T]) -> T {
        *of.choose(&mut self.random).expect("there is something to choose from")
    }

    fn text(&mut self) -> String {
        match self.random.random_range(0..40) {
            0 => "x".repeat(self.random.random_range(60..300)),
            1 => (0..self.random.random_range(1..20)).map(|_| self.random.random::<char>()).collect(),
            _ => self.one(WORDS).to_owned(),
        }
    }

    fn rubbish(&mut self) -> Value {
        let text = self.text();
        let number = self.one(NUMBERS);
        match self.random.random_range(0..7) {
            0 => Value::Null,
            1 => json!({ text: number }),
            2 => json!([number, text]),
            3 => json!([]),
            4 => json!(1.5e300),
            5 => number.into(),
            _ => text.into(),
        }
    }

    /// A value as its schema has it, wrong now and then.
    fn value(&mut self, schema: &Value, depth: usize) -> Value {
        if self.random.random_range(0..120) == 0 {
            return self.rubbish();
        }
        if let Some(name) = schema::referred(schema) {
            let schema = self.schemas.get(name).cloned().unwrap_or_default();
            return self.value(&schema, depth);
        }
        for choice in ["anyOf", "oneOf", "allOf"] {
            if let Some(choices) = schema[choice].as_array().filter(|choices| !choices.is_empty()) {
                let index = self.random.random_range(0..choices.len());
                return self.value(&choices[index], depth);
            }
        }
        let types = match &schema["type"] {
            Value::Array(types) => types.iter().filter_map(Value::as_str).find(|of| *of != "null"),
            of => of.as_str(),
        };
        match types {
            Some("object") => self.object(schema, depth),
            Some("array") => {
                let count = if depth > DEPTH { 0 } else { self.random.random_range(0..3) };
                (0..count).map(|_| self.value(&schema["items"], depth + 1)).collect()
            }
            Some("boolean") => self.chance(50).into(),
            Some("integer" | "number") => self.one(NUMBERS).into(),
            Some("string") => self.text().into(),
            _ => self.rubbish(),
        }
    }

    fn object(&mut self, schema: &Value, depth: usize) -> Value {
        let required: Vec<&str> =
            schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let mut object = Map::new();
        for (name, schema) in schema["properties"].as_object().into_iter().flatten() {
            let percent = match (required.contains(&name.as_str()), depth) {
                (true, _) => 95,
                (false, 0..=1) => 60,
                (false, _) if depth > DEPTH => 0,
                (false, _) => 18,
            };
            if self.chance(percent) {
                object.insert(name.clone(), self.value(schema, depth + 1));
            }
        }
        if schema["additionalProperties"].is_object() && depth <= DEPTH {
            for _ in 0..self.random.random_range(0..3) {
                let key = self.text();
                object.insert(key, self.value(&schema["additionalProperties"], depth + 1));
            }
        }
        if self.chance(1) {
            let (key, value) = (self.text(), self.rubbish());
            object.insert(key, value);
        }
        Value::Object(object)
    }

    /// An object of a kind, under a name that others have as well.
    pub(crate) fn of_kind(&mut self, kind: &Kind, schema: &str) -> Value {
        let mut object = self.value(&json!({ "$ref": format!("{}{schema}", schema::REFERENCE) }), 0);
        if !object.is_object() {
            return object;
        }
        object["apiVersion"] = kind.api_version().into();
        object["kind"] = kind.kind.clone().into();
        if !object["metadata"].is_object() || self.chance(80) {
            object["metadata"] = json!({"labels": {"app": self.text()}});
        }
        object["metadata"]["name"] = self.one(NAMES).into();
        if kind.is_namespaced() {
            object["metadata"]["namespace"] = "default".into();
        }
        object
    }

    /// An object that is there, with some of its parts as another one has them.
    fn changed(&mut self, there: &Value, kind: &Kind, schema: &str) -> Value {
        let (mut changed, other) = (there.clone(), self.of_kind(kind, schema));
        for (field, value) in
            other.as_object().into_iter().flatten().filter(|(field, _)| *field != "metadata")
        {
            match (changed.get_mut(field).and_then(Value::as_object_mut), value) {
                (Some(parts), Value::Object(others)) => {
                    let others = others.iter().filter(|_| self.chance(25));
                    parts.extend(others.map(|(field, value)| (field.clone(), value.clone())));
                }
                _ if self.chance(25) => changed[field] = value.clone(),
                _ => {}
            }
        }
        changed
    }

    /// The bytes, some of them others.
    fn broken(&mut self, mut bytes: Vec<u8>) -> Vec<u8> {
        for _ in 0..self.random.random_range(1..6) {
            let place = self.random.random_range(0..=bytes.len());
            match self.random.random_range(0..4) {
                0 => bytes.truncate(place),
                1 => bytes.insert(place, self.random.random()),
                2 => bytes
                    .splice(place..place, *b"\"}]{[:,&*- ".first_chunk::<4>().unwrap_or(b"    "))
                    .for_each(drop),
                _ => {
                    if let Some(byte) = bytes.get_mut(place) {
                        *byte ^= 1 << self.random.random_range(0..8);
                    }
                }
            }
        }
        bytes
    }

    /// Messages within messages.
    fn message(&mut self, depth: usize) -> Vec<u8> {
        let mut message = Vec::new();
        for _ in 0..self.random.random_range(0..5) {
            let field = self.random.random_range(1..16);
            message.extend(match self.random.random_range(0..5) {
                0 => number(field, self.random.random_range(0..128)),
                1 => sized(field, self.text().as_bytes()),
                _ if depth > DEPTH => sized(field, b""),
                _ => {
                    let inner = self.message(depth + 1);
                    sized(field, &inner)
                }
            });
        }
        message
    }

    fn operations(&mut self) -> Value {
        let paths = [
            "",
            "/metadata",
            "/metadata/labels",
            "/metadata/labels/a~1b",
            "/spec",
            "/spec/-",
            "/data/a",
            "/status/x",
            "/x/0",
        ];
        let count = self.random.random_range(0..5);
        let one = |this: &mut Self| {
            let op = this.one(&["add", "remove", "replace", "move", "copy", "test", "nonsense"]);
            json!({"op": op, "path": this.one(&paths), "from": this.one(&paths), "value": this.rubbish()})
        };
        (0..count).map(|_| one(self)).collect()
    }

    fn query(&mut self) -> String {
        let names = [
            "labelSelector",
            "fieldSelector",
            "limit",
            "continue",
            "resourceVersion",
            "resourceVersionMatch",
            "dryRun",
            "fieldManager",
            "force",
            "fieldValidation",
            "propagationPolicy",
            "gracePeriodSeconds",
            "includeObject",
            "container",
            "tailLines",
            "sinceTime",
            "command",
            "ports",
            "pretty",
        ];
        let pairs = (0..self.random.random_range(0..4)).map(|_| {
            let value = match self.random.random_range(0..4) {
                0 => format!("{}={}", self.text(), self.text()),
                1 => format!("{} in ({},{}),!{}", self.text(), self.text(), self.text(), self.text()),
                2 => self
                    .one(&[
                        "Strict",
                        "Warn",
                        "All",
                        "Exact",
                        "NotOlderThan",
                        "Foreground",
                        "2",
                        "metadata.name=a",
                    ])
                    .into(),
                _ => self.text(),
            };
            format!("{}={}", self.one(&names), encoded(&value))
        });
        pairs.collect::<Vec<_>>().join("&")
    }

    /// `store`: what is there, of which most changes are made.
    pub(super) fn request(&mut self, store: &Store) -> (String, Request<Body>) {
        let index = self.random.random_range(0..self.kinds.len());
        let (kind, schema) = self.kinds[index].clone();
        let namespace = kind.is_namespaced().then_some("default");
        let there: Vec<(String, Value)> = store
            .list(&kind.resource(), namespace)
            .map(|(key, object)| (key.name, object.value().clone()))
            .collect();
        let there = there.choose(&mut self.random).cloned().filter(|_| self.chance(90));
        let (name, there) = there.unwrap_or_else(|| (self.one(NAMES).to_owned(), json!({})));
        let group = if kind.group.is_empty() { "/api".to_owned() } else { format!("/apis/{}", kind.group) };
        let namespace = if kind.is_namespaced() { "/namespaces/default" } else { "" };
        let collection = format!("{group}/{}{namespace}/{}", kind.version, kind.plural);
        let part = self.one(&[
            "",
            "",
            "",
            "/status",
            "/scale",
            "/eviction",
            "/binding",
            "/ephemeralcontainers",
            "/token",
        ]);
        let object = format!("{collection}/{}{part}", encoded(&name));
        let (method, path, media, body) = match self.random.random_range(0..12) {
            0..=4 => {
                ("POST", collection, "application/json", self.of_kind(kind, &schema).to_string().into_bytes())
            }
            5 => {
                let yaml = serde_saphyr::to_string(&self.of_kind(kind, &schema)).unwrap_or_default();
                ("POST", collection, "application/yaml", yaml.into_bytes())
            }
            6 => {
                let message = self.message(0);
                let body = enveloped(&kind.api_version(), &kind.kind, &message);
                ("POST", collection, "application/vnd.kubernetes.protobuf", body)
            }
            7 => {
                let body = self.changed(&there, kind, &schema).to_string().into_bytes();
                ("PUT", object, "application/json", body)
            }
            8 | 9 => {
                let media = self.one(MEDIA);
                let patch = match media {
                    "application/json-patch+json" => self.operations(),
                    _ => {
                        let named = json!({"apiVersion": kind.api_version(), "kind": kind.kind});
                        self.changed(&named, kind, &schema)
                    }
                };
                ("PATCH", object, media, patch.to_string().into_bytes())
            }
            10 => {
                let path = if self.chance(30) { object } else { collection };
                ("GET", path, "", Vec::new())
            }
            _ => {
                let path = if self.chance(80) { object } else { collection };
                let options =
                    json!({"kind": "DeleteOptions", "apiVersion": "v1", self.text(): self.rubbish()});
                ("DELETE", path, "application/json", options.to_string().into_bytes())
            }
        };
        let body = if self.chance(15) { self.broken(body) } else { body };
        let uri = format!("{path}?{}", self.query());
        let accept = match self.random.random_range(0..40) {
            0 => "text/html",
            1..=10 => "application/json;as=Table;v=v1;g=meta.k8s.io",
            _ => "application/json",
        };
        let told = format!("{method} {uri} ({media})\n{}", String::from_utf8_lossy(&body));
        let request = Request::builder()
            .method(method)
            .uri(&uri)
            .header("authorization", format!("Bearer {TOKEN}"))
            .header("content-type", media)
            .header("accept", accept)
            .body(body.into());
        (told, request.unwrap())
    }
}

/// As it stands in an address.
fn encoded(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    text.bytes()
        .map(|byte| if plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}
