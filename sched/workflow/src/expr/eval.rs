//! Evaluation of parsed expressions.
//!
//! Every value that is produced is charged by its size. That pays for all work that is linear in it; a function
//! that does more charges for the rest before it starts.

use super::Env;
use super::ast::{Expr, Link, Statement};
use super::error::{Error, Result};
use super::operators::{self, Operator};
use super::value::{List, Map, Value};
use super::variables::Form;
use crate::limits::MAX_EXPRESSION_DEPTH;
use std::cell::{Cell, RefCell};

/// Pipes and methods make a tree deeper than its source is nested.
const MAX_RECURSION: usize = 4 * MAX_EXPRESSION_DEPTH;

pub(super) struct Evaluator<'a> {
    pub env: &'a Env<'a>,
    locals: RefCell<Vec<Value>>,
    depth: Cell<usize>,
}

impl<'a> Evaluator<'a> {
    pub(super) fn new(env: &'a Env<'a>) -> Self {
        Self { env, locals: RefCell::default(), depth: Cell::new(0) }
    }

    pub(super) fn eval(&self, expr: &Expr) -> Result<Value> {
        self.eval_as(expr, Form::Whole)
    }

    pub(crate) fn eval_as(&self, expr: &Expr, form: Form) -> Result<Value> {
        if self.depth.replace(self.depth.get() + 1) >= MAX_RECURSION {
            return Err(Error::TooDeep);
        }
        let value = self.compute(expr, form)?;
        self.depth.set(self.depth.get() - 1);
        self.env.spend(value.size()?)?;
        Ok(value)
    }

    /// Evaluates a predicate with its `#` names bound.
    pub(crate) fn eval_with(&self, expr: &Expr, bound: impl IntoIterator<Item = Value>) -> Result<Value> {
        let outer = self.locals.borrow().len();
        self.locals.borrow_mut().extend(bound);
        let value = self.eval(expr);
        self.locals.borrow_mut().truncate(outer);
        value
    }

    fn compute(&self, expr: &Expr, form: Form) -> Result<Value> {
        match expr {
            Expr::Literal(value) => Ok(value.clone()),
            Expr::Variable(root, keys) => self.env.variable(root, &self.all(keys)?, form),
            Expr::Local(position) => Ok(self.locals.borrow()[*position].clone()),
            Expr::List(items) => self.all(items).map(Value::List),
            Expr::Map(entries) => self.map(entries).map(Value::Map),
            Expr::Not(operand) => Ok((!self.eval(operand)?.boolean()?).into()),
            Expr::Chain(first, links) => self.chain(first, links),
            Expr::Conditional(parts) => {
                self.eval_as(&parts[if self.eval(&parts[0])?.boolean()? { 1 } else { 2 }], form)
            }
            Expr::Sequence(statements, result) => self.sequence(statements, result),
            Expr::Members(base, keys) => self.members(base, keys),
            Expr::Slice(parts) => self.slice(parts),
            Expr::Call(callee, arguments) => callee.call(self, None, arguments),
            Expr::OptionalCall(callee, arguments) => match self.eval(&arguments[0])? {
                Value::Nil => Ok(Value::Nil),
                receiver => callee.call(self, Some(receiver), &arguments[1..]),
            },
        }
    }

    fn all(&self, exprs: &[Expr]) -> Result<List> {
        exprs.iter().map(|expr| self.eval(expr)).collect()
    }

    fn map(&self, entries: &[(Expr, Expr)]) -> Result<Map> {
        entries.iter().map(|(key, value)| Ok((self.eval(key)?.key()?, self.eval(value)?))).collect()
    }

    fn sequence(&self, statements: &[Statement], result: &Expr) -> Result<Value> {
        let outer = self.locals.borrow().len();
        for statement in statements {
            let (Statement::Let(expr) | Statement::Discard(expr)) = statement;
            let value = self.eval(expr)?;
            if matches!(statement, Statement::Let(_)) {
                self.locals.borrow_mut().push(value);
            }
        }
        let value = self.eval(result);
        self.locals.borrow_mut().truncate(outer);
        value
    }

    fn members(&self, base: &Expr, keys: &[Expr]) -> Result<Value> {
        let keys = self.all(keys)?;
        Ok(match base {
            // Only the member is copied, so that a loop can index a long list.
            Expr::Local(position) => operators::member(&self.locals.borrow()[*position], &keys),
            _ => operators::member(&self.eval(base)?, &keys),
        })
    }

    fn slice(&self, [of, from, to]: &[Expr; 3]) -> Result<Value> {
        let bound = |expr| {
            let value = self.eval(expr)?;
            value.truncated().ok_or_else(|| value.is_not("an integer as the bound of a slice"))
        };
        operators::slice(&self.eval_as(of, Form::Text)?, bound(from)?, bound(to)?)
    }

    fn chain(&self, first: &Expr, links: &[Link]) -> Result<Value> {
        let form = |link: &Link| if link.operator.takes_text() { Form::Text } else { Form::Whole };
        let mut left = self.eval_as(first, links.first().map_or(Form::Whole, form))?;
        // After `a < b`, the operand `b`, with which a further `< c` compares.
        let mut middle = None;
        for link in links {
            let right = || self.eval_as(&link.right, form(link));
            left = match (link.operator, middle.take()) {
                (Operator::Or, _) => (left.boolean()? || right()?.boolean()?).into(),
                (Operator::And, _) => (left.boolean()? && right()?.boolean()?).into(),
                (Operator::Coalesce, _) if left.spelled().is_nil() => right()?,
                (Operator::Coalesce, _) => left,
                (operator, Some(previous)) if operator.is_ordering() => {
                    let right = middle.insert(right()?);
                    (left.boolean()? && operator.apply(self.env, &previous, right)?.boolean()?).into()
                }
                (operator, _) if operator.is_ordering() => {
                    operator.apply(self.env, &left, middle.insert(right()?))?
                }
                (operator, _) => operator.apply(self.env, &left, &right()?)?,
            };
            self.env.spend(left.size()?)?;
            if link.negated {
                left = (!left.boolean()?).into();
            }
        }
        Ok(left)
    }
}
