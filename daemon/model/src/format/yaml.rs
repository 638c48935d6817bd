//! Writes JSON values as YAML.
//!
//! For whoever reads it, also by the older rules (YAML 1.1), by which a bare `yes`, `012` or `1:30` is no text: what could
//! be taken for anything else stands in quotes.

use serde_json::Value;

/// Words that are no text to some reader, in any case of letters.
const WORDS: [&str; 11] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null", ".inf", ".nan"];
/// What numbers, dates and times are made of, in all the forms that some reader knows.
const NUMERIC: &str = "0123456789abcdefABCDEFxXoOtTzZ+-.:_ ";

/// The value as a document, in the style of `kubectl get -o yaml`.
pub fn to_string(value: &Value) -> String {
    let mut out = String::new();
    write(&mut out, value, 0);
    out
}

/// Writes a value where `out` stands at `indent` in its line, and ends the line.
fn write(out: &mut String, value: &Value, indent: usize) {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            for (index, (key, value)) in fields.iter().enumerate() {
                start(out, index, indent);
                out.push_str(&text(key));
                out.push(':');
                match value {
                    Value::Object(fields) if !fields.is_empty() => begin(out, value, indent + 2),
                    // Lists begin where their key does.
                    Value::Array(items) if !items.is_empty() => begin(out, value, indent),
                    _ => {
                        out.push(' ');
                        write(out, value, indent + 2);
                    }
                }
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for (index, item) in items.iter().enumerate() {
                start(out, index, indent);
                out.push_str("- ");
                write(out, item, indent + 2);
            }
        }
        Value::String(lines) if is_block(lines) => block(out, lines, indent),
        Value::String(line) => {
            out.push_str(&text(line));
            out.push('\n');
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Object(_) | Value::Array(_) => {
            out.push_str(&value.to_string());
            out.push('\n');
        }
    }
}

/// Goes to the place of an entry; the first stands where its parent has led.
fn start(out: &mut String, index: usize, indent: usize) {
    if index > 0 {
        out.extend(std::iter::repeat_n(' ', indent));
    }
}

fn begin(out: &mut String, value: &Value, indent: usize) {
    out.push('\n');
    start(out, 1, indent);
    write(out, value, indent);
}

/// Whether a text can stand as it is, line by line.
fn is_block(text: &str) -> bool {
    let is_plain =
        |line: &str| !line.ends_with([' ', '\t']) && line.chars().all(|c| c == '\t' || is_shown(c));
    text.contains('\n')
        && !text.starts_with([' ', '\t', '\n'])
        && !text.ends_with("\n\n")
        && text.split('\n').all(is_plain)
}

fn block(out: &mut String, text: &str, indent: usize) {
    let (lines, sign) = match text.strip_suffix('\n') {
        Some(lines) => (lines, "|\n"),
        None => (text, "|-\n"),
    };
    out.push_str(sign);
    for line in lines.split('\n') {
        if !line.is_empty() {
            start(out, 1, indent.max(2));
            out.push_str(line);
        }
        out.push('\n');
    }
}

/// A text within a line, in quotes where it needs them.
fn text(text: &str) -> String {
    if is_bare(text) {
        return text.to_owned();
    }
    let mut quoted = String::from('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            '\n' => quoted.push_str("\\n"),
            '\t' => quoted.push_str("\\t"),
            c if is_shown(c) => quoted.push(c),
            c => quoted.push_str(&format!("\\U{:08X}", u32::from(c))),
        }
    }
    quoted.push('"');
    quoted
}

/// Whether a character may stand in a document and ends no line.
fn is_shown(c: char) -> bool {
    !c.is_control() && !matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// Whether every reader takes it for the text that it is.
fn is_bare(text: &str) -> bool {
    let is_sign = |c: char| c.is_ascii_alphanumeric() || "-_./:@%+=,()*&!?|<>$~; ".contains(c);
    // An option of a command begins with dashes.
    let word = text.trim_start_matches('-');
    let is_numeric = word.starts_with(|c: char| c.is_ascii_digit() || c == '.')
        && word.chars().all(|c| NUMERIC.contains(c));
    let is_word = WORDS.iter().any(|other| other.eq_ignore_ascii_case(word));
    word.starts_with(|c: char| c.is_ascii_alphanumeric() || matches!(c, '/' | '_' | '.'))
        && text.chars().all(is_sign)
        && !text.ends_with([':', ' '])
        && !text.contains(": ")
        && !is_word
        && !is_numeric
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    #[test]
    fn a_document_looks_as_people_know_it() {
        let value = json!({
            "data": {"a.sh": "#!/bin/sh\n\necho 1\n", "end": "a\nb", "image": "nginx:1.25", "on": "yes", "port": "080"},
            "items": [{"args": ["-c", "sleep 1"], "empty": {}, "ratio": 1.5}, [true, null], []],
            "time": "2026-01-02T03:04:05Z",
        });
        let expected = "\
data:
  a.sh: |
    #!/bin/sh

    echo 1
  end: |-
    a
    b
  image: nginx:1.25
  \"on\": \"yes\"
  port: \"080\"
items:
- args:
  - -c
  - sleep 1
  empty: {}
  ratio: 1.5
- - true
  - null
- []
time: \"2026-01-02T03:04:05Z\"
";
        assert_eq!(to_string(&value), expected);
    }

    #[test]
    fn what_some_reader_takes_for_something_else_stands_in_quotes() {
        for odd in [
            "Off", "~", "", "0o14", "1_000", "1:30", ".5", ".Inf", "-1", "a: b", "a #b", "- a", "<<", "=",
            "é", "a:",
        ] {
            assert!(to_string(&json!(odd)).starts_with('"'), "{odd}");
        }
        for plain in [
            "web-1",
            "--all",
            "100m",
            "1Gi",
            ".dockerconfigjson",
            "/etc/hosts",
            "busybox:1.36",
            "echo $(A) > b; c",
            "registry.k8s.io/pause@sha256:0",
        ] {
            assert_eq!(to_string(&json!(plain)), format!("{plain}\n"));
        }
    }

    fn any_value() -> impl Strategy<Value = Value> {
        let letters = "[ -~\\n\\t\u{85}\u{2028}é\u{7f}]{0,9}";
        let text = prop_oneof![Just("a\n".to_owned()), "[a-c0-9:. \\n-]{0,9}", letters, any::<String>()];
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            text.clone().prop_map(Value::from),
        ];
        leaf.prop_recursive(4, 40, 5, move |inner| {
            prop_oneof![
                proptest::collection::vec(inner.clone(), 0..5).prop_map(Value::from),
                proptest::collection::btree_map(text.clone(), inner, 0..5)
                    .prop_map(|fields| Value::Object(fields.into_iter().collect())),
            ]
        })
    }

    proptest! {
        #[test]
        fn whatever_is_written_is_read_as_it_was(value in any_value()) {
            let text = to_string(&value);
            let read = crate::format::document::read_one(text.as_bytes());
            let read = read.unwrap_or_else(|error| panic!("{error}: {text}"));
            prop_assert_eq!(read.value, value, "{}", text);
        }
    }
}
