//! The tree of a parsed expression. Chains are lists, so that long expressions do not make deep trees.

use super::functions::Function;
use super::operators::Operator;
use super::value::Value;

pub(super) enum Expr {
    Literal(Value),
    /// A variable of the workflow: the first part of its dotted name, and the keys that follow.
    Variable(String, Vec<Expr>),
    /// A `let` name or a predicate's `#`, by its position among those in scope.
    Local(usize),
    List(Vec<Expr>),
    Map(Vec<(Expr, Expr)>),
    Not(Box<Expr>),
    /// Operators that apply from left to right.
    Chain(Box<Expr>, Vec<Link>),
    /// A condition and its two results.
    Conditional(Box<[Expr; 3]>),
    /// Statements, then the result.
    Sequence(Vec<Statement>, Box<Expr>),
    Members(Box<Expr>, Vec<Expr>),
    /// A string or list, and its bounds.
    Slice(Box<[Expr; 3]>),
    /// A function, or a method with its receiver as the first argument.
    Call(Callee, Vec<Expr>),
    /// A method after `?.`, which gives nil if its receiver is nil.
    OptionalCall(Callee, Vec<Expr>),
}

/// A function, and the one of its names that the expression uses.
#[derive(Clone, Copy)]
pub(super) struct Callee {
    pub name: &'static str,
    pub function: &'static Function,
}

pub(super) struct Link {
    pub operator: Operator,
    /// As in `not in`.
    pub(crate) negated: bool,
    pub right: Expr,
}

pub(super) enum Statement {
    Let(Expr),
    Discard(Expr),
}

impl Expr {
    pub(super) fn member(mut self, key: Self) -> Self {
        match &mut self {
            Self::Variable(_, keys) | Self::Members(_, keys) => keys.push(key),
            _ => return Self::Members(Box::new(self), vec![key]),
        }
        self
    }

    /// The dotted names of the variables that it reads, up to the first key that is computed.
    pub(super) fn variables(&self) -> Vec<String> {
        let name = |expr: &Self| {
            let Self::Variable(root, keys) = expr else { return None };
            let known = keys.iter().map_while(|key| Some(key.literal()?.text()?.to_owned()));
            Some(known.fold(root.clone(), |name, key| name + "." + &key))
        };
        self.nodes().into_iter().filter_map(name).collect()
    }

    /// This expression and all that it contains.
    pub(super) fn nodes(&self) -> Vec<&Self> {
        let mut nodes = Vec::new();
        let mut unread = vec![self];
        while let Some(expr) = unread.pop() {
            nodes.push(expr);
            match expr {
                Self::Literal(_) | Self::Local(_) => {}
                Self::Variable(_, items)
                | Self::List(items)
                | Self::Call(_, items)
                | Self::OptionalCall(_, items) => unread.extend(items),
                Self::Map(entries) => unread.extend(entries.iter().flat_map(|(key, value)| [key, value])),
                Self::Not(operand) => unread.push(operand),
                Self::Chain(first, links) => {
                    unread.extend(links.iter().map(|link| &link.right).chain([&**first]))
                }
                Self::Conditional(parts) | Self::Slice(parts) => unread.extend(parts.iter()),
                Self::Sequence(statements, result) => {
                    let values =
                        statements.iter().map(|(Statement::Let(value) | Statement::Discard(value))| value);
                    unread.extend(values.chain([&**result]));
                }
                Self::Members(base, keys) => unread.extend(keys.iter().chain([&**base])),
            }
        }
        nodes
    }

    /// The value of a literal. Lists and maps are given without their contents.
    pub(super) fn literal(&self) -> Option<Value> {
        match self {
            Self::Literal(value) => Some(value.clone()),
            Self::List(_) => Some(Value::List(Vec::new())),
            Self::Map(_) => Some(Value::Map(Default::default())),
            _ => None,
        }
    }
}
