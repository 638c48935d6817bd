//! The types that parameters of functions can have, and how arguments are converted to them.

use crate::expr::ast::{Callee, Expr};
use crate::expr::error::{Error, Result};
use crate::expr::eval::Evaluator;
use crate::expr::value::{List, Map, Value};
use crate::expr::variables::Form;
use std::fmt;

pub(super) struct Parameter {
    pub name: &'static str,
    pub kind: Kind,
    pub count: Count,
}

pub(super) struct Kind {
    name: &'static str,
    /// Gives a value back if it cannot be an argument of this kind.
    pub(crate) refuses: fn(Value) -> Option<Value>,
    /// The `#` names of a predicate.
    pub(crate) locals: &'static [&'static str],
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Count {
    One,
    Optional,
    Rest,
}

impl Parameter {
    pub(super) const fn of<'a, T: Argument<'a>>(name: &'static str) -> Self {
        Self { name, kind: T::KIND, count: T::COUNT }
    }
}

impl fmt::Display for Parameter {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        match self.count {
            Count::One => write!(f, "{}: {}", self.name, self.kind.name),
            Count::Optional => write!(f, "[{}: {}]", self.name, self.kind.name),
            Count::Rest => write!(f, "{}: {}...", self.name, self.kind.name),
        }
    }
}

/// The arguments of one call, which are evaluated as they are taken.
pub(super) struct Arguments<'a> {
    callee: Callee,
    evaluator: &'a Evaluator<'a>,
    receiver: Option<Value>,
    rest: &'a [Expr],
    taken: usize,
}

impl<'a> Arguments<'a> {
    pub(super) fn new(
        callee: Callee,
        evaluator: &'a Evaluator<'a>,
        receiver: Option<Value>,
        rest: &'a [Expr],
    ) -> Self {
        Self { callee, evaluator, receiver, rest, taken: 0 }
    }

    fn expr(&mut self) -> Result<&'a Expr> {
        let missing = || Error::Arity { given: self.taken, signature: self.callee.signature() };
        self.rest.split_off_first().ok_or_else(missing)
    }
}

pub(super) trait Argument<'a>: Sized {
    const KIND: Kind;
    const COUNT: Count = Count::One;

    fn take(arguments: &mut Arguments<'a>) -> Result<Self>;
}

/// A type that one value is converted to.
pub(crate) trait Typed: Sized {
    const NAME: &'static str;
    const FORM: Form = Form::Whole;

    /// Gives the value back if it does not fit.
    fn convert(value: Value) -> Result<Self, Value>;
}

impl<'a, T: Typed> Argument<'a> for T {
    const KIND: Kind = Kind { name: T::NAME, refuses: |value| T::convert(value).err(), locals: &[] };

    fn take(arguments: &mut Arguments<'a>) -> Result<Self> {
        let value = match arguments.receiver.take() {
            Some(receiver) => receiver,
            None => arguments.evaluator.eval_as(arguments.expr()?, T::FORM)?,
        };
        arguments.taken += 1;
        T::convert(value).map_err(|value| arguments.callee.refusal(arguments.taken - 1, &value))
    }
}

impl<'a, T: Argument<'a>> Argument<'a> for Option<T> {
    const KIND: Kind = T::KIND;
    const COUNT: Count = Count::Optional;

    fn take(arguments: &mut Arguments<'a>) -> Result<Self> {
        (!arguments.rest.is_empty()).then(|| T::take(arguments)).transpose()
    }
}

/// All remaining arguments.
pub(super) struct Rest<T>(pub Vec<T>);

impl<T> Rest<T> {
    pub(super) fn after(self, first: T) -> impl Iterator<Item = T> {
        std::iter::once(first).chain(self.0)
    }
}

impl<'a, T: Argument<'a>> Argument<'a> for Rest<T> {
    const KIND: Kind = T::KIND;
    const COUNT: Count = Count::Rest;

    fn take(arguments: &mut Arguments<'a>) -> Result<Self> {
        (0..arguments.rest.len()).map(|_| T::take(arguments)).collect::<Result<_>>().map(Self)
    }
}

/// An argument that is evaluated for each element of a list, with the first `NAMES` of `#`, `#index`, `#acc`.
pub(crate) struct Predicate<'a, const NAMES: usize = 2> {
    evaluator: &'a Evaluator<'a>,
    body: &'a Expr,
}

impl<const NAMES: usize> Predicate<'_, NAMES> {
    pub(super) fn apply(&self, bound: [Value; NAMES]) -> Result<Value> {
        self.evaluator.eval_with(self.body, bound)
    }
}

impl<'a, const NAMES: usize> Argument<'a> for Predicate<'a, NAMES> {
    const KIND: Kind =
        Kind { name: "predicate", refuses: |_| None, locals: ["#", "#index", "#acc"].split_at(NAMES).0 };

    fn take(arguments: &mut Arguments<'a>) -> Result<Self> {
        arguments.taken += 1;
        Ok(Self { evaluator: arguments.evaluator, body: arguments.expr()? })
    }
}

impl Typed for Value {
    const NAME: &'static str = "any";

    fn convert(value: Value) -> Result<Self, Value> {
        Ok(value)
    }
}

impl Typed for String {
    const NAME: &'static str = "string";
    const FORM: Form = Form::Text;

    fn convert(value: Value) -> Result<Self, Value> {
        match value {
            Value::Text(text) => Ok(text),
            Value::Item(item) => Ok(item.text),
            other => Err(other),
        }
    }
}

impl Typed for List {
    const NAME: &'static str = "list";

    fn convert(value: Value) -> Result<Self, Value> {
        match value.into_spelled() {
            Value::List(items) => Ok(items),
            other => Err(other),
        }
    }
}

impl Typed for Map {
    const NAME: &'static str = "map";

    fn convert(value: Value) -> Result<Self, Value> {
        match value.into_spelled() {
            Value::Map(map) => Ok(map),
            other => Err(other),
        }
    }
}

/// Implements [`Typed`] with a function that reads a borrowed value.
macro_rules! typed {
    ($($type:ty, $name:literal, |$value:ident| $read:expr;)*) => {$(
        impl $crate::expr::functions::parameters::Typed for $type {
            const NAME: &'static str = $name;

            fn convert(value: Value) -> Result<Self, Value> {
                let read = |$value: &Value| $read;
                read(&value).ok_or(value)
            }
        }
    )*};
}
pub(super) use typed;

typed! {
    bool, "boolean", |value| value.boolean().ok();
    i64, "integer", |value| value.whole();
    usize, "non-negative integer", |value| usize::try_from(value.whole()?).ok();
    f64, "number", |value| value.float();
}
