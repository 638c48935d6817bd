//! A precedence-climbing parser. It resolves local names and finds each function in the table.

use super::ast::{Callee, Expr, Link, Statement};
use super::error::{Error, Result};
use super::functions;
use super::lexer::Token;
use super::operators::{self, Operator};
use super::value::Value;
use crate::limits::MAX_EXPRESSION_DEPTH;

const MAX_LOCALS: usize = 256;

pub(super) fn parse(mut tokens: Vec<Token>) -> Result<Expr> {
    tokens.reverse();
    let mut parser = Parser { tokens, depth: 0, locals: Vec::new() };
    let expr = parser.sequence()?;
    match parser.tokens.pop() {
        None => Ok(expr),
        token => Err(Error::Unexpected(describe(token))),
    }
}

struct Parser {
    /// The next token is the last.
    tokens: Vec<Token>,
    depth: usize,
    /// The names in scope, in the order in which evaluation binds them.
    locals: Vec<String>,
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

    fn expect(&mut self, expected: &'static str) -> Result<()> {
        if self.eat(expected) {
            return Ok(());
        }
        Err(Error::Expected { found: describe(self.tokens.pop()), expected })
    }

    fn name(&mut self) -> Result<String> {
        match self.tokens.pop() {
            Some(Token::Word(word)) if !word.starts_with('#') => Ok(word),
            Some(Token::Literal(value)) => value.key(),
            other => Err(Error::Expected { found: describe(other), expected: "a name" }),
        }
    }

    fn descend(&mut self) -> Result<()> {
        self.depth += 1;
        if self.depth > MAX_EXPRESSION_DEPTH { Err(Error::TooDeep) } else { Ok(()) }
    }

    /// Expressions and `let` declarations, separated by semicolons.
    fn sequence(&mut self) -> Result<Expr> {
        let outer = self.locals.len();
        let mut statements = Vec::new();
        let result = loop {
            if self.eat("let") {
                statements.push(self.declaration()?);
                continue;
            }
            let expr = self.expression()?;
            if !self.eat(";") || self.tokens.is_empty() {
                break expr;
            }
            statements.push(Statement::Discard(expr));
        };
        self.locals.truncate(outer);
        Ok(if statements.is_empty() { result } else { Expr::Sequence(statements, Box::new(result)) })
    }

    fn declaration(&mut self) -> Result<Statement> {
        let name = self.name()?;
        if self.locals.contains(&name) {
            return Err(Error::Redeclared(name));
        }
        if self.locals.len() >= MAX_LOCALS {
            return Err(Error::Limit { limit: MAX_LOCALS, unit: "declared names" });
        }
        self.expect("=")?;
        let value = self.expression()?;
        self.expect(";")?;
        self.locals.push(name);
        Ok(Statement::Let(value))
    }

    fn expression(&mut self) -> Result<Expr> {
        let depth = self.depth;
        let expr = match self.peek(0) {
            "let" => self.descend().and_then(|()| self.sequence()),
            "if" => self.branches(),
            _ => self.pipeline(),
        };
        self.depth = depth;
        expr
    }

    fn branches(&mut self) -> Result<Expr> {
        self.descend()?;
        self.expect("if")?;
        let condition = self.expression()?;
        let then = self.block()?;
        self.expect("else")?;
        let otherwise = if self.peek(0) == "if" { self.branches()? } else { self.block()? };
        Ok(Expr::Conditional(Box::new([condition, then, otherwise])))
    }

    fn block(&mut self) -> Result<Expr> {
        self.expect("{")?;
        let inner = self.sequence()?;
        self.expect("}")?;
        Ok(inner)
    }

    fn pipeline(&mut self) -> Result<Expr> {
        let mut expr = self.binary(0)?;
        while self.eat("|") {
            self.descend()?;
            let name = self.name()?;
            let (callee, arguments) = self.call(name, Some(expr))?;
            expr = self.chain(Expr::Call(callee, arguments), 0)?;
        }
        if !self.eat("?") {
            return Ok(expr);
        }
        self.descend()?;
        let then = if self.peek(0) == ":" { Expr::Literal(true.into()) } else { self.expression()? };
        self.expect(":")?;
        Ok(Expr::Conditional(Box::new([expr, then, self.expression()?])))
    }

    fn binary(&mut self, least: u8) -> Result<Expr> {
        let depth = self.depth;
        self.descend()?;
        let first = self.unary()?;
        let expr = self.chain(first, least);
        self.depth = depth;
        expr
    }

    /// Continues `first` with the operators whose precedence is at least `least`.
    fn chain(&mut self, first: Expr, least: u8) -> Result<Expr> {
        let mut links = Vec::new();
        loop {
            let negated = self.peek(0) == "not";
            let found = Operator::find(self.peek(negated.into())).filter(|(_, level)| *level >= least);
            let Some((operator, level)) = found else { break };
            self.tokens.truncate(self.tokens.len() - 1 - usize::from(negated));
            let right = self.binary(level + u8::from(operator != Operator::Power))?;
            links.push(Link { operator, negated, right });
        }
        Ok(if links.is_empty() { first } else { Expr::Chain(Box::new(first), links) })
    }

    fn unary(&mut self) -> Result<Expr> {
        if self.eat("!") || self.eat("not") {
            return Ok(Expr::Not(Box::new(self.binary(operators::PRODUCT)?)));
        }
        let operator = match self.peek(0) {
            "-" => Operator::Subtract,
            "+" => Operator::Add,
            _ => return self.postfix(),
        };
        self.tokens.pop();
        let zero = Value::Int(0);
        Ok(match self.binary(operators::POWER)? {
            Expr::Literal(number) => Expr::Literal(operators::arithmetic(operator, &zero, &number)?),
            right => {
                Expr::Chain(Box::new(Expr::Literal(zero)), vec![Link { operator, negated: false, right }])
            }
        })
    }

    fn postfix(&mut self) -> Result<Expr> {
        let mut expr = if self.peek(0) == "." { self.local("#")? } else { self.primary()? };
        let mut is_optional = false;
        loop {
            is_optional |= self.peek(0) == "?.";
            let dot = self.eat(".") || self.eat("?.");
            expr = if self.eat("[") {
                self.index(expr)?
            } else if !dot {
                return Ok(expr);
            } else if self.peek(1) == "(" {
                self.descend()?;
                let name = format!(".{}", self.name()?);
                let (callee, arguments) = self.call(name, Some(expr))?;
                if is_optional {
                    Expr::OptionalCall(callee, arguments)
                } else {
                    Expr::Call(callee, arguments)
                }
            } else {
                expr.member(Expr::Literal(self.name()?.into()))
            };
        }
    }

    fn index(&mut self, of: Expr) -> Result<Expr> {
        let from = if self.peek(0) == ":" { Expr::Literal(Value::Int(0)) } else { self.expression()? };
        if self.eat("]") {
            return Ok(of.member(from));
        }
        self.expect(":")?;
        self.descend()?;
        let to = if self.peek(0) == "]" { Expr::Literal(i64::MAX.into()) } else { self.expression()? };
        self.expect("]")?;
        Ok(Expr::Slice(Box::new([of, from, to])))
    }

    fn primary(&mut self) -> Result<Expr> {
        Ok(match self.tokens.pop() {
            Some(Token::Literal(value)) => Expr::Literal(value),
            Some(Token::Word(word)) => self.word(word)?,
            Some(Token::Symbol("[")) => {
                Expr::List(self.list("]", Vec::new(), |parser, _| parser.expression())?)
            }
            Some(Token::Symbol("{")) => self.braces()?,
            Some(Token::Symbol("(")) => {
                let inner = self.sequence()?;
                self.expect(")")?;
                inner
            }
            other => return Err(Error::Unexpected(describe(other))),
        })
    }

    fn word(&mut self, word: String) -> Result<Expr> {
        match word.as_str() {
            "nil" => Ok(Expr::Literal(Value::Nil)),
            "$env" if !matches!(self.peek(0), "." | "?." | "[") => {
                Err(Error::Unsupported { what: "$env as a whole".into(), remedy: "name one of its members" })
            }
            _ if word == "sprig" || self.peek(0) == "(" => {
                self.call(word, None).map(|(callee, arguments)| Expr::Call(callee, arguments))
            }
            _ if word.starts_with('#') || self.locals.contains(&word) => self.local(&word),
            _ => Ok(Expr::Variable(word, Vec::new())),
        }
    }

    fn local(&self, name: &str) -> Result<Expr> {
        let position = self.locals.iter().rposition(|local| local == name);
        position.map(Expr::Local).ok_or_else(|| Error::OutsidePredicate(name.into()))
    }

    /// What follows `{`: a map, or the body of a predicate.
    fn braces(&mut self) -> Result<Expr> {
        let mut entries = Vec::new();
        if self.peek(0) != "}" && self.peek(1) != ":" {
            let is_key = self.peek(0) == "(";
            let first = self.sequence()?;
            if !(is_key && self.eat(":")) {
                return self.expect("}").map(|()| first);
            }
            entries.push((first, self.expression()?));
            if self.peek(0) != "}" {
                self.expect(",")?;
            }
        }
        let entry = |parser: &mut Self, _| {
            let key = if parser.peek(0) == "(" {
                parser.expression()?
            } else {
                Expr::Literal(parser.name()?.into())
            };
            parser.expect(":")?;
            Ok((key, parser.expression()?))
        };
        self.list("}", entries, entry).map(Expr::Map)
    }

    fn call(&mut self, mut name: String, first: Option<Expr>) -> Result<(Callee, Vec<Expr>)> {
        if name == "sprig" && self.eat(".") {
            name = format!("sprig.{}", self.name()?);
        }
        let callee = functions::find(&name)?;
        self.expect("(")?;
        let arguments = self.list(")", Vec::from_iter(first), |parser, position| {
            let outer = parser.locals.len();
            parser.locals.extend(callee.locals(position).iter().map(|name| (*name).into()));
            let argument = parser.expression();
            parser.locals.truncate(outer);
            argument
        })?;
        Ok((callee, arguments))
    }

    /// Appends to `items` up to the token `close`. `item` is given the position that it reads.
    fn list<T>(
        &mut self,
        close: &str,
        mut items: Vec<T>,
        item: impl Fn(&mut Self, usize) -> Result<T>,
    ) -> Result<Vec<T>> {
        while !self.eat(close) {
            items.push(item(self, items.len())?);
            if self.peek(0) != close {
                self.expect(",")?;
            }
        }
        Ok(items)
    }
}

fn describe(token: Option<Token>) -> String {
    match token {
        Some(Token::Literal(value)) => value.brief(),
        Some(Token::Word(word)) => word,
        Some(Token::Symbol(symbol)) => symbol.into(),
        None => "end".into(),
    }
}
