//! The code blocks of a page of the manual, and the comparison of the output that it shows with the real one.

use anyhow::{Result, ensure};

/// Each block's language and text.
pub(super) fn blocks(page: &str) -> impl Iterator<Item = (&str, &str)> {
    page.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'))
}

/// Without what differs from run to run: absolute paths, generated names and addresses. If it `is_measured`, also
/// without numbers.
fn steady(line: &str, is_measured: bool) -> String {
    let words = line.split_whitespace().map(|word| match word {
        _ if word.starts_with('/') || word.contains("://") => "PATH".to_owned(),
        _ if word.starts_with("map-") => "NAME".to_owned(),
        _ if is_measured => word.replace(|c: char| c.is_ascii_digit() || c == '.', ""),
        _ => word.to_owned(),
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Each line that is `shown` must be in the `output`. `…` stands for lines that are left out, or for the rest of one.
pub(super) fn check_shown(shown: &str, output: &str) -> Result<()> {
    for line in shown.lines() {
        let is_measured = line.contains("iB");
        let real: Vec<_> = output.lines().map(|real| steady(real, is_measured)).collect();
        let wanted = steady(line, is_measured);
        let is_there = match wanted.strip_suffix('…') {
            Some(start) => real.iter().any(|real| real.starts_with(start)),
            None => real.contains(&wanted),
        };
        ensure!(is_there, "the page shows {line:?}, but the output is:\n{output}");
    }
    Ok(())
}

#[test]
fn shown_output_may_differ_only_in_names_paths_and_measurements() {
    let output = "workflow map-x1: 2 files\nin /a/b\npeak memory: 71 MiB\nerror: one. Two";
    assert!(
        check_shown("workflow map-y2: 2 files\n…\nin /c\npeak memory: 9 MiB\nerror: one. …", output).is_ok()
    );
    for wrong in ["workflow map-x1: 3 files", "error: one.", "error: two…", "most memory: 71 MiB"] {
        assert!(check_shown(wrong, output).is_err(), "{wrong}");
    }
}
