//! Tags (`{{name}}`, `{{=expression}}`), `when` conditions and the expression language, within a budget.
//!
//! Expressions run in the leader, so none may abort the process or run for long. The `expr-lang` crate
//! guarantees neither.

mod eval;
mod functions;
mod lexer;
mod parser;
mod tags;

pub use functions::jsonpath;
pub(crate) use functions::time_value;
pub(crate) use tags::tags;

use crate::limits::MAX_COST;
use crate::time::Millis;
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

    pub fn evaluate(&self, source: &str) -> Result<Value, String> {
        self.run(source, lexer::tokens(source))
    }

    /// The text that replaces the tag `{{=source}}`, or `None` if the value is nil.
    fn printed(&self, source: &str) -> Result<Option<String>, String> {
        let value = self.evaluate(source)?;
        let text = value[functions::TIME].as_i64().map_or_else(|| print(&value), crate::time::format);
        Ok((!value.is_null()).then_some(text))
    }

    /// Evaluates a boolean expression, after substituting its tags.
    pub fn test(&self, source: &str) -> Result<bool, String> {
        eval::boolean(&self.evaluate(&self.render(source)?)?)
    }

    /// Evaluates a `when` whose tags are substituted. Bare words in it are strings.
    pub fn when(&self, source: &str) -> Result<bool, String> {
        if source.trim().is_empty() {
            return Ok(true);
        }
        let value = self.run(source, lexer::when_tokens(source));
        eval::boolean(&value.map_err(|why| format!("{why} (quote values that are not single words)"))?)
    }

    fn run(&self, source: &str, tokens: Result<Vec<lexer::Token>, String>) -> Result<Value, String> {
        self.charge(source.len())?;
        let value = tokens.and_then(parser::parse).and_then(|expr| self.eval(&expr, &Value::Null));
        value.map_err(|why| format!("cannot evaluate '{}': {why}", clip(source, 200)))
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

/// Checks an expression's syntax and function names.
pub fn check(source: &str) -> Result<(), String> {
    let parsed = lexer::tokens(source).and_then(parser::parse);
    parsed.map(drop).map_err(|why| format!("invalid expression '{}': {why}", clip(source, 200)))
}

/// A value as a tag prints it: strings bare, everything else as JSON.
pub fn print(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(number) if number.is_f64() => number.as_f64().unwrap_or_default().to_string(),
        other => other.to_string(),
    }
}

pub(crate) fn clip(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}
