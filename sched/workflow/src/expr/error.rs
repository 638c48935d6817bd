//! The reasons for which an expression is refused or fails.

use crate::limits::{MAX_EXPRESSION_BYTES, MAX_EXPRESSION_DEPTH};

pub(super) type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// The message of `Env::charge`.
    #[error("{0}")]
    Budget(String),
    #[error("it exceeds the limit of {MAX_EXPRESSION_BYTES} bytes")]
    TooLong,
    #[error("it exceeds the limit of {MAX_EXPRESSION_DEPTH} levels of nesting")]
    TooDeep,
    #[error("it exceeds the limit of {limit} {unit}")]
    Limit { limit: usize, unit: &'static str },
    #[error("unexpected {0}")]
    Unexpected(String),
    #[error("unexpected {found}, expected {expected}")]
    Expected { found: String, expected: &'static str },
    #[error("a {0} is not closed")]
    Unclosed(&'static str),
    #[error("the name {0} is already declared: choose another")]
    Redeclared(String),
    #[error("{0} is not defined here: predicates have # and #index, and that of reduce also has #acc")]
    OutsidePredicate(String),
    #[error("{what} is not supported: {remedy}")]
    Unsupported { what: String, remedy: &'static str },
    #[error("the function {0} is unknown or not supported")]
    UnknownFunction(String),
    #[error("wrong number of arguments ({given}): call it as {signature}")]
    Arity { given: usize, signature: String },
    #[error("{found} is not a valid {parameter}: call it as {signature}")]
    Argument { found: String, parameter: &'static str, signature: String },
    #[error("cannot compute {left} {operator} {right}")]
    Operands { left: String, operator: &'static str, right: String },
    #[error("expected {expected}, got {found}")]
    Type { expected: &'static str, found: String },
    #[error("{text:?} is not {expected}")]
    Malformed { text: String, expected: String },
    #[error("{0} is out of range")]
    OutOfRange(&'static str),
    #[error("division by zero")]
    DivisionByZero,
    #[error("{0} matches nothing")]
    NoMatch(String),
    /// The message of `sprig.fail`.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    pub(super) fn malformed(text: &str, expected: impl Into<String>) -> Self {
        Self::Malformed { text: super::clip(text, 60).into(), expected: expected.into() }
    }
}
