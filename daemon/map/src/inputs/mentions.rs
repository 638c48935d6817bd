//! What a command or a file mentions that could be a local file. Pure.

use gaggle_worker::paths::WORK;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::path::Path;

/// These end a word, as spaces do.
const SEPARATORS: [char; 16] =
    ['"', '\'', '=', ':', ',', ';', '<', '>', '|', '&', '(', ')', '[', ']', '`', '\\'];
/// The names in these are for readers.
const DOCUMENTS: [&str; 5] = ["html", "md", "rst", "svg", "tex"];

#[derive(Clone, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mention {
    /// The path of a file.
    File(String),
    /// The path of a file or directory.
    Path(String),
    /// A shell's pattern.
    Pattern(String),
    /// A dotted name that Python imports.
    Module(String),
}

/// In the words of a command, or in the line of `--reduce`.
pub(super) fn in_command(words: &[String]) -> BTreeSet<Mention> {
    let mut mentions = BTreeSet::new();
    for word in words {
        mentions.extend(in_quotes(word));
        mentions.extend(in_code(word));
        // For `python -c`.
        mentions.extend(imports(word));
    }
    let pieces = Vec::from_iter(words.iter().flat_map(|word| word.split_whitespace()));
    mentions
        .extend(pieces.windows(2).filter(|pair| pair[0] == "-m").map(|pair| Mention::Module(pair[1].into())));
    mentions
}

pub(super) fn in_file(path: &Path, text: &str) -> BTreeSet<Mention> {
    let cells;
    let (text, is_python) = match path.extension().and_then(|suffix| suffix.to_str()) {
        Some(suffix) if DOCUMENTS.contains(&suffix) => return BTreeSet::new(),
        Some("ipynb") => {
            cells = code_cells(text).unwrap_or_default();
            (&*cells, true)
        }
        suffix => {
            (text, suffix == Some("py") || text.starts_with("#!") && first_line(text).contains("python"))
        }
    };
    let is_comment =
        |line: &&str| line.starts_with("//") || line.starts_with('#') && !line.starts_with("#include");
    let mut mentions = BTreeSet::new();
    for line in text.lines().map(str::trim_start).filter(|line| !is_comment(line)) {
        if is_python && !line.starts_with(['!', '%']) {
            mentions.extend(strings(line).flat_map(|text| in_quotes(text).into_iter().chain(in_words(text))));
            mentions.extend(imports(line));
        } else {
            mentions.extend(in_code(line));
            // A shell script, or a notebook's line for the shell, may run `python -m`.
            mentions.extend(line.split(" -m ").skip(1).map(|rest| Mention::Module(first_name(rest).into())));
        }
    }
    mentions
}

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}

fn code_cells(notebook: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct Notebook {
        cells: Vec<Cell>,
    }
    #[derive(Deserialize)]
    struct Cell {
        cell_type: String,
        source: Source,
    }
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Source {
        Text(String),
        Lines(Vec<String>),
    }
    let cells = serde_json::from_str::<Notebook>(notebook).ok()?.cells.into_iter();
    let code = cells.filter(|cell| cell.cell_type == "code").map(|cell| match cell.source {
        Source::Text(text) => text + "\n",
        Source::Lines(lines) => lines.concat() + "\n",
    });
    Some(code.collect())
}

fn in_code(line: &str) -> impl Iterator<Item = Mention> {
    strings(line).filter_map(in_quotes).chain(in_words(line))
}

fn strings(line: &str) -> impl Iterator<Item = &str> {
    ['"', '\''].into_iter().flat_map(|quote| line.split(quote).skip(1).step_by(2))
}

/// Unlike a string, a word names a directory only with a slash, since it is more often a variable. A number names nothing.
fn in_words(text: &str) -> impl Iterator<Item = Mention> {
    let words = text.split(|c: char| c.is_whitespace() || SEPARATORS.contains(&c));
    words.filter(|word| word.parse::<f64>().is_err()).filter_map(|word| match in_quotes(word)? {
        Mention::Path(path) if !word.contains('/') => Some(Mention::File(path)),
        other => Some(other),
    })
}

/// A part that the program fills in, such as `{year}`, `$year` or `%s`, stands for any text. At the start, where it is most often a
/// directory, it leaves only the path that follows.
fn in_quotes(text: &str) -> Option<Mention> {
    let mut pattern = String::new();
    let mut rest = text;
    while let Some((before, variable)) = rest.find(['{', '$', '%']).map(|at| rest.split_at(at)) {
        let inner = &variable[1..];
        rest = match variable.as_bytes() {
            [b'{', ..] | [b'$', b'{', ..] => inner.split_once('}').map_or("", |(_, after)| after),
            [b'$', ..] => inner.trim_start_matches(|c: char| c.is_alphanumeric() || c == '_'),
            _ => inner.trim_start_matches(char::is_numeric).strip_prefix(['d', 's']).unwrap_or(inner),
        };
        pattern += before;
        if pattern.is_empty() {
            rest = rest.strip_prefix('/')?;
        } else if !pattern.ends_with('*') {
            pattern.push('*');
        }
    }
    pattern += rest;
    // The program may put a directory before a slash.
    let path = pattern.strip_prefix(WORK).unwrap_or(&pattern).trim_start_matches('/');
    // In a regular expression or a product, a wildcard is no pattern.
    let is_pattern = path.contains(['*', '?']);
    let is_specific = path.contains(['/', '.']) && path.contains(char::is_alphabetic);
    match is_pattern {
        true => is_specific.then(|| Mention::Pattern(path.into())),
        false => path.contains(char::is_alphanumeric).then(|| Mention::Path(path.into())),
    }
}

/// For `from a import b` it is `a.b`. The dots of a relative import are dropped.
fn imports(text: &str) -> Vec<Mention> {
    let code = text.lines().filter(|line| line.contains("import")).filter_map(|line| line.split('#').next());
    let names = code.flat_map(|line| line.split([';', ':'])).flat_map(|statement| {
        let listed = |list| str::split(list, ',').map(first_name);
        match statement.trim().split_once(char::is_whitespace) {
            Some(("import", list)) => Vec::from_iter(listed(list).map(String::from)),
            Some(("from", rest)) => rest.split_once(" import").map_or_else(Vec::new, |(module, list)| {
                listed(list).map(|name| format!("{}.{name}", module.trim())).collect()
            }),
            _ => Vec::new(),
        }
    });
    names.map(|name| Mention::Module(name.trim_matches('.').into())).collect()
}

fn first_name(text: &str) -> &str {
    let text = text.trim_start_matches([' ', '\t', '(']);
    text.split(|c: char| !c.is_alphanumeric() && !"._".contains(c)).next().unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_program_fills_in_becomes_a_wildcard() {
        let pattern = |text: &str| Some(Mention::Pattern(text.into()));
        for (text, expected) in [
            ("corr/{year}_{era}.json", pattern("corr/*_*.json")),
            ("corr/${a}$b.json", pattern("corr/*.json")),
            ("sf_%02d.txt", pattern("sf_*.txt")),
            ("$here/lib.sh", Some(Mention::Path("lib.sh".into()))),
            ("/gaggle/work/a", Some(Mention::Path("a".into()))),
            ("/cuts.ini", Some(Mention::Path("cuts.ini".into()))),
            ("{output}.txt", None),
            ("{name}", None),
            ("a*b", None),
            (".*", None),
            (".", None),
        ] {
            assert_eq!(in_quotes(text), expected, "{text}");
        }
    }

    #[test]
    fn fuzz_mentions() {
        gaggle_fuzz::run(["from .a import (b, c)\nopen(f'x/{y}%2s$é.z') -m d"], |bytes| {
            let text = String::from_utf8_lossy(bytes);
            for mention in ["a.py", "a.sh", "a.ipynb"].iter().flat_map(|name| in_file(name.as_ref(), &text)) {
                assert!(!matches!(&mention, Mention::Module(name) if name.contains('/')), "{mention:?}");
            }
        });
    }
}
