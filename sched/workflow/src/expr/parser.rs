//! A precedence-climbing parser. Chains are lists, so a tree is only as deep as its source is nested.

use super::functions;
use super::lexer::Token;
use crate::limits::MAX_EXPRESSION_DEPTH;
use serde_json::Value;

pub enum Expr {
    Literal(Value),
    Variable(String),
    /// `#` in a predicate.
    Current,
    List(Vec<Expr>),
    Map(Vec<(String, Expr)>),
    Not(Box<Expr>),
    /// Operators that apply from left to right.
    Chain(Box<Expr>, Vec<(Operator, Expr)>),
    Conditional(Box<[Expr; 3]>),
    Members(Box<Expr>, Vec<Expr>),
    /// A function, or a method (named `.Name`) with its receiver as the first argument.
    Call(String, Vec<Expr>),
}

pub struct Operator {
    pub name: &'static str,
    pub negated: bool,
}

const PRECEDENCE: &[(u8, &[&str])] = &[
    (1, &["||", "or"]),
    (2, &["&&", "and"]),
    (
        3,
        &[
            "==",
            "!=",
            "<",
            ">",
            "<=",
            ">=",
            "in",
            "matches",
            "=~",
            "!~",
            "contains",
            "startsWith",
            "endsWith",
        ],
    ),
    (4, &[".."]),
    (5, &["+", "-"]),
    (NOT, &["*", "/", "%"]),
    (POWER, &["**", "^"]),
    (8, &["??"]),
];
const NOT: u8 = 6;
const POWER: u8 = 7;

type Parsed<T = Expr> = Result<T, String>;

pub fn parse(mut tokens: Vec<Token>) -> Parsed {
    tokens.reverse();
    let mut parser = Parser { tokens, depth: 0 };
    let expr = parser.expression()?;
    if parser.tokens.is_empty() { Ok(expr) } else { Err(unexpected(parser.tokens.pop())) }
}

struct Parser {
    /// The next token is the last.
    tokens: Vec<Token>,
    depth: usize,
}

impl Parser {
    fn peek(&self, ahead: usize) -> &str {
        match self.tokens.iter().rev().nth(ahead) {
            Some(Token::Word(word)) => word,
            Some(Token::Symbol(symbol)) => symbol,
            _ => "",
        }
    }

    fn eat(&mut self, text: &str) -> bool {
        self.peek(0) == text && self.tokens.pop().is_some()
    }

    fn expect(&mut self, text: &str) -> Parsed<()> {
        if self.eat(text) {
            Ok(())
        } else {
            Err(format!("{}, expected {text}", unexpected(self.tokens.pop())))
        }
    }

    fn name(&mut self) -> Parsed<String> {
        match self.tokens.pop() {
            Some(Token::Word(word)) => Ok(word),
            Some(Token::Literal(value)) => Ok(super::print(&value)),
            other => Err(unexpected(other)),
        }
    }

    fn descend(&mut self) -> Parsed<()> {
        self.depth += 1;
        if self.depth > MAX_EXPRESSION_DEPTH {
            return Err(format!("it exceeds the limit of {MAX_EXPRESSION_DEPTH} levels of nesting"));
        }
        Ok(())
    }

    fn expression(&mut self) -> Parsed {
        let depth = self.depth;
        let mut expr = self.binary(0)?;
        while self.eat("|") {
            self.descend()?;
            let name = self.name()?;
            expr = self.call(name, Some(expr))?;
        }
        if self.eat("?") {
            self.descend()?;
            let then = self.expression()?;
            self.expect(":")?;
            expr = Expr::Conditional(Box::new([expr, then, self.expression()?]));
        }
        self.depth = depth;
        Ok(expr)
    }

    fn binary(&mut self, least: u8) -> Parsed {
        let depth = self.depth;
        self.descend()?;
        let (first, mut rest) = (self.unary()?, Vec::new());
        loop {
            let negated = self.peek(0) == "not";
            let next = self.peek(negated.into());
            let mut levels = PRECEDENCE.iter().filter(|(level, _)| *level >= least);
            let found =
                levels.find_map(|(level, names)| Some((*level, *names.iter().find(|name| **name == next)?)));
            let Some((level, name)) = found else { break };
            self.tokens.truncate(self.tokens.len() - 1 - usize::from(negated));
            rest.push((Operator { name, negated }, self.binary(level + u8::from(level != POWER))?));
        }
        self.depth = depth;
        Ok(if rest.is_empty() { first } else { Expr::Chain(Box::new(first), rest) })
    }

    fn unary(&mut self) -> Parsed {
        if self.eat("!") || self.eat("not") {
            return Ok(Expr::Not(Box::new(self.binary(NOT)?)));
        }
        if let Some(name) = ["-", "+"].into_iter().find(|sign| self.eat(sign)) {
            let operand = (Operator { name, negated: false }, self.binary(POWER)?);
            return Ok(Expr::Chain(Box::new(Expr::Literal(0.into())), vec![operand]));
        }
        let mut expr = if self.peek(0) == "." { Expr::Current } else { self.primary()? };
        loop {
            let dot = self.eat(".") || self.eat("?.");
            expr = if self.eat("[") {
                self.index(expr)?
            } else if !dot {
                return Ok(expr);
            } else if self.peek(1) == "(" {
                self.descend()?;
                let name = format!(".{}", self.name()?);
                self.call(name, Some(expr))?
            } else {
                member(expr, Expr::Literal(self.name()?.into()))
            };
        }
    }

    fn index(&mut self, of: Expr) -> Parsed {
        let from = if self.peek(0) == ":" { Expr::Literal(0.into()) } else { self.expression()? };
        if self.eat("]") {
            return Ok(member(of, from));
        }
        self.expect(":")?;
        self.descend()?;
        let to = if self.peek(0) == "]" { Expr::Literal(i64::MAX.into()) } else { self.expression()? };
        self.expect("]")?;
        Ok(Expr::Call("[:]".into(), vec![of, from, to]))
    }

    fn primary(&mut self) -> Parsed {
        Ok(match self.tokens.pop() {
            Some(Token::Literal(value)) => Expr::Literal(value),
            Some(Token::Word(word)) if word == "nil" => Expr::Literal(Value::Null),
            Some(Token::Word(word)) if word == "sprig" || self.peek(0) == "(" => self.call(word, None)?,
            Some(Token::Word(word)) => Expr::Variable(word),
            Some(Token::Symbol("#")) => Expr::Current,
            Some(Token::Symbol("[")) => Expr::List(self.list("]", Self::expression)?),
            Some(Token::Symbol("{")) if self.peek(0) == "}" || self.peek(1) == ":" => {
                Expr::Map(self.list("}", |parser| {
                    let key = parser.name()?;
                    parser.expect(":")?;
                    Ok((key, parser.expression()?))
                })?)
            }
            Some(Token::Symbol(open @ ("(" | "{"))) => {
                let inner = self.expression()?;
                self.expect(if open == "(" { ")" } else { "}" })?;
                inner
            }
            other => return Err(unexpected(other)),
        })
    }

    fn call(&mut self, mut name: String, first: Option<Expr>) -> Parsed {
        if name == "sprig" && self.eat(".") {
            name = format!("sprig.{}", self.name()?);
        }
        if !functions::exists(&name) {
            return Err(format!("the function {name} is unknown or not supported"));
        }
        self.expect("(")?;
        Ok(Expr::Call(name, first.into_iter().chain(self.list(")", Self::expression)?).collect()))
    }

    fn list<T>(&mut self, close: &str, item: fn(&mut Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        let mut items = Vec::new();
        while !self.eat(close) {
            items.push(item(self)?);
            if self.peek(0) != close {
                self.expect(",")?;
            }
        }
        Ok(items)
    }
}

fn member(of: Expr, key: Expr) -> Expr {
    match of {
        Expr::Members(base, mut keys) => {
            keys.push(key);
            Expr::Members(base, keys)
        }
        base => Expr::Members(Box::new(base), vec![key]),
    }
}

fn unexpected(token: Option<Token>) -> String {
    match token {
        Some(Token::Literal(value)) => format!("unexpected {value}"),
        Some(Token::Word(word)) => format!("unexpected {word}"),
        Some(Token::Symbol(symbol)) => format!("unexpected {symbol}"),
        None => "unexpected end".into(),
    }
}
