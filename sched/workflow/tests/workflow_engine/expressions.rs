//! Expressions, `when` and tags.

use gaggle_workflow::expr::{Env, check, print, signatures};
use rand::prelude::*;
use serde_json::{Value, json};
use std::cell::Cell;

pub(crate) fn with_env<T>(test: impl FnOnce(&Env) -> T) -> T {
    let variables = json!({
        "notes": "n", "text": "{{notes}}", "key": "a-b", "item": {"k": [1, 2]},
        "inputs.parameters.a-b": "7", "inputs.parameters.word": "héllo",
        "inputs.parameters.*": {"a-b": "7", "word": "héllo"},
        "inputs.parameters": r#"[{"name":"a-b","value":"7"}]"#,
        "workflow.labels.a.b/c": "label", "workflow.creationTimestamp": "2020-01-02T03:04:05Z",
    });
    with_variables(&variables, test)
}

fn with_variables<T>(variables: &Value, test: impl FnOnce(&Env) -> T) -> T {
    test(&Env::new(86_400_000, &Cell::new(0), |name| variables.get(name).cloned()))
}

/// The lines `expression => result` of a table. Lines that start with `# ` are comments.
pub(crate) fn rows(table: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = table.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("# "));
    lines.map(|line| line.split_once(" => ").unwrap())
}

/// Checks what each expression prints as a tag. A result in quotes is a JSON string.
fn assert_prints(table: &str, render: impl Fn(&str) -> Result<String, String>) {
    let differs = |(source, expected): (&str, &str)| {
        let expected = serde_json::from_str(expected).unwrap_or(expected.to_owned());
        // The spaces keep the braces of nested maps from closing the tag.
        let spaced = source.replace("}}", "} }").replace("}}", "} }");
        let got = render(&format!("{{{{= {spaced}\n}}}}"));
        (got.as_deref().unwrap_or("error") != expected)
            .then(|| format!("{source}\n  {got:?}\n  {expected:?}\n"))
    };
    let differences: String = rows(table).filter_map(differs).collect();
    assert!(differences.is_empty(), "{differences}");
}

pub(crate) const ARGO: &str = include_str!("expressions.txt");

#[test]
fn expressions_print_what_argo_prints() {
    assert_prints(ARGO, |tag| with_env(|env| env.render(tag)));
}

#[test]
fn every_function_is_tested_and_documented() {
    let manual = include_str!("../../../../docs/expressions.md");
    let documented: Vec<_> = manual.split([' ', '`']).collect();
    let mut names = std::collections::BTreeSet::new();
    for (name, _) in signatures().map(|signature| parse_signature(&signature)) {
        assert!(names.insert(name.clone()), "{name} is in the table twice");
        if !name.starts_with("sprig.must") {
            assert!(ARGO.contains(&format!("{name}(")), "{name} has no case");
            assert!(documented.contains(&name.rsplit('.').next().unwrap()), "{name} is not in the manual");
        }
    }
}

#[test]
fn differences_from_argo_are_those_of_the_manual() {
    let cases = r#"
        [1][5] ?? notes.x ?? 'none' => none
        '12' matches '^\d+$' => true
        join([1, 2.5], ',') => 1,2.5
        fromJSON('[9007199254740993, 18446744073709551615]') => [9007199254740993,18446744073709551615]
        fromJSON('7') % 4 => 3
        9223372036854775807 + 1 => error
        [sprig.int('08'), sprig.int('010')] => [8,10]
        sprig.trunc(2, 'héllo') => h
        keys(groupBy([2, 1], #)) => ["1","2"]
        sprig.date('2006', workflow.creationTimestamp) => 2020
        workflow.creationTimestamp.Unix() => 1577934245
        date('2020-01-02').Month() == 1 => true
        [string(duration('30')), sprig.duration(95)] => ["30s","1m35s"]
        let m = {a: 1}; sprig.set(m, 'a', 2).a + m.a => 3
        string(missing) => error
        sprig.b64dec('!') => error
        sprig.toDate('2006', 'x') => error
        sprig.dateModify('-' + '1d', now()) => error
        sprig.regexMatch('(', 'a') => error"#;
    assert_prints(cases, |tag| with_env(|env| env.render(tag)));
}

#[test]
fn groups_of_variables_are_maps_unless_text_is_needed() {
    let cases = r#"
        [len(inputs.parameters), 'word' in inputs.parameters, keys(inputs.parameters)] => [2,true,["a-b","word"]]
        fromJSON(inputs.parameters)[0].name + jsonpath(inputs.parameters, '$[0].value') => a-b7
        'all: ' + inputs.parameters => all: [{"name":"a-b","value":"7"}]
        workflow.labels['a.b/c'] => label"#;
    assert_prints(cases, |tag| with_env(|env| env.render(tag)));
}

#[test]
fn items_are_strings_and_otherwise_what_they_spell() {
    let scalar = r#"
        [item, 'part-' + item, item + item, item == '2', item < '10', len(item), type(item)] => ["2","part-2","22",true,false,1,"string"]
        [item + 1, item * item, -item, item > 10, item == 2, item in [2], abs(item), max(item, 10)] => [3,4,-2,false,true,true,2,10]
        [[5, 6, 7][item], {'2': 'b'}[item], 1..item, repeat(item, item), sum([item, item])] => [7,"b",[1,2],"22",4]"#;
    let list = r#"
        [len(item), item[0], item[1:], 3 in item, map(item, # * 2), max(item), fromJSON(item), item] => [2,1,[3],true,[2,6],3,[1,3],"[1, 3]"]"#;
    let map = r#"
        [item.mc == 'true', item.mc == true, !item.mc, item.mc ? 1 : 2, item.mc && true] => [true,true,false,1,true]
        [item.a.b + 1, item.x, int(item.x), item.x == 1.5, item.none ?? 'unset'] => [2,"1.50",1,true,"unset"]
        [len(item), 'mc' in item, jsonpath(item, '$.a.b')] => [3,true,1]
        toJson(item) => {"a":"{\"b\":1}","mc":"true","x":"1.50"}"#;
    let text = r#"{"a":{"b":1},"mc":true,"x":1.50}"#;
    for (cases, variables) in [
        (scalar, json!({"item": "2"})),
        (list, json!({"item": "[1, 3]"})),
        (map, json!({"item": text, "item.a": r#"{"b":1}"#, "item.mc": "true", "item.x": "1.50"})),
        (r#"item => {"a": 1}"#, json!({"item": r#"{"a": 1}"#})),
        ("item + 1 => error", json!({"item": "one"})),
    ] {
        assert_prints(cases, |tag| with_variables(&variables, |env| env.render(tag)));
    }
}

#[test]
fn check_refuses_wrong_calls() {
    let cases = r#"
        split(notes) => wrong number of arguments (1): call it as split(text: string, separator: string, [most: integer])
        notes | upper('x') => wrong number of arguments (2)
        now().Format() => call it as (time: time).Format(layout: string)
        sprig.trunc(notes, 5) => 5 is not a valid text: call it as sprig.trunc(length: integer, text: string)
        false && repeat('a', -1) == '' => -1 is not a valid count
        keys([notes]) => a list is not a valid map
        sort(notes, 'down') => 'asc' or 'desc'
        now() + duration('1d') => duration such as '1h30m'
        timezone('Mars/Olympus') => time zone such as
        map(notes, #acc) => #acc is not defined here
        sprig.genCA('a', 1) => the function sprig.genCA is not supported: compute
        sprig.trimm(notes) => the function sprig.trimm is unknown
        now().ISOWeek() => the function .ISOWeek is unknown
        b'a' => a bytes literal is not supported"#;
    for (source, expected) in rows(cases) {
        let error = check(source).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_wrong_call_fails_only_when_it_is_evaluated() {
    for call in ["upper()", "upper('a', 'b')", "now(1)", "now()?.Unix(1)", "upper(5)"] {
        let error = with_env(|env| env.evaluate(&format!("false ? 1 : {call}"))).unwrap_err();
        assert!(error.contains("call it as"), "{error}");
        assert_eq!(with_env(|env| env.evaluate(&format!("true ? 1 : {call}"))), Ok(json!(1)));
    }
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
        sprig.upper('héllo'[1:4]) => ÉL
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
        "1.2.3 != 1.2.4",
        r"'a\b' =~ 'a\\\\b'",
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
    let nested = ["[", "!", "a[", "1 ** ", "true ? 1 : ", "if ", "let a = "].map(|open| open.repeat(2000));
    let large = [
        "1..9999999999",
        "repeat('ab', 9999999999)",
        "map(1..9999, map(1..9999, #))",
        "jsonpath('[]', '$..*..*')",
        "reduce(1..99, #acc + #acc, 'a')",
        "reduce(1..99, [#acc, #acc], 1)",
        "reduce(1..999, [#acc], 1)",
        "sprig.until(9999999999)",
        "sprig.seq(-9223372036854775807, 9223372036854775807)",
        "sprig.indent(99999, repeat('\\n', 99999))",
        "sprig.randAlpha(9999999999)",
        "sprig.wrapWith(1, repeat('-', 99999), repeat('a', 99999))",
        "sprig.regexReplaceAll('.+', repeat('a', 99999), repeat('$0', 99999))",
        "sprig.regexFindAll('.*[^A]|A', repeat('A', 99999), -1)",
        "repeat('a', 99999) matches '(a{99}){50}b'",
        r"'' matches '(?i)' + repeat(`\pL`, 999)",
        "sprig.without(1..99999, 1..9999)",
        "join(1..99999, repeat('-', 99999))",
    ];
    let piped = (0..30).fold("1".to_owned(), |inner, level| format!("({inner}{})", " | abs()".repeat(level)));
    for source in nested.iter().chain([&piped]).map(String::as_str).chain(large) {
        let error = with_env(|env| env.evaluate(source)).unwrap_err();
        assert!(error.contains("limit"), "{error}");
    }
}

#[test]
fn random_text_is_evaluated_or_refused() {
    let words: Vec<_> = "( ) [ ] { } {{ }} {{= , . .. : ? ?? | # - ** % / not in 0 1e999 9223372036854775807 'é' ' \\ item nil len( map( repeat( sort( now() sprig let x = ; if else #acc ?. ` /* // 0x \\u{ $env reduce(".split(' ').collect();
    let (mut random, mut valid) = (StdRng::seed_from_u64(1), 0);
    for _ in 0..30_000 {
        let source: String =
            (0..random.random_range(1..8)).map(|_| *words.choose(&mut random).unwrap()).collect();
        valid += with_env(|env| {
            // Most of these texts have no tag, so rendering them shows only that nothing panics.
            _ = env.render(&source);
            u32::from(env.evaluate(&source).is_ok() | env.when(&source).is_ok())
        });
    }
    assert!(valid > 500, "only {valid} cases got past the parser");
}

/// A function's name and the types of its parameters, with a method's receiver first.
fn parse_signature(signature: &str) -> (String, Vec<String>) {
    let call = signature.strip_prefix('(').map_or(signature, |method| method.split_once(')').unwrap().1);
    let types =
        signature.split(": ").skip(1).map(|rest| rest.split([',', ')', ']', '.']).next().unwrap().into());
    (call.split_once('(').unwrap().0.into(), types.collect())
}

/// Arguments at the edges of their types, separated by semicolons, for types that start with the given words.
const ARGUMENTS: [(&str, &str); 9] = [
    (
        "integer non-negative number",
        "0; 1; 2; -1; 5; 7; 64; 4294967296; 9223372036854775807; -9223372036854775807 - 1",
    ),
    ("number", "0.5; -0.0; 1e308; 1e-308; 7.9e27; 0 / 0; 1 / 0; fromJSON('18446744073709551615')"),
    (
        "string",
        r#"''; ' '; 'é'; 'aé b\n😀 Ünd_2x'; 'YQ=='; 'ME======'; '1'; '[1, {"a": null}]'; '$'; '$[1].é'; '$["é'; '$..[';
        '../é/..'; 'a://é@[:%ff'; `(é|\b)*[\Q`; `\p{é`; '{é}'; '$0é'; '2006'; '2020'; '9999-12-31'; '_2 __2 MST Z07:00:00 .000'; '>=1.x - é'; '^1'"#,
    ),
    (
        "list",
        "[]; [1, 0.5, 0 / 0]; ['é', '']; [['a', 1]]; [true]; [nil, {}, [[]]]; 1..30; [now(), now()]; item.k",
    ),
    ("map", "{}; {a: {a: nil}, 'é': ''}; {host: 'é', path: 'é'}; item"),
    (
        "time",
        "now(); date('0000-01-01'); date('9999-12-30').In('Pacific/Apia'); date('0001-01-01').AddDate(-9999, 0, 0); 'UTC'",
    ),
    (
        "duration",
        "'0s'; '1ns'; duration('2562047h'); duration('-9223372036854775807ns') - duration('1ns'); '.é'",
    ),
    ("version", "'1.2.3-a+b'; 'v18446744073709551615'; '1.é'"),
    ("predicate boolean 'asc'", "true; false; 'desc'; nil"),
];

#[test]
fn every_function_survives_random_arguments() {
    let mut random = StdRng::seed_from_u64(1);
    for (name, types) in signatures().map(|signature| parse_signature(&signature)) {
        let mut successes = 0;
        for attempt in 0.. {
            if attempt >= 100 && (successes > 0 || name == "sprig.fail") {
                break;
            }
            assert!(attempt < 20_000, "no call of {name} got past its checks");
            let mut arguments = Vec::new();
            for kind in types.iter().chain(types.last()).take(types.len() + 1 - random.random_range(0..2)) {
                let is_typed = !kind.starts_with("any") && random.random_ratio(9, 10);
                let fits = |kinds: &str| !is_typed || kinds.split(' ').any(|start| kind.starts_with(start));
                let pools = ARGUMENTS.iter().filter(|(kinds, _)| fits(kinds));
                arguments.push(pools.flat_map(|(_, pool)| pool.split(';')).choose(&mut random).unwrap());
            }
            let receiver =
                if name.starts_with('.') { format!("({})", arguments.remove(0)) } else { String::new() };
            let source = format!("let result = {receiver}{name}({}); string([result])", arguments.join(", "));
            let outcome = std::panic::catch_unwind(|| with_env(|env| env.evaluate(&source)));
            successes += u32::from(outcome.unwrap_or_else(|_| panic!("{source} panicked")).is_ok());
        }
    }
}
