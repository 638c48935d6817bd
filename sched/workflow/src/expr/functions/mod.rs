//! The table of functions: expr's, Argo's, Sprig's (`sprig.name`) and the methods of values (`.Name`).
//!
//! An entry's Rust types are its signature. Validation checks calls against them, and evaluation converts the
//! arguments with them. The table has one section for each kind of value.

/// Defines a section of the table. An entry has its names, its parameters and its result. The first word names
/// the [`Env`] for the results.
macro_rules! functions {
    ($env:ident; $($($name:literal)|+ ($($parameter:ident: $type:ty),*) => $result:expr;)*) => {
        pub(super) const FUNCTIONS: &[super::Function] = &[$(super::Function {
            names: &[$($name),+],
            parameters: &[$(super::Parameter::of::<$type>(stringify!($parameter))),*],
            body: |$env, arguments| {
                let _ = (&$env, &arguments);
                $(let $parameter = <$type as super::Argument>::take(arguments)?;)*
                Ok($result.into())
            },
        }),*];
    };
}

mod encodings;
mod lists;
mod maps;
mod numbers;
mod parameters;
mod paths;
mod predicates;
mod strings;
mod times;
mod values;
mod versions;
mod words;

use super::Env;
use super::ast::{Callee, Expr};
use super::error::{Error, Result};
use super::eval::Evaluator;
use super::value::Value;
use parameters::{Argument, Arguments, Count, Parameter};
use std::collections::BTreeMap;
use std::sync::LazyLock;

const SECTIONS: [&[Function]; 11] = [
    encodings::FUNCTIONS,
    lists::FUNCTIONS,
    maps::FUNCTIONS,
    numbers::FUNCTIONS,
    paths::FUNCTIONS,
    predicates::FUNCTIONS,
    strings::FUNCTIONS,
    times::FUNCTIONS,
    values::FUNCTIONS,
    versions::FUNCTIONS,
    words::FUNCTIONS,
];

/// Sprig's functions that are left out, and what to do instead.
const LEFT_OUT: [(&str, &str); 3] = [
    ("env expandenv", "Argo does not offer it either; pass the value as a parameter"),
    ("getHostByName", "resolve the name in a step"),
    (
        "bcrypt htpasswd derivePassword encryptAES decryptAES genPrivateKey buildCustomCert genCA genCAWithKey \
         genSelfSignedCert genSelfSignedCertWithKey genSignedCert genSignedCertWithKey",
        "compute keys, certificates and password hashes in a step",
    ),
];

pub(super) struct Function {
    names: &'static [&'static str],
    parameters: &'static [Parameter],
    body: fn(&Env, &mut Arguments) -> Result<Value>,
}

fn all() -> impl Iterator<Item = Callee> {
    let functions = SECTIONS.into_iter().flatten();
    functions.flat_map(|function| function.names.iter().map(move |name| Callee { name, function }))
}

/// How each function is called, as messages show it: `trim(text: string, [characters: string])`.
pub fn signatures() -> impl Iterator<Item = String> {
    all().map(Callee::signature)
}

pub(super) fn find(name: &str) -> Result<Callee> {
    static BY_NAME: LazyLock<BTreeMap<&str, Callee>> =
        LazyLock::new(|| all().map(|callee| (callee.name, callee)).collect());
    BY_NAME.get(name).copied().ok_or_else(|| {
        let is_listed =
            |names: &str| names.split(' ').any(|listed| name.strip_prefix("sprig.") == Some(listed));
        match LEFT_OUT.into_iter().find(|(names, _)| is_listed(names)) {
            Some((_, remedy)) => Error::Unsupported { what: format!("the function {name}"), remedy },
            None => Error::UnknownFunction(name.into()),
        }
    })
}

impl Callee {
    /// The `#` names that the argument at a position can use.
    pub(crate) fn locals(self, position: usize) -> &'static [&'static str] {
        self.parameter(position).map_or(&[], |parameter| parameter.kind.locals)
    }

    /// Checks the number of arguments, and the types of those that are literals.
    pub(super) fn check(self, arguments: &[Expr]) -> Result<()> {
        self.check_count(arguments.len())?;
        for (position, argument) in arguments.iter().enumerate() {
            let given = self.parameter(position).zip(argument.literal());
            if let Some(value) = given.and_then(|(parameter, value)| (parameter.kind.refuses)(value)) {
                return Err(self.refusal(position, &value));
            }
        }
        Ok(())
    }

    fn check_count(self, given: usize) -> Result<()> {
        let required =
            self.function.parameters.iter().filter(|parameter| parameter.count == Count::One).count();
        if given < required || given.checked_sub(1).is_some_and(|last| self.parameter(last).is_none()) {
            return Err(Error::Arity { given, signature: self.signature() });
        }
        Ok(())
    }

    /// `receiver` is a first argument that is already evaluated.
    pub(super) fn call(
        self,
        evaluator: &Evaluator,
        receiver: Option<Value>,
        arguments: &[Expr],
    ) -> Result<Value> {
        self.check_count(usize::from(receiver.is_some()) + arguments.len())?;
        (self.function.body)(evaluator.env, &mut Arguments::new(self, evaluator, receiver, arguments))
    }

    fn parameter(self, position: usize) -> Option<&'static Parameter> {
        let parameters = self.function.parameters;
        parameters.get(position).or(parameters.last().filter(|last| last.count == Count::Rest))
    }

    fn refusal(self, position: usize, value: &Value) -> Error {
        let parameter = self.parameter(position).map_or("argument", |parameter| parameter.name);
        Error::Argument { found: value.brief(), parameter, signature: self.signature() }
    }

    fn signature(self) -> String {
        let parameters: Vec<_> = self.function.parameters.iter().map(Parameter::to_string).collect();
        match parameters.split_first().filter(|_| self.name.starts_with('.')) {
            Some((receiver, rest)) => format!("({receiver}){}({})", self.name, rest.join(", ")),
            None => format!("{}({})", self.name, parameters.join(", ")),
        }
    }
}

/// A limit on a number of results, where a negative one means all.
fn at_most(count: i64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}
