//! Semantic versions. A version is its text; constraints follow Sprig, whose syntax is wider than Cargo's.

use super::parameters::typed;
use crate::expr::error::Error;
use crate::expr::value::Value;
use semver::Version;
use std::cmp::Ordering;

functions! { env;
    "sprig.semver"(version: Version) => version.to_string();
    "sprig.semverCompare"(constraint: String, version: Version) => {
        env.spend_each(constraint.len(), 16)?;
        let invalid = || Error::malformed(&constraint, "a version constraint such as '>=1.2, <2'");
        satisfies(&version, &constraint).ok_or_else(invalid)?
    };
    ".Major"(version: Version) => Value::from(serde_json::Value::from(version.major));
    ".Minor"(version: Version) => Value::from(serde_json::Value::from(version.minor));
    ".Patch"(version: Version) => Value::from(serde_json::Value::from(version.patch));
    ".Prerelease"(version: Version) => version.pre.as_str();
    ".Metadata"(version: Version) => version.build.as_str();
    ".LessThan"(version: Version, other: Version) => version.cmp_precedence(&other).is_lt();
    ".GreaterThan"(version: Version, other: Version) => version.cmp_precedence(&other).is_gt();
}

typed! {
    Version, "version", |value| value.text().filter(|text| !text.contains('*')).and_then(partial).map(|(version, _)| version);
}

/// Reads a version that may start with `v` and lack numbers. Also gives how many numbers it has.
fn partial(text: &str) -> Option<(Version, usize)> {
    let text = text.strip_prefix('v').unwrap_or(text);
    let (numbers, suffix) = text.split_at(text.find(['-', '+']).unwrap_or(text.len()));
    let given = numbers.split('.').take_while(|number| !matches!(*number, "x" | "X" | "*")).take(4);
    let given: Vec<u64> = given.map(|number| number.parse().ok()).collect::<Option<_>>()?;
    let [major, minor, patch] = [0, 1, 2].map(|place| given.get(place).copied().unwrap_or(0));
    let version = Version::parse(&format!("{major}.{minor}.{patch}{suffix}")).ok()?;
    (given.len() <= 3 && text.len() <= 256).then_some((version, given.len()))
}

fn satisfies(version: &Version, constraint: &str) -> Option<bool> {
    constraint.split("||").try_fold(false, |is_met, terms| Some(satisfies_all(version, terms)? || is_met))
}

fn satisfies_all(version: &Version, terms: &str) -> Option<bool> {
    let is_gap = |c: char| c == ',' || c.is_whitespace();
    let mut rest = terms.trim_matches(is_gap);
    let mut is_met = true;
    // A prerelease only meets terms of which one names a prerelease.
    let mut is_eligible = version.pre.is_empty();
    loop {
        let (operator, tail) = rest.split_at(rest.find(|c| !"=!<>~^-".contains(c))?);
        let (bound, tail) = tail.trim_start().split_once(is_gap).unwrap_or((tail.trim_start(), ""));
        rest = tail.trim_start_matches(is_gap);
        let (bound, given) = partial(bound)?;
        let operator = if rest.starts_with("- ") { ">=" } else { operator };
        is_met &= holds(version, operator, &bound, given)?;
        is_eligible |= !bound.pre.is_empty();
        if rest.is_empty() {
            return Some(is_met && is_eligible);
        }
    }
}

fn holds(version: &Version, operator: &str, bound: &Version, given: usize) -> Option<bool> {
    let numbers = |version: &Version| [version.major, version.minor, version.patch];
    let agrees = |count: usize| numbers(version)[..count] == numbers(bound)[..count];
    let exact = version.cmp_precedence(bound);
    let order = if given < 3 && agrees(given) && exact.is_ge() { Ordering::Equal } else { exact };
    Some(match operator {
        "" | "=" => order.is_eq(),
        "!=" => order.is_ne(),
        ">" => order.is_gt(),
        "<" => order.is_lt(),
        ">=" | "=>" => order.is_ge(),
        // The hyphen is that of a range, `1.2 - 1.4`.
        "<=" | "=<" | "-" => order.is_le(),
        "~" | "~>" => order.is_ge() && agrees(given.min(2)),
        "^" => {
            let significant =
                numbers(bound).iter().position(|number| *number > 0).map_or(3, |place| place + 1);
            order.is_ge() && agrees(given.min(significant))
        }
        _ => return None,
    })
}
