//! Tags (`{{name}}`, `{{=expression}}`), `when` conditions and the expression language, within a budget.
//!
//! Expressions run in the leader, so none may abort the process or run for long. The `expr-lang` crate
//! guarantees neither.

mod ast;
mod duration;
mod error;
mod eval;
mod functions;
mod jsonpath;
mod layout;
mod lexer;
mod lint;
mod operators;
mod parser;
mod pattern;
mod printing;
mod tags;
mod value;
mod variables;

pub use functions::signatures;
pub(crate) use gaggle_sched::strings::clip;
pub(crate) use tags::tags;
pub(crate) use variables::time_value;

use crate::limits::MAX_COST;
use crate::time::Millis;
use error::Error;
use lint::Lint;
use serde_json::Value;
use std::cell::Cell;

const STEP_COST: usize = 32;

type Lookup<'a> = Box<dyn Fn(&str) -> Option<Value> + 'a>;

/// The variables and the budget for evaluating one task.
pub struct Env<'a> {
    lookup: Lookup<'a>,
    now: Millis,
    /// Shared by all evaluations of one reconciliation.
    spent: &'a Cell<usize>,
    limit: usize,
}

impl<'a> Env<'a> {
    /// `lookup` finds a variable by its dotted name. Costs are added to `spent`.
    pub fn new(now: Millis, spent: &'a Cell<usize>, lookup: impl Fn(&str) -> Option<Value> + 'a) -> Self {
        Self { lookup: Box::new(lookup), now, spent, limit: (spent.get() + MAX_COST).min(4 * MAX_COST) }
    }

    /// Evaluates an expression, given without `{{=` and `}}`, to JSON.
    pub fn evaluate(&self, source: &str) -> Result<Value, String> {
        self.run(source, lexer::tokens, value::Value::into_json)
    }

    /// The text that replaces the tag `{{=source}}`, or `None` if the value is nil.
    fn printed(&self, source: &str) -> Result<Option<String>, String> {
        self.run(source, lexer::tokens, |value| (!value.is_nil()).then(|| value.printed(self)).transpose())
    }

    /// Evaluates a boolean expression, after substituting its tags.
    pub fn test(&self, source: &str) -> Result<bool, String> {
        self.run(&self.render(source)?, lexer::tokens, |value| value.boolean())
    }

    /// Evaluates a `when` whose tags are substituted. Bare words in it are strings.
    pub fn when(&self, source: &str) -> Result<bool, String> {
        if source.trim().is_empty() {
            return Ok(true);
        }
        let holds = self.run(source, lexer::when_tokens, |value| value.boolean());
        holds.map_err(|why| format!("{why} (quote values that are not single words)"))
    }

    /// Evaluates `source` in the dialect that `tokens` reads, and converts its value with `finish`.
    fn run<T>(
        &self,
        source: &str,
        tokens: fn(&str) -> Result<Vec<lexer::Token>, Error>,
        finish: impl FnOnce(value::Value) -> Result<T, Error>,
    ) -> Result<T, String> {
        self.charge(source.len())?;
        let value =
            tokens(source).and_then(parser::parse).and_then(|expr| eval::Evaluator::new(self).eval(&expr));
        value.and_then(finish).map_err(|why| format!("cannot evaluate '{}': {why}", clip(source, 200)))
    }

    fn spend(&self, cost: usize) -> Result<(), Error> {
        self.charge(cost).map_err(Error::Budget)
    }

    fn spend_each(&self, count: usize, cost: usize) -> Result<(), Error> {
        self.spend(count.saturating_mul(cost))
    }

    pub(crate) fn charge(&self, cost: usize) -> Result<(), String> {
        self.spent.set(self.spent.get() + cost.min(MAX_COST + 1));
        if self.spent.get() > self.limit {
            return Err(format!(
                "tags and expressions exceed the limit of {} MiB or {} operations: compute this in a script",
                MAX_COST >> 20,
                MAX_COST / STEP_COST
            ));
        }
        Ok(())
    }
}

/// Checks an expression's syntax, and each call's name, number of arguments and literal arguments.
pub fn check(source: &str) -> Result<(), String> {
    lint::lints(&parse(source)?).try_for_each(|lint| match lint {
        Lint::WrongCall(why) => Err(invalid(source, &why)),
        Lint::ItemsAsText => Ok(()),
    })
}

/// Checks an expression's syntax and the names of its functions, and returns its warnings. Unlike [`check`], it accepts
/// a wrong call, which may be in a branch or a step that is never taken.
pub(crate) fn warnings(source: &str) -> Result<Vec<String>, String> {
    Ok(lint::lints(&parse(source)?)
        .map(|lint| format!("in '{}', {lint}", clip(source.trim(), 200)))
        .collect())
}

fn parse(source: &str) -> Result<ast::Expr, String> {
    lexer::tokens(source).and_then(parser::parse).map_err(|why| invalid(source, &why))
}

fn invalid(source: &str, why: &Error) -> String {
    format!("invalid expression '{}': {why}", clip(source, 200))
}

/// The dotted names of the variables in an expression. An invalid one has none.
pub(crate) fn variables(source: &str) -> Vec<String> {
    lexer::tokens(source).and_then(parser::parse).map(|expr| expr.variables()).unwrap_or_default()
}

/// Queries a document. A path that can match several values gives a list.
pub fn jsonpath(document: &Value, path: &str) -> Result<Value, String> {
    jsonpath::query(document, path).map_err(|why| why.to_string())
}

/// A value as a tag prints it: strings bare, everything else as JSON.
pub fn print(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(number) if number.is_f64() => number.as_f64().unwrap_or_default().to_string(),
        other => other.to_string(),
    }
}
