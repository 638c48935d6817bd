//! Expressions, `when` and tags.

use gaggle_workflow::expr::{Env, print};
use rand::prelude::*;
use serde_json::json;
use std::cell::Cell;

fn with_env<T>(test: impl FnOnce(&Env) -> T) -> T {
    let variables = json!({"notes": "n", "inputs.parameters.a-b": "7", "item": {"k": [1, 2]}, "text": "{{notes}}", "key": "a-b"});
    test(&Env::new(86_400_000, &Cell::new(0), |name| variables.get(name).cloned()))
}

#[test]
fn expressions_evaluate() {
    let cases = r#"
        1 + 2 * 3 - 4 / 2 => 5
        -2 ** 2 + 2 ** 3 ** 2 => 508
        {a: 1+1, b: -1} => {"a":2,"b":-1}
        missing.x ?? 'b' == 'b' => true
        notes not contains 'x' and !!true => true
        asInt(inputs.parameters['a-b']) * 10 => 70
        inputs.parameters[key] => 7
        item.k[-1] in 1..3 ? 'in' : 'out' => in
        filter([{a: 0}, {a: 1}], .a > 0) => [{"a":1}]
        1..3 | map({# * 2}) | sum() => 12
        sprig.upper('héllo'[1:3]) => ÉL
        sprig.date('2006-01-02', now()) => 1970-01-02
        (now() - date('1970-01-01')).Hours() => 24
        jsonpath('[{"v": 5123456789}]', '$[0].v') => 5123456789
        false && 1 / 0 > 0 => false"#;
    for (source, expected) in cases.trim().lines().map(|line| line.split_once(" => ").unwrap()) {
        assert_eq!(
            with_env(|env| env.evaluate(source)).map(|value| print(&value)).as_deref(),
            Ok(expected),
            "{source}"
        );
    }
}

#[test]
fn when_takes_bare_words_as_strings() {
    for source in [
        "heads == heads",
        "True != False",
        "9 < 10",
        "heads =~ hea && a !~ b",
        "(b IN (a, 'b'))",
        "a.root == 'a.root'",
    ] {
        assert_eq!(with_env(|env| env.when(source)), Ok(true), "{source}");
    }
    assert!(with_env(|env| env.when("two words == x")).unwrap_err().contains("quote"));
}

#[test]
fn values_and_foreign_tags_stay_text() {
    let rendered =
        with_env(|env| env.render("{{ text }} {{.Go}} {{inputs.parameters.{{key}}}} {{{notes}}} {{"));
    assert_eq!(rendered.unwrap(), "{{notes}} {{.Go}} 7 {n} {{");
}

#[test]
fn costly_expressions_hit_a_limit() {
    let nested = ["[", "!", "a[", "1 ** ", "true ? 1 : "].map(|open| open.repeat(2000));
    let large = [
        "1..9999999999",
        "repeat('ab', 9999999999)",
        "map(1..9999, map(1..9999, #))",
        "jsonpath('[]', '$..*..*')",
    ];
    for source in nested.iter().map(String::as_str).chain(large) {
        let error = with_env(|env| env.evaluate(source)).unwrap_err();
        assert!(error.contains("limit"), "{error}");
    }
}

#[test]
fn random_text_is_evaluated_or_refused() {
    let words: Vec<_> = "( ) [ ] { } {{ }} {{= , . .. : ? ?? | # - ** % / not in 0 1e999 9223372036854775807 'é' ' \\ item nil len( map( repeat( sort( now() sprig".split(' ').collect();
    let (mut random, mut valid) = (StdRng::seed_from_u64(1), 0);
    for _ in 0..30_000 {
        let source: String =
            (0..random.random_range(1..8)).map(|_| *words.choose(&mut random).unwrap()).collect();
        valid += with_env(|env| {
            u32::from(
                env.evaluate(&source).is_ok() | env.when(&source).is_ok() | env.render(&source).is_err(),
            )
        });
    }
    assert!(valid > 500, "only {valid} cases got past the parser");
}
