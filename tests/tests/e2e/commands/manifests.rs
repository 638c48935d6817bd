//! The same files through `kubectl apply` and `gaggle apply`, and as request bodies.

use super::{all, script, scripts};
use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use gaggle_lab::bench::Desktop;
use serde_json::Value;

/// A kind that keeps whatever it is given.
const DEFINITION: &str = r#"
gaggle apply -f - <<END
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: things.test.example}
spec:
  group: test.example
  scope: Namespaced
  names: {plural: things, kind: Thing}
  versions:
    - {name: v1, served: yes, storage: on, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
END
soon gaggle get things
"#;

/// Values of a `spec`.
const SPECS: [&str; 13] = [
    "[y, Y, yEs, On, NO, off, n, True, tRUE, 'yes', nULL, Null, ~, '', =, <<, inf]",
    "[0644, 08, 0o17, 0b11, -0x1F, 1_000, _1, +1, -0, 0x, 0x-1, --1, 1:30, 9223372036854775807]",
    "[1e3, 1.0, 1., .5, +.5, 1.5_0, -.5e1, 1e999, 0x1p2, 1.10, 1.2.3, 2001-01-01, 2001-01-01 10:00:00]",
    "{true: 1, 1.50: 2, 0x10: 3, '<<': 4, 3.14159265358979: 5, 'no': 6}",
    "[&a {k: 1, l: 1}, {<<: *a, l: 2}, {l: 2, <<: *a}, {<<: [{k: 3}, *a]}, *a]",
    "[!!str 1, !!int '1', !!float 1, !!bool 'yes', ! 1, !!timestamp 2001-01-01, !!binary aGk=, !!seq [a]]",
    "\n  a: |+\n    x\n\n  b: >-\n    x\n    y\n\n    z\n  c: x\n    y\n  d: |2\n      x\n  ? e\n  : f",
    "\n  a: \"x\ny\"#glued\n  b:\t1\n  c: [a,\nb]#glued\n  d: {a:1, \"b\":2, c: http://x/y}",
    "[\"\\x41\\u00e9\\U0001F600\\t\\e\", 'it''s', \"a\\\n  b\", é, a#b]",
    "\n  a: |\n    x\n    \tafter a tab\n    ---\n  b:\n  - - 1\n    - 2\n  -\n    c: d",
    "{a: 1,}\n...",
    "{gone: ~, kept: 1}",
    "|\n  no final newline",
];

fn files() -> Vec<(&'static str, Vec<u8>)> {
    let thing = |(number, spec)| {
        format!("apiVersion: test.example/v1\nkind: Thing\nmetadata: {{name: t{number}}}\nspec: {spec}")
    };
    let things = (0..).zip(SPECS).map(thing).collect::<Vec<_>>().join("\n--- # next\n");
    let map = |name: &str| {
        format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, namespace: ''}}\nimmutable: yes\ndata:\n  k: |\n    é\n  none:\n"
        )
    };
    let json = |name: &str| {
        format!(
            "{{\n\t\"apiVersion\": \"test.example/v1\", \"kind\": \"Thing\", \"metadata\": {{\"name\": \"{name}\"}}, \"spec\": [2.0, 1e3, \"\\/\\ud83d\\ude00\"]}}"
        )
    };
    let utf16 = |text: String, order: fn(u16) -> [u8; 2]| {
        format!("\u{feff}{text}").encode_utf16().flat_map(order).collect()
    };
    let list = "apiVersion: v1\nkind: ConfigMapList\nitems:\n- metadata: {name: a}\n---\napiVersion: v1\nkind: List\nitems: []\n";
    vec![
        ("scalars", things.into()),
        ("bom", format!("\u{feff}{}---#\n\u{feff}{}---\n# nothing\n---\n", map("a"), map("b")).into()),
        ("utf16le", utf16(map("a").replace('\n', "\r\n"), u16::to_le_bytes)),
        ("utf16be", utf16(json("a"), u16::to_be_bytes)),
        ("cr", map("a").replace('\n', "\r").into()),
        ("latin1", [map("a").as_bytes(), b"# caf\xe9\n"].concat()),
        ("stream", format!("\u{feff} {}{}\n{}", json("a"), json("b"), json("c")).into()),
        ("lists", list.into()),
    ]
}

/// The objects that a command printed, without what differs between two requests.
fn objects(printed: &str) -> Result<Vec<Value>> {
    let mut objects = Vec::new();
    for value in serde_json::Deserializer::from_str(printed).into_iter::<Value>() {
        let value = value?;
        objects.extend(value["items"].as_array().cloned().unwrap_or_else(|| vec![value]));
    }
    for object in &mut objects {
        object["metadata"] = object["metadata"]["name"].take();
    }
    Ok(objects)
}

fn compare(node: &Desktop, name: &str, bytes: &[u8]) -> Result<()> {
    let read = |program: &str| {
        let line = format!("base64 -d | {program} apply --dry-run=server -o json -f -");
        objects(&node.exec_with(&line, &STANDARD.encode(bytes))?.ok()?)
    };
    let (theirs, ours) =
        (read("kubectl")?, read(&format!("gaggle --data-dir '{}'", node.data_dir().display()))?);
    ensure!(
        !theirs.is_empty() && theirs.len() == ours.len(),
        "{name}: kubectl read {theirs:?}, gaggle {ours:?}"
    );
    all(theirs.iter().zip(&ours).map(|(theirs, ours)| {
        ensure!(theirs == ours, "{name}:\nkubectl {theirs}\ngaggle  {ours}");
        Ok(())
    }))
}

const OTHER_READERS: &str = r#"
wide() { iconv -t UTF-16; }
gaggle kubeconfig | wide > config; ok gaggle --kubeconfig config get nodes
printf 'text: "é"\r\nmode: 010\r\n' | wide > parameters
wide > workflow <<END
apiVersion: argoproj.io/v1alpha1
kind: Workflow
metadata: {name: w}
spec: {entrypoint: a, suspend: yes, templates: [{name: a, suspend: {}}]}
END
ok gaggle workflow submit workflow -f parameters --dry-run -o json; says '"é"' '"8"' '"suspend": true'
unusable() { echo "$1" > parameters; exits 1 gaggle workflow submit workflow -f parameters --dry-run; says "$2"; }
printf 'n: 5\ndebug: off\n' > parameters; ok gaggle workflow submit workflow -f parameters --dry-run -o json
says '"name": "n"' 'debug: off is read as false'
unusable 'text:' 'text has no value'; unusable '' 'is empty'
printf 'apiVersion: v1\nkind: ConfigMap\nmetadata: {name: wide}\n' | wide > map
ok gaggle apply -f map; ok gaggle delete -f map
gaggle kubeconfig > admin
printf 'apiVersion: v1\nkind: ConfigMap\nmetadata: {name: body}\nimmutable: on\ndata: {k: !!binary aGk=, y: off}\n' | wide |
    ok curl -sSk --noproxy '*' -H "Authorization: Bearer $(kubectl --kubeconfig admin config view --raw -o 'jsonpath={..token}')" \
    -H 'Content-Type: application/yaml' --data-binary @- https://127.0.0.1:6443/api/v1/namespaces/default/configmaps
says '"immutable": true' '"k": "hi"' '"y": "off"'
refused() { printf 'apiVersion: v1\nkind: Secret\nmetadata: {name: a}\n%s' "$1" > bad; exits 1 gaggle apply -f bad; }
refused 'data: {word: not_encoded!}'; says 'data.word must be base64'
refused 'stringData: {country: 47}'; says 'stringData.country in quotes'
refused "data: $(printf '%2000s' | tr ' ' '[')"; says 'deeper than 128'
"#;

/// Unlike kubectl, gaggle reads these words by the type of their field.
const WORDS: &str = r#"
cat > words <<END
apiVersion: v1
kind: ConfigMap
metadata: {name: point}
data: {x: "1", y: "2", n: "500"}
---
apiVersion: v1
kind: Pod
metadata: {name: env, labels: {gpu: yes}}
spec:
  hostNetwork: on
  containers: [{name: c, image: busybox, env: [{name: DEBUG, value: off}]}]
END
ok gaggle apply --dry-run=server -o json -f words
says '"y": "2"' '"n": "500"' '"gpu": "yes"' '"value": "off"' '"hostNetwork": true'
ok gaggle apply -f - <<END
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: lamps.test.example}
spec:
  group: test.example
  scope: Namespaced
  names: {plural: lamps, kind: Lamp}
  versions:
    - name: v1
      served: yes
      storage: yes
      schema:
        openAPIV3Schema:
          type: object
          properties:
            mode: {type: string, enum: [on, off]}
            lit: {type: boolean}
            open: {x-kubernetes-preserve-unknown-fields: true}
END
soon gaggle get lamps
echo '{apiVersion: test.example/v1, kind: Lamp, metadata: {name: a, labels: {y: n}}, mode: off, lit: on, open: yes}' > lamp
ok gaggle apply --dry-run=server -o json -f lamp
says '"mode": "off"' '"lit": true' '"y": "n"' '"open": true' 'open: yes is read as true'
ok curl -sSk --noproxy '*' -H "Authorization: Bearer $(kubectl config view --raw -o 'jsonpath={..token}')" \
    -X PATCH -H 'Content-Type: application/apply-patch+yaml' --data-binary @lamp \
    'https://127.0.0.1:6443/apis/test.example/v1/namespaces/default/lamps/a?fieldManager=test'
says '"mode": "off"' '"lit": true' '"y": "n"'
"#;

pub(super) fn side_by_side(node: &Desktop) -> Result<()> {
    script(node, "", DEFINITION)?;
    node.make_kubeconfig()?;
    let compared = files().into_iter().map(|(name, bytes)| compare(node, name, &bytes).context(name));
    all(compared.chain([scripts(node, &[("readers", OTHER_READERS), ("words", WORDS)])]))
}
