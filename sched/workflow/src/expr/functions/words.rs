//! Functions that change the case of words, shorten or wrap text, or make random text.

use crate::expr::Env;
use crate::expr::error::Result;
use crate::expr::operators::bytes;
use rand::prelude::*;

functions! { env;
    "upper" | "sprig.upper"(text: String) => String::from_iter(text.chars().map(upper));
    "lower" | "sprig.lower"(text: String) => String::from_iter(text.chars().map(lower));
    "sprig.title"(text: String) => {
        let ends_word = |c: char| c.is_whitespace() || (c.is_ascii() && !c.is_alphanumeric() && c != '_');
        String::from_iter(with_previous(&text).map(|(previous, c)| if ends_word(previous) { upper(c) } else { c }))
    };
    "sprig.untitle"(text: String) =>
        String::from_iter(with_previous(&text).map(|(previous, c)| if previous.is_whitespace() { lower(c) } else { c }));
    "sprig.swapcase"(text: String) =>
        String::from_iter(text.chars().map(|c| if c.is_lowercase() { upper(c) } else { lower(c) }));
    "sprig.initials"(text: String) => String::from_iter(text.split_whitespace().flat_map(|word| word.chars().next()));
    "sprig.camelcase"(text: String) => camel_case(&text);
    "sprig.snakecase"(text: String) => lower_case(&text, '_');
    "sprig.kebabcase"(text: String) => lower_case(&text, '-');
    "sprig.plural"(one: String, many: String, count: i64) => if count == 1 { one } else { many };

    "sprig.abbrev"(width: i64, text: String) => abbreviate(&text, 0, width.max(0) as usize);
    "sprig.abbrevboth"(start: i64, width: i64, text: String) =>
        abbreviate(&text, start.max(0) as usize, width.max(0) as usize);
    "sprig.wrap"(width: i64, text: String) => lines(&text, width, LongWords::Kept).collect::<Vec<_>>().join("\n");
    "sprig.wrapWith"(width: i64, separator: String, text: String) => {
        env.spend_each(lines(&text, width, LongWords::Cut).count(), separator.len() + 16)?;
        let lines: Vec<_> = lines(&text, width, LongWords::Cut).collect();
        lines.join(if separator.is_empty() { "\n" } else { &separator })
    };

    "sprig.randAlphaNum"(length: usize) => random(env, length, u8::is_ascii_alphanumeric)?;
    "sprig.randAlpha"(length: usize) => random(env, length, u8::is_ascii_alphabetic)?;
    "sprig.randNumeric"(length: usize) => random(env, length, u8::is_ascii_digit)?;
    "sprig.randAscii"(length: usize) => random(env, length, |_| true)?;
    "sprig.uuidv4"() => uuid::Builder::from_random_bytes(rand::random()).into_uuid().to_string();
    "sprig.shuffle"(text: String) => {
        env.spend_each(text.len(), 4)?;
        let mut characters: Vec<_> = text.chars().collect();
        characters.shuffle(&mut rand::rng());
        String::from_iter(characters)
    };
}

/// Go maps one character to one, so `ß` stays.
fn upper(c: char) -> char {
    Some(c.to_uppercase()).filter(|all| all.len() == 1).and_then(|mut all| all.next()).unwrap_or(c)
}

fn lower(c: char) -> char {
    c.to_lowercase().next().unwrap_or(c)
}

fn with_previous(text: &str) -> impl Iterator<Item = (char, char)> {
    std::iter::once(' ').chain(text.chars()).zip(text.chars())
}

fn is_connector(c: char) -> bool {
    c == '-' || c == '_' || c.is_whitespace()
}

/// Drops the one connector between two words, and starts each word with a capital.
fn camel_case(text: &str) -> String {
    let mut result = String::new();
    let mut has_word = false;
    for (previous, c) in with_previous(text) {
        let starts_word = is_connector(previous) && !is_connector(c);
        if starts_word && has_word {
            result.pop();
        }
        has_word |= starts_word;
        result.push(if starts_word { upper(c) } else { c });
    }
    result
}

/// Lowers the case and puts a connector before each word. A number starts a word if lower-case letters follow it.
fn lower_case(text: &str, connector: char) -> String {
    let mut result = String::new();
    // Whether the current word has a number in it.
    let mut is_numbered = false;
    for ((previous, c), (at, _)) in with_previous(text).zip(text.char_indices()) {
        let rest = &text[at + c.len_utf8()..];
        let starts_word = previous.is_alphanumeric()
            && if c.is_uppercase() {
                !previous.is_uppercase() || rest.starts_with(char::is_lowercase)
            } else {
                c.is_numeric()
                    && !is_numbered
                    && rest.trim_start_matches(char::is_numeric).starts_with(char::is_lowercase)
            };
        is_numbered = c.is_numeric() || (is_numbered && c.is_lowercase());
        result.extend(starts_word.then_some(connector));
        result.push(if is_connector(c) { connector } else { lower(c) });
    }
    result
}

/// Shortens a text to `width` bytes that include the one at `start`, with dots for what is cut.
fn abbreviate(text: &str, start: usize, width: usize) -> String {
    if text.len() <= width || width < if start > 0 { 7 } else { 4 } {
        return text.into();
    }
    let last_start = text.len() - (width - 3);
    match start.min(last_start) {
        ..=4 => format!("{}...", bytes(text, 0, width - 3)),
        start if start < last_start => format!("...{}...", bytes(text, start, start + width - 6)),
        start => format!("...{}", bytes(text, start, text.len())),
    }
}

#[derive(PartialEq)]
enum LongWords {
    Kept,
    Cut,
}

fn lines(text: &str, width: i64, long_words: LongWords) -> impl Iterator<Item = &str> {
    let width = width.max(1) as usize;
    let mut remaining = Some(text);
    std::iter::from_fn(move || {
        let mut rest = remaining.take()?;
        while rest.len() > width && rest.starts_with(' ') {
            rest = &rest[1..];
        }
        if rest.len() <= width {
            return Some(rest);
        }
        let split = match bytes(rest, 0, width + 1).rfind(' ') {
            Some(space) => Some((&rest[..space], &rest[space + 1..])),
            None if long_words == LongWords::Cut => Some(rest.split_at(rest.ceil_char_boundary(width))),
            None => rest.split_once(' '),
        };
        remaining = split.map(|(_, tail)| tail);
        Some(split.map_or(rest, |(line, _)| line))
    })
}

fn random(env: &Env, length: usize, is_allowed: fn(&u8) -> bool) -> Result<String> {
    env.spend_each(length, 4)?;
    let alphabet: Vec<_> = (b' '..=b'~').filter(is_allowed).map(char::from).collect();
    let mut random = rand::rng();
    Ok((0..length).filter_map(|_| alphabet.choose(&mut random)).collect())
}
