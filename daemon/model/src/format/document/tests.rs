use super::*;
use serde_json::json;

fn values(bytes: &[u8]) -> Result<Vec<Value>, String> {
    let documents = read_all(&decode(bytes)?).map_err(|error| error.to_string())?;
    documents.into_iter().map(Document::unambiguous).collect()
}

#[test]
fn what_would_take_minutes_is_refused() {
    let chain: String = (1..200).map(|level| format!("a{level}: &a{level} [*a{}]\n", level - 1)).collect();
    for (text, why) in [
        ("[".repeat(1 << 20), "deeper than 128 levels"),
        (format!("a: {}", "[\"]\",".repeat(1 << 18)), "deeper than 128 levels"),
        ("- ".repeat(1 << 20), "deeper than 128 levels"),
        ("{\"a\":".repeat(100_000), "deeper than 128 levels"),
        (format!("a0: &a0 x\n{chain}"), "deeper than 128 levels"),
        (format!("%TAG ! {}\n--- [!x]", "x".repeat(1 << 18)), "directive"),
        (format!("a: &a {}\nb: [{}]", "x".repeat(1 << 16), "*a,".repeat(1 << 16)), "aliases"),
        ("- 'a'#\n".repeat(1 << 16), "comment"),
        ("a: &a [*a]".into(), "contains itself"),
    ] {
        for told in [values(text.as_bytes()).unwrap_err(), read_one(text.as_bytes()).unwrap_err()] {
            assert!(told.contains(why), "{text:.40}: {told}");
        }
    }
}

#[test]
fn long_scalars_are_read_once() {
    let gap = format!("x{}{}y", " ".repeat(1 << 20), "y ".repeat(1 << 18));
    assert_eq!(read_one(format!("a: {gap}").as_bytes()).unwrap().value["a"], gap);
    let aliases = format!("a: &a 0x{}1\nb: [{}]\n", "0".repeat(60_000), "*a,".repeat(60_000));
    assert_eq!(read_one(aliases.as_bytes()).unwrap().value["b"][59_999], 1);
}

#[test]
fn letters_are_no_reason() {
    let nested = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
    for text in [
        nested(128),
        format!("a: |\n  {}", "[31m ".repeat(5000)),
        format!("a: '{}'", "[".repeat(5000)),
        "a: x %TAG y".to_owned(),
        format!("a: &a {}\nb: [{}]", "x".repeat(1000), "*a,".repeat(100)),
        format!("a: &a 1\nb: *a\nc: |\n  -----BEGIN CERTIFICATE-----\n  {}", "x".repeat(1000)),
        format!("a: {}", "1".repeat(1000)),
        format!("{}a: 1", "\n".repeat(4000)),
        String::new(),
    ] {
        assert_eq!(read_one(text.as_bytes()).map(drop), Ok(()), "{text:.80}");
    }
    assert!(read_one(nested(129).as_bytes()).is_err());
}

#[test]
fn invalid_bytes_are_refused_outside_comments() {
    assert_eq!(values(b"a: 1 # caf\xe9"), Ok(vec![json!({"a": 1})]));
    assert_eq!(values("a: \u{fffd}".as_bytes()), Ok(vec![json!({"a": "\u{fffd}"})]));
    for bytes in [&b"a: 1\nb: caf\xe9"[..], b"{\"a\":\n\"caf\xe9\"}"] {
        assert!(values(bytes).unwrap_err().contains("line 2: a character is not valid UTF-8"));
    }
    assert!(values(b"a\0:\0 \x001\0").unwrap_err().contains("UTF-16"));
}

#[test]
fn errors_name_the_document_and_the_place() {
    for (text, why) in [
        ("{\"a\": 1}\n{\"a\" 2}", "document 2 is not valid JSON: expected `:` at line 2"),
        ("a: 1\n---\nb: !include x", "document 2 is not valid YAML: line 3: the tag !include"),
        ("a: 1\n---\nb: [\n", "document 2 is not valid YAML"),
        ("a:\n  b: 1\n  b: 2", "duplicate key a.b at line 3"),
        ("{\"a\": [{\"b\": 1, \"b\": 2}]}", "duplicate key a[0].b"),
        ("a: {{ .Values.a }}", "line 1: a key must be a string"),
        ("a:\u{a0}1\nb: 2", "line 1 has a no-break space"),
        ("apiVersion: v1\napiVersion: v1", "put a line with ---"),
        ("a: !!binary /w==", "binaryData"),
    ] {
        let told = values(text.as_bytes()).unwrap_err();
        assert!(told.contains(why), "{told}");
    }
}

#[test]
fn a_body_is_one_document_and_gets_no_final_newline() {
    assert_eq!(read_one(b"---\na: |\n  x").unwrap().value, json!({"a": "x"}));
    assert_eq!(values(b"a: |\n  x"), Ok(vec![json!({"a": "x\n"})]));
    assert!(read_one(b"a: 1\n---\nb: 2").unwrap_err().contains("2 documents"));
}
