//! Tokens of expressions and of `when` conditions.

use super::error::{Error, Result};
use super::value::Value;
use crate::limits::MAX_EXPRESSION_BYTES;

#[derive(Debug)]
pub(super) enum Token {
    Literal(Value),
    /// A name, a keyword, or `#` with the name that follows it.
    Word(String),
    Symbol(&'static str),
}

/// A `when` has substituted values in it, so it has no comments and only the simplest escapes.
#[derive(Clone, Copy, PartialEq)]
enum Dialect {
    Expression,
    When,
}

/// Longer symbols come first.
const SYMBOLS: &[&str] = &[
    "==", "!=", "<=", ">=", "&&", "||", "??", "?.", "..", "**", "=~", "!~", "+", "-", "*", "/", "%", "^",
    "<", ">", "!", "?", ":", ".", ",", "(", ")", "[", "]", "{", "}", "|", "=", ";",
];

pub(super) fn tokens(source: &str) -> Result<Vec<Token>> {
    scan(source, Dialect::Expression)
}

/// Rewrites the `when` dialect to the expression language: bare words become strings, `IN (…)` a list test.
pub(crate) fn when_tokens(source: &str) -> Result<Vec<Token>> {
    let mut rewritten = Vec::new();
    let mut closers = Vec::new();
    for token in scan(source, Dialect::When)? {
        let follows_in = matches!(rewritten.last(), Some(Token::Word(_)));
        rewritten.push(match token {
            Token::Word(word) if word == "in" || word == "IN" => Token::Word("in".into()),
            Token::Word(word) => Token::Literal(word.into()),
            Token::Symbol("(") => {
                closers.push(if follows_in { "]" } else { ")" });
                Token::Symbol(if follows_in { "[" } else { "(" })
            }
            Token::Symbol(")") => Token::Symbol(closers.pop().unwrap_or(")")),
            Token::Symbol(symbol @ (";" | "=")) => return Err(Error::Unexpected(symbol.into())),
            other => other,
        });
    }
    Ok(rewritten)
}

fn scan(source: &str, dialect: Dialect) -> Result<Vec<Token>> {
    if source.len() > MAX_EXPRESSION_BYTES {
        return Err(Error::TooLong);
    }
    let in_word = |c: char| {
        c.is_alphanumeric() || c == '_' || if dialect == Dialect::When { c == '.' } else { c == '$' }
    };
    let mut rest = skip_space(source, dialect)?;
    let mut tokens = Vec::new();
    while let Some(first) = rest.chars().next() {
        let tail = &rest[first.len_utf8()..];
        let word = || &rest[..rest.len() - tail.trim_start_matches(in_word).len()];
        let (token, length) = match first {
            // A version such as 1.2.3 is a bare word.
            '0'..='9' if dialect == Dialect::When && is_version(word()) => {
                (Token::Word(word().into()), word().len())
            }
            '0'..='9' => number(rest)?,
            '.' if starts_with_digit(tail) && !tokens.last().is_some_and(has_members) => number(rest)?,
            '"' | '\'' => string(rest, first, dialect)?,
            '`' => raw_string(rest)?,
            'b' | 'B' if tail.starts_with(['"', '\'']) && dialect == Dialect::Expression => {
                return Err(Error::Unsupported { what: "a bytes literal".into(), remedy: "use a string" });
            }
            _ if in_word(first) || (first == '#' && dialect == Dialect::Expression) => {
                let boolean = word().parse::<bool>().map(|value| Token::Literal(value.into()));
                (boolean.unwrap_or_else(|_| Token::Word(word().into())), word().len())
            }
            _ => {
                let symbol = SYMBOLS.iter().find(|symbol| rest.starts_with(**symbol));
                let symbol = symbol.ok_or_else(|| Error::Unexpected(format!("character {first:?}")))?;
                (Token::Symbol(symbol), symbol.len())
            }
        };
        tokens.push(token);
        rest = skip_space(&rest[length..], dialect)?;
    }
    Ok(tokens)
}

fn skip_space(mut text: &str, dialect: Dialect) -> Result<&str> {
    loop {
        text = text.trim_start();
        text = match text.split_at_checked(2).filter(|_| dialect == Dialect::Expression) {
            Some(("//", comment)) => comment.split_once('\n').unwrap_or_default().1,
            Some(("/*", comment)) => comment.split_once("*/").ok_or(Error::Unclosed("comment"))?.1,
            _ => return Ok(text),
        };
    }
}

fn starts_with_digit(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_digit())
}

fn is_version(word: &str) -> bool {
    word.split('.').count() > 2 && !word.contains("..")
}

/// Whether `.0` after this token is a member and not a number.
fn has_members(token: &Token) -> bool {
    match token {
        Token::Word(word) => !matches!(word.as_str(), "and" | "or" | "not" | "in" | "if"),
        Token::Symbol(symbol) => matches!(*symbol, ")" | "]"),
        Token::Literal(_) => false,
    }
}

fn number(text: &str) -> Result<(Token, usize)> {
    let digits = |from: usize, radix| {
        text.len() - text[from..].trim_start_matches(|c: char| c.is_digit(radix) || c == '_').len()
    };
    let prefix = text.get(..2).unwrap_or_default().to_ascii_lowercase();
    if let Some((_, radix)) = [("0x", 16), ("0o", 8), ("0b", 2)].into_iter().find(|(mark, _)| *mark == prefix)
    {
        let end = digits(2, 16);
        let value = i64::from_str_radix(&text[2..end].replace('_', ""), radix);
        return Ok((
            Token::Literal(value.map_err(|_| Error::malformed(&text[..end], "a number"))?.into()),
            end,
        ));
    }
    let mut end = digits(0, 10);
    if text[end..].strip_prefix('.').is_some_and(|rest| !rest.starts_with('.')) {
        end = digits(end + 1, 10);
    }
    let exponent = ["e", "e-", "e+", "E", "E-", "E+"]
        .into_iter()
        .find(|mark| text[end..].strip_prefix(mark).is_some_and(starts_with_digit));
    if let Some(mark) = exponent {
        end = digits(end + mark.len(), 10);
    }
    let plain = text[..end].replace('_', "");
    let value = plain.parse().map(Value::Int).or_else(|_| plain.parse().map(Value::Float));
    Ok((Token::Literal(value.map_err(|_| Error::malformed(&plain, "a number"))?), end))
}

/// A string in backticks, in which two backticks stand for one.
fn raw_string(text: &str) -> Result<(Token, usize)> {
    let mut end = 0;
    while text[end..].starts_with('`') {
        end += text[end + 1..].find('`').ok_or(Error::Unclosed("string"))? + 2;
    }
    Ok((Token::Literal(text[1..end - 1].replace("``", "`").into()), end))
}

fn string(text: &str, quote: char, dialect: Dialect) -> Result<(Token, usize)> {
    let mut value = String::new();
    let mut rest = &text[1..];
    loop {
        let (plain, tail) = rest.split_at(rest.find([quote, '\\']).ok_or(Error::Unclosed("string"))?);
        value += plain;
        rest = &tail[1..];
        if tail.starts_with(quote) {
            return Ok((Token::Literal(value.into()), text.len() - rest.len()));
        }
        // A backslash that starts no escape stays, as in the pattern '\d'.
        let (c, length) = escape(rest, dialect).unwrap_or(('\\', 0));
        value.push(c);
        rest = &rest[length..];
    }
}

/// The character that the text after a backslash stands for, and the length of that text.
fn escape(text: &str, dialect: Dialect) -> Option<(char, usize)> {
    let code = |from: usize, to: usize, radix| {
        let digits = text.get(from..to).filter(|digits| !digits.starts_with('+'))?;
        Some((char::from_u32(u32::from_str_radix(digits, radix).ok()?)?, to))
    };
    let c = match text.chars().next()? {
        'n' => '\n',
        't' => '\t',
        'r' => '\r',
        c @ ('\\' | '"' | '\'') => c,
        _ if dialect == Dialect::When => return None,
        'a' => '\x07',
        'b' => '\x08',
        'f' => '\x0c',
        'v' => '\x0b',
        'x' => return code(1, 3, 16),
        'u' if text.starts_with("u{") => {
            return code(2, super::clip(text, 9).find('}')?, 16).map(|(c, end)| (c, end + 1));
        }
        'u' => return code(1, 5, 16),
        'U' => return code(1, 9, 16),
        '0'..='3' => return code(0, 3, 8),
        _ => return None,
    };
    Some((c, 1))
}
