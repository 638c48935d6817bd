//! What a run refuses, or says about its command line, before it starts.

use super::{plan_of, said, spec_of};
use crate::manifest::script::values;
use crate::session::start::Gathered;
use futures::executor::block_on;

#[test]
fn near_misses_are_named_and_sound_lines_are_not() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["TNFα", "TNFβ", "reduced.txt", "t"] {
        std::fs::write(dir.path().join(name), "Input;xs;n\nf;6077,22;1,000.5\n").unwrap();
    }
    for (name, table) in [
        ("lists", "a;b;c\n1,2;;1\n1,2,3;x;\n"),
        ("sheet", "sample,r1,r2\nliver,@/t,@/TNFα\nskin,@/t,\n"),
        ("blank", "sample,r1,r2\nskin,,\n"),
    ] {
        std::fs::write(dir.path().join(name), table.replace('@', dir.path().to_str().unwrap())).unwrap();
    }
    for (options, line, expected) in [
        (
            "--param seed=1-100",
            "x {seed}",
            "error: --param seed=1-100 is ambiguous; for a range, write seed=1..100",
        ),
        ("--param month=2024-01", "x {month}", ""),
        ("--param seed=1", "x {seed} {mass}", "error: {mass} is no parameter"),
        ("--param seed=1", "x {seed} | awk '{print}'", ""),
        ("--params @/t", "x {input}", "column \"Input\" has the input files, rename it"),
        ("--params @/t", "x {xs}", "line 2: 6077,22 in \"xs\" is ambiguous"),
        ("--params @/t", "x {n}", "1,000.5 in \"n\" is ambiguous"),
        ("--params @/lists", "x {c}", "line 3: the number in \"c\" is missing"),
        ("--params @/sheet --input-column r1 --input-column r2", "x {r1} {r2}", "{r2} is empty"),
        (
            "--params @/blank --input-column r1 --input-column r2",
            "x {r1} {r2}",
            "line 2: the cell of \"r1\" is empty",
        ),
        ("@/t", "awk '{print}' {input} > {ouput}", "error: {ouput} is neither"),
        ("@/t", "awk '/a|b/ {print}' {input} || true", ""),
        ("@/t", "grep \"it's\" {input} | wc", ""),
        ("@/TNFα @/TNFβ", "wc {input}", ""),
        ("@/TNFα @/TNFβ --reduce {inputs}", "wc {input}", "error: --reduce would see both"),
        ("@/reduced.txt @/t", "wc {input}", "count twice"),
        ("--param n=1..35000 --reduce {inputs}", "x {n}", "35000 results may be too many"),
        ("--param n=1..35000 --reduce {inputs-file}", "x {n}", ""),
        ("@/t --reduce {inputs:.a}{inputs:.b}", "x {input}", "one choice of results"),
        ("@/reduced.txt", "wc {input}", ""),
    ] {
        let options = options.replace('@', dir.path().to_str().unwrap());
        let spec = spec_of(options.split(' ').chain(["-o", "out", "--", "sh", "-c", line]));
        let text = said(|events| {
            if let Err(error) = block_on(Gathered::read(&spec, Err("no daemon"), events)) {
                events.note(format!("error: {error:#}"));
            }
        });
        assert!(
            text.contains(expected) && text.is_empty() == expected.is_empty(),
            "{options} {line}: {text}"
        );
    }
}

#[test]
fn an_empty_cell_of_text_or_of_a_second_file_is_passed_on_empty() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| format!("{}/{name}", dir.path().display());
    ["a1", "a2", "b1", "c1", "c2"].iter().for_each(|name| std::fs::write(at(name), name).unwrap());
    let sheet = "sample,r1,r2,lanes\na,@a1,@a2,\"1,2\"\nb,@b1,,\"1,2,3\"\nc,@c1,@c2,\n";
    let table = at("sheet.csv");
    std::fs::write(&table, sheet.replace('@', &at(""))).unwrap();
    let line = "--input-column r1 --input-column r2 -o out -- x {r1} {r2} {lanes}";
    let plan = plan_of(&spec_of(["--params", &table].into_iter().chain(line.split(' ')))).unwrap();
    let names = |task| {
        Vec::from_iter(values(&plan, task).iter().filter_map(|value| value.rsplit('/').next())).join("|")
    };
    assert_eq!(Vec::from_iter(plan.tasks.iter().map(names)), ["a1|a2|1,2", "b1||1,2,3", "c1|c2|"]);
}
