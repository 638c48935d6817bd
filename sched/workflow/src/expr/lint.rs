//! Mistakes that the parser accepts. They are warnings at submission, since the expression may still do what is meant.

use super::ast::Expr;
use super::error::Error;
use super::operators::Operator;

#[derive(Debug, thiserror::Error)]
pub(super) enum Lint {
    #[error("a call fails if it is evaluated: {0}")]
    WrongCall(Error),
    #[error(
        "loop items are strings, so two of them join and compare as text, as in Argo: write asInt(item) or \
         asFloat(item) for a number, and string(item) for text"
    )]
    ItemsAsText,
}

pub(crate) fn lints(expr: &Expr) -> impl Iterator<Item = Lint> {
    expr.nodes().into_iter().filter_map(|node| match node {
        Expr::Call(callee, arguments) | Expr::OptionalCall(callee, arguments) => {
            callee.check(arguments).err().map(Lint::WrongCall)
        }
        Expr::Chain(left, links) => {
            let link = links.first()?;
            let differs_for_text = link.operator == Operator::Add || link.operator.is_ordering();
            (differs_for_text && is_item(left) && is_item(&link.right)).then_some(Lint::ItemsAsText)
        }
        _ => None,
    })
}

/// Whether it is `item` or one of its fields. Elements and deeper members keep their JSON types.
fn is_item(expr: &Expr) -> bool {
    let Expr::Variable(root, keys) = expr else { return false };
    let is_name = |key: &Expr| key.literal().is_none_or(|key| key.text().is_some());
    root == "item" && keys.len() <= 1 && keys.iter().all(is_name)
}
