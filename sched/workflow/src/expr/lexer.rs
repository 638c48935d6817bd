//! Tokens of expressions and of `when` conditions.

use crate::limits::MAX_EXPRESSION_BYTES;
use serde_json::Value;

#[derive(Clone, Debug, PartialEq)]
pub enum Token {
    Literal(Value),
    Word(String),
    Symbol(&'static str),
}

/// Longer symbols come first.
const SYMBOLS: &[&str] = &[
    "==", "!=", "<=", ">=", "&&", "||", "??", "?.", "..", "**", "=~", "!~", "+", "-", "*", "/", "%", "^",
    "<", ">", "!", "?", ":", ".", ",", "(", ")", "[", "]", "{", "}", "#", "|",
];

pub fn tokens(source: &str) -> Result<Vec<Token>, String> {
    scan(source, |c| c.is_alphanumeric() || c == '_')
}

/// Rewrites the `when` dialect to the expression language: bare words become strings, `IN (…)` a list test.
pub fn when_tokens(source: &str) -> Result<Vec<Token>, String> {
    let mut rewritten = Vec::new();
    let mut closers = Vec::new();
    for token in scan(source, |c| c.is_alphanumeric() || matches!(c, '_' | '.'))? {
        let follows_in = matches!(rewritten.last(), Some(Token::Word(_)));
        rewritten.push(match token {
            Token::Word(word) if word == "in" || word == "IN" => Token::Word("in".into()),
            Token::Word(word) => Token::Literal(word.into()),
            Token::Symbol("(") => {
                closers.push(if follows_in { "]" } else { ")" });
                Token::Symbol(if follows_in { "[" } else { "(" })
            }
            Token::Symbol(")") => Token::Symbol(closers.pop().unwrap_or(")")),
            other => other,
        });
    }
    Ok(rewritten)
}

fn scan(source: &str, in_word: fn(char) -> bool) -> Result<Vec<Token>, String> {
    if source.len() > MAX_EXPRESSION_BYTES {
        return Err(format!("it exceeds the limit of {MAX_EXPRESSION_BYTES} bytes"));
    }
    let (mut rest, mut tokens) = (source.trim_start(), Vec::new());
    while let Some(first) = rest.chars().next() {
        let (token, length) = match first {
            '0'..='9' => number(rest)?,
            '"' | '\'' | '`' => string(rest, first)?,
            _ if in_word(first) => {
                let word = &rest[..rest.find(|c| !in_word(c)).unwrap_or(rest.len())];
                let boolean = word.parse::<bool>().map(|value| Token::Literal(value.into()));
                (boolean.unwrap_or_else(|_| Token::Word(word.into())), word.len())
            }
            _ => {
                let symbol = SYMBOLS.iter().find(|symbol| rest.starts_with(**symbol));
                let symbol = symbol.ok_or_else(|| format!("unexpected character {first:?}"))?;
                (Token::Symbol(symbol), symbol.len())
            }
        };
        tokens.push(token);
        rest = rest[length..].trim_start();
    }
    Ok(tokens)
}

fn number(text: &str) -> Result<(Token, usize), String> {
    let digits =
        |from: usize| from + text[from..].bytes().take_while(|b| b.is_ascii_digit() || *b == b'_').count();
    let mut end = digits(0);
    for mark in [".", "e", "e-", "e+", "E", "E-", "E+"] {
        if text[end..].strip_prefix(mark).is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit())) {
            end = digits(end + mark.len());
        }
    }
    let plain = text[..end].replace('_', "");
    let value = plain.parse::<i64>().map(Value::from).or_else(|_| plain.parse::<f64>().map(Value::from));
    Ok((Token::Literal(value.map_err(|_| format!("{plain} is not a number"))?), end))
}

fn string(text: &str, quote: char) -> Result<(Token, usize), String> {
    let (mut value, mut chars) = (String::new(), text.char_indices().skip(1));
    while let Some((at, c)) = chars.next() {
        match c {
            _ if c == quote => return Ok((Token::Literal(value.into()), at + 1)),
            '\\' if quote != '`' => match chars.next().map(|(_, c)| c) {
                Some('n') => value.push('\n'),
                Some('t') => value.push('\t'),
                Some('r') => value.push('\r'),
                Some(c @ ('\\' | '"' | '\'')) => value.push(c),
                Some(other) => value.extend(['\\', other]),
                None => break,
            },
            _ => value.push(c),
        }
    }
    Err("a string is not closed".into())
}
