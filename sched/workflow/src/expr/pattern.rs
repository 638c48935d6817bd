//! Regular expressions in Go's syntax, charged for the worst case of matching.

use super::error::{Error, Result};
use super::{Env, STEP_COST};
use regex::{Captures, Regex, RegexBuilder};
use regex_syntax::hir::{Class, Hir, HirKind};

const MAX_COMPILED_BYTES: usize = 256 << 10;
/// The cost of compiling a pattern, as the length of a text to search.
const COMPILING: usize = 256;
/// The cost of adding the other case to a class that spans much of Unicode.
const FOLDING: usize = 64 << 10;

/// A pattern and the text that it was paid for.
pub(super) struct Pattern<'a> {
    env: &'a Env<'a>,
    regex: Regex,
    text: &'a str,
    /// The cost for each byte of the text.
    weight: usize,
}

impl<'a> Pattern<'a> {
    pub(super) fn new(env: &'a Env<'a>, source: &str, text: &'a str) -> Result<Self> {
        let invalid = |why: String| Error::malformed(source, format!("a valid regular expression: {why}"));
        env.spend_each(COMPILING, source.len())?;
        let translated = translate(source);
        if source
            .split("(?")
            .skip(1)
            .any(|group| group.split([':', ')', '<']).take(1).any(|flags| flags.contains('i')))
        {
            let wide = ["\\p", "\\P", "\\x", "\\u", "\\U", "[^"].map(|mark| translated.matches(mark).count());
            let ranges = source.split('-').skip(1).filter(|end| end.starts_with(|c: char| !c.is_ascii()));
            env.spend_each(wide.iter().sum::<usize>() + ranges.count(), FOLDING)?;
        }
        let tree = regex_syntax::parse(&translated).map_err(|error| invalid(last_line(&error)))?;
        let weight = states(&tree).saturating_add(16);
        env.spend_each(text.len() + COMPILING, weight)?;
        let regex = RegexBuilder::new(&translated).size_limit(MAX_COMPILED_BYTES).build();
        Ok(Self { env, regex: regex.map_err(|error| invalid(last_line(&error)))?, text, weight })
    }

    pub(super) fn is_match(&self) -> bool {
        self.regex.is_match(self.text)
    }

    /// The first `most` matches.
    pub(super) fn matches(&self, most: usize) -> impl Iterator<Item = Result<Captures<'a>>> {
        self.regex.captures_iter(self.text).take(most).map(|groups| {
            // Each search may have read to the end of the text, though far faster than its worst case.
            let rest = self.text.len() - groups.get_match().start();
            self.env.spend(STEP_COST + self.weight + rest.saturating_mul(self.weight) / 256)?;
            Ok(groups)
        })
    }
}

/// The cause, without the lines that quote the translated pattern.
fn last_line(error: &impl ToString) -> String {
    error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").into()
}

/// An estimate of the states that a search tracks. The parser limits the depth of the tree.
fn states(tree: &Hir) -> usize {
    match tree.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(Class::Unicode(class)) => 1 + class.ranges().len() / 16,
        HirKind::Repetition(repetition) => {
            states(&repetition.sub).saturating_mul(repetition.max.unwrap_or(repetition.min).max(1) as usize)
        }
        other => other.subs().iter().map(states).fold(1, usize::saturating_add),
    }
}

/// Rewrites what the `regex` crate reads differently: Go's `\d`, `\w`, `\s` and `\b` are ASCII, `\Q…\E` quotes,
/// a brace that starts no count is literal, and classes have neither nesting nor set operations.
fn translate(mut source: &str) -> String {
    let mut translated = String::new();
    let mut in_class = false;
    while let Some(first) = source.chars().next() {
        let through = |end: &str| super::clip(source, 40).find(end).map(|at| at + end.len());
        let mut length = first.len_utf8();
        let mut replacement = None;
        match (first, source[length..].chars().next()) {
            ('\\', Some('Q')) => {
                let (quoted, rest) = source[2..].split_once("\\E").unwrap_or((&source[2..], ""));
                translated += &regex::escape(quoted);
                source = rest;
                continue;
            }
            ('\\', Some('p' | 'P' | 'x' | 'u')) if source[2..].starts_with('{') => {
                length = through("}").unwrap_or(2)
            }
            ('\\', Some(second)) => {
                length += second.len_utf8();
                replacement = ascii_escape(second);
            }
            ('[', Some(':')) if in_class && through(":]").is_some() => length = through(":]").unwrap_or(1),
            ('[', _) if in_class => replacement = Some("\\["),
            ('&', _) if in_class => replacement = Some("\\&"),
            ('~', _) if in_class => replacement = Some("\\~"),
            ('[', _) => {
                in_class = true;
                length =
                    ["[^]", "[]"].into_iter().find(|start| source.starts_with(start)).map_or(1, str::len);
            }
            (']', _) => in_class = false,
            ('{', _) if !through("}").is_some_and(|end| is_count(&source[1..end - 1])) => {
                replacement = Some("\\{")
            }
            _ => {}
        }
        translated += replacement.unwrap_or(&source[..length]);
        source = &source[length..];
    }
    translated
}

fn is_count(text: &str) -> bool {
    let (fewest, most) = text.split_once(',').unwrap_or((text, ""));
    !fewest.is_empty() && fewest.bytes().chain(most.bytes()).all(|byte| byte.is_ascii_digit())
}

fn ascii_escape(letter: char) -> Option<&'static str> {
    Some(match letter {
        'd' => "[0-9]",
        'D' => "[^0-9]",
        'w' => "[0-9A-Za-z_]",
        'W' => "[^0-9A-Za-z_]",
        's' => "[\t\n\x0c\r ]",
        'S' => "[^\t\n\x0c\r ]",
        'b' => "(?-u:\\b)",
        '<' => "<",
        '>' => ">",
        _ => return None,
    })
}
