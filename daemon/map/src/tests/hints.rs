//! What a run says about its command line before it starts.

use super::{said, spec_of};
use crate::session::start::Gathered;
use futures::executor::block_on;

#[test]
fn near_misses_are_named_and_sound_lines_are_not() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["TNFα", "TNFβ", "reduced.txt", "t"] {
        std::fs::write(dir.path().join(name), "Input;xs;n\nf;6077,22;1,000.5\n").unwrap();
    }
    for (options, line, expected) in [
        ("--param seed=1-100", "x {seed}", "write seed=1..100"),
        ("--param month=2024-01", "x {month}", ""),
        ("--params @/t", "x {input}", "column \"Input\" has the input files, rename it"),
        ("--params @/t", "x {xs}", "line 2: \"xs\" is passed on as 6077,22"),
        ("--params @/t", "x {n}", "passed on as 1,000.5"),
        ("@/t", "awk '{print}' {input} > {ouput}", "{ouput} is neither"),
        ("@/t", "awk '/a|b/ {print}' {input} || true", ""),
        ("@/t", "grep \"it's\" {input} | wc", "pipefail"),
        ("@/t", "set -o pipefail; sort {input} | wc", ""),
        ("@/TNFα @/TNFβ", "wc {input}", "as TNF__;"),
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
                events.note(error.to_string());
            }
        });
        assert!(
            text.contains(expected) && text.is_empty() == expected.is_empty(),
            "{options} {line}: {text}"
        );
    }
}
