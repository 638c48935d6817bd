//! Functions that search, cut and build strings. Positions count bytes, as in Go.

use super::at_most;
use super::parameters::Rest;
use crate::expr::error::{Error, Result};
use crate::expr::operators::bytes;
use crate::expr::pattern::Pattern;
use crate::expr::value::{List, Map, Value};
use crate::expr::{Env, STEP_COST};
use std::collections::BTreeSet;

functions! { env;
    "trim"(text: String, characters: Option<String>) => characters.map_or(text.trim(), |set| trim(&text, &set));
    "trimPrefix"(text: String, prefix: Option<String>) =>
        text.strip_prefix(prefix.as_deref().unwrap_or(" ")).unwrap_or(&text);
    "trimSuffix"(text: String, suffix: Option<String>) =>
        text.strip_suffix(suffix.as_deref().unwrap_or(" ")).unwrap_or(&text);
    "hasPrefix"(text: String, prefix: String) => text.starts_with(&prefix);
    "hasSuffix"(text: String, suffix: String) => text.ends_with(&suffix);
    "indexOf"(text: String, part: String) => text.find(&part).map_or(-1, |at| at as i64);
    "lastIndexOf"(text: String, part: String) => text.rfind(&part).map_or(-1, |at| at as i64);
    "split"(text: String, separator: String, most: Option<i64>) =>
        split(env, &text, &separator, most, Separator::Dropped)?;
    "splitAfter"(text: String, separator: String, most: Option<i64>) =>
        split(env, &text, &separator, most, Separator::Kept)?;
    "replace"(text: String, old: String, new: String, most: Option<i64>) => replace(env, &text, &old, &new, most)?;
    "repeat"(text: String, count: usize) => repeat(env, &text, count)?;

    "sprig.trim"(text: String) => text.trim();
    "sprig.trimAll" | "sprig.trimall"(characters: String, text: String) => trim(&text, &characters);
    "sprig.trimPrefix"(prefix: String, text: String) => text.strip_prefix(&prefix).unwrap_or(&text);
    "sprig.trimSuffix"(suffix: String, text: String) => text.strip_suffix(&suffix).unwrap_or(&text);
    "sprig.contains"(part: String, text: String) => text.contains(&part);
    "sprig.hasPrefix"(prefix: String, text: String) => text.starts_with(&prefix);
    "sprig.hasSuffix"(suffix: String, text: String) => text.ends_with(&suffix);
    "sprig.replace"(old: String, new: String, text: String) => replace(env, &text, &old, &new, None)?;
    "sprig.repeat"(count: usize, text: String) => repeat(env, &text, count)?;
    "sprig.splitList"(separator: String, text: String) => split(env, &text, &separator, None, Separator::Dropped)?;
    "sprig.split"(separator: String, text: String) => numbered(split(env, &text, &separator, None, Separator::Dropped)?);
    "sprig.splitn"(separator: String, most: i64, text: String) =>
        numbered(split(env, &text, &separator, Some(most), Separator::Dropped)?);
    "sprig.trunc"(length: i64, text: String) => match usize::try_from(length) {
        Ok(length) => bytes(&text, 0, length),
        Err(_) => bytes(&text, text.len().saturating_sub(length.unsigned_abs() as usize), text.len()),
    };
    "sprig.substr"(from: i64, to: i64, text: String) => match (from.max(0) as usize, at_most(to).min(text.len())) {
        (from, to) if from <= to => bytes(&text, from, to),
        _ => return Err(Error::OutOfRange("the start of the substring")),
    };
    "sprig.nospace"(text: String) => text.replace(char::is_whitespace, "");
    "sprig.indent"(spaces: usize, text: String) => indent(env, spaces, &text)?;
    "sprig.nindent"(spaces: usize, text: String) => format!("\n{}", indent(env, spaces, &text)?);
    "sprig.cat"(values: Rest<Value>) => spaced(values, |text| text);
    "sprig.squote"(values: Rest<Value>) => spaced(values, |text| format!("'{text}'"));
    "sprig.quote"(values: Rest<Value>) => spaced(values, quote);

    "sprig.regexMatch" | "sprig.mustRegexMatch"(pattern: String, text: String) =>
        Pattern::new(env, &pattern, &text)?.is_match();
    "sprig.regexFind" | "sprig.mustRegexFind"(pattern: String, text: String) =>
        find(env, &pattern, &text, 1)?.pop().unwrap_or("".into());
    "sprig.regexFindAll" | "sprig.mustRegexFindAll"(pattern: String, text: String, most: i64) =>
        find(env, &pattern, &text, most)?;
    "sprig.regexReplaceAll" | "sprig.mustRegexReplaceAll"(pattern: String, text: String, new: String) =>
        replace_matches(env, &pattern, &text, &new)?;
    "sprig.regexReplaceAllLiteral" | "sprig.mustRegexReplaceAllLiteral"(pattern: String, text: String, new: String) =>
        replace_matches(env, &pattern, &text, &new.replace('$', "$$"))?;
    "sprig.regexSplit" | "sprig.mustRegexSplit"(pattern: String, text: String, most: i64) =>
        split_at_matches(env, &pattern, &text, at_most(most))?;
    "sprig.regexQuoteMeta"(text: String) => {
        let escape = |c| r"\.+*?()|[]{}^$".contains(c).then_some('\\');
        String::from_iter(text.chars().flat_map(|c| escape(c).into_iter().chain([c])))
    };
}

fn trim<'a>(text: &'a str, characters: &str) -> &'a str {
    let mut set = BTreeSet::new();
    set.extend(characters.chars());
    text.trim_matches(|c| set.contains(&c))
}

#[derive(PartialEq)]
enum Separator {
    Dropped,
    Kept,
}

/// An empty separator splits into characters. The last of `most` parts is the rest of the text.
fn split(env: &Env, text: &str, separator: &str, most: Option<i64>, mode: Separator) -> Result<List> {
    let most = most.map_or(usize::MAX, at_most);
    if most == 0 || (text.is_empty() && separator.is_empty()) {
        return Ok(List::new());
    }
    let cuts =
        text.match_indices(separator).filter(|(at, _)| !separator.is_empty() || (1..text.len()).contains(at));
    let mut parts = List::new();
    let mut start = 0;
    for (at, _) in cuts.take(most - 1) {
        env.spend(STEP_COST)?;
        let next = at + separator.len();
        parts.push(text[start..if mode == Separator::Kept { next } else { at }].into());
        start = next;
    }
    parts.push(text[start..].into());
    Ok(parts)
}

fn numbered(parts: List) -> Map {
    parts.into_iter().enumerate().map(|(index, part)| (format!("_{index}"), part)).collect()
}

fn replace(env: &Env, text: &str, old: &str, new: &str, most: Option<i64>) -> Result<String> {
    let count = text.matches(old).take(most.map_or(usize::MAX, at_most)).count();
    env.spend_each(count, new.len())?;
    Ok(text.replacen(old, new, count))
}

fn repeat(env: &Env, text: &str, count: usize) -> Result<String> {
    env.spend_each(count, text.len())?;
    Ok(text.repeat(count))
}

fn indent(env: &Env, spaces: usize, text: &str) -> Result<String> {
    let margin = repeat(env, " ", spaces)?;
    replace(env, text, "\n", &format!("\n{margin}"), None).map(|lines| margin + &lines)
}

fn spaced(values: Rest<Value>, decorate: fn(String) -> String) -> String {
    let present = values.0.iter().filter(|value| !value.is_nil());
    present.map(|value| decorate(value.to_string())).collect::<Vec<_>>().join(" ")
}

/// A string literal of Go.
fn quote(text: String) -> String {
    let mut quoted = String::from('"');
    for c in text.chars() {
        match (c, u32::from(c)) {
            ('"' | '\\', _) => quoted.extend(['\\', c]),
            (_, code @ 7..=13) => quoted.extend(['\\', char::from(b"abtnvfr"[code as usize - 7])]),
            (_, code) if c.is_ascii_control() => quoted += &format!("\\x{code:02x}"),
            (_, code) if c.is_control() || (c.is_whitespace() && c != ' ') => {
                quoted += &format!("\\u{code:04x}")
            }
            _ => quoted.push(c),
        }
    }
    quoted + "\""
}

fn find(env: &Env, pattern: &str, text: &str, most: i64) -> Result<List> {
    Pattern::new(env, pattern, text)?.matches(at_most(most)).map(|groups| Ok(groups?[0].into())).collect()
}

fn replace_matches(env: &Env, pattern: &str, text: &str, new: &str) -> Result<String> {
    let references = new.matches('$').count();
    let mut replaced = String::new();
    let mut start = 0;
    for groups in Pattern::new(env, pattern, text)?.matches(usize::MAX) {
        let groups = groups?;
        let found = groups.get_match();
        env.spend(new.len() + references.saturating_mul(found.len()))?;
        replaced += &text[start..found.start()];
        groups.expand(new, &mut replaced);
        start = found.end();
    }
    Ok(replaced + &text[start..])
}

/// An empty match at either end of the text does not split it.
fn split_at_matches(env: &Env, pattern: &str, text: &str, most: usize) -> Result<List> {
    let mut parts = List::new();
    let mut start = 0;
    for groups in Pattern::new(env, pattern, text)?.matches(usize::MAX) {
        let found = groups?.get_match();
        if parts.len() + 1 >= most {
            break;
        }
        if found.end() > 0 && found.start() < text.len() {
            parts.push(text[start..found.start()].into());
            start = found.end();
        }
    }
    parts.extend((most > 0).then(|| text[start..].into()));
    Ok(parts)
}
