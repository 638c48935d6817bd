//! Which objects a command line names: `TYPE NAME...`, `TYPE/NAME ...`, selectors and namespaces.

use super::discovery::{Catalogue, ResourceType};
use gaggle_client_base::failure::Usage;

pub(crate) use gaggle_client_base::flags::NamespaceArgs;
pub(crate) use gaggle_client_base::query::{Query, check_name};

/// One kind of objects, and which of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    pub resource: ResourceType,
    /// Empty: all of them, or those that a selector matches.
    pub names: Vec<String>,
}

/// Reads `TYPE[,TYPE] [NAME...]` and `TYPE/NAME ...`, as kubectl does.
pub(crate) fn parse_targets(catalogue: &Catalogue, words: &[String]) -> anyhow::Result<Vec<Target>> {
    let missing = "no resource given: use TYPE, TYPE NAME or TYPE/NAME (pods, node pc1, job/hello)";
    let first = words.first().ok_or_else(|| Usage(missing.into()))?;
    if words.iter().any(|word| word.contains('/')) {
        return words.iter().map(|word| slash_target(catalogue, word)).collect();
    }
    let mut targets = Vec::new();
    for kind in first.split(',').filter(|kind| !kind.is_empty()) {
        let category = catalogue.category(kind);
        if category.is_empty() {
            targets.push(catalogue.find(kind)?);
        } else {
            targets.extend(category);
        }
    }
    let names = words[1..].to_vec();
    names.iter().try_for_each(|name| check_name(name))?;
    if targets.len() > 1 && !names.is_empty() {
        return Err(Usage("several types with names: write TYPE/NAME for each".into()).into());
    }
    Ok(targets
        .into_iter()
        .map(|resource| Target { resource: resource.clone(), names: names.clone() })
        .collect())
}

fn slash_target(catalogue: &Catalogue, word: &str) -> anyhow::Result<Target> {
    let mixed = || Usage(format!("\"{word}\": write TYPE/NAME for every object when one is written so"));
    let (kind, name) = word.split_once('/').ok_or_else(mixed)?;
    if kind.is_empty() || name.is_empty() || name.contains('/') {
        return Err(Usage(format!("\"{word}\" is not TYPE/NAME")).into());
    }
    check_name(name)?;
    Ok(Target { resource: catalogue.find(kind)?.clone(), names: vec![name.to_owned()] })
}

/// One named object, for commands about exactly one.
pub(crate) fn parse_single(
    catalogue: &Catalogue,
    words: &[String],
) -> anyhow::Result<(ResourceType, String)> {
    let mut targets = parse_targets(catalogue, words)?;
    match (targets.pop(), targets.is_empty()) {
        (Some(Target { resource, mut names }), true) if names.len() == 1 => Ok((resource, names.remove(0))),
        _ => Err(Usage("name one object: TYPE/NAME".into()).into()),
    }
}
