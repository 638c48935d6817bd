//! `--param`: a name and its values.

use crate::plan::is_identifier;
use crate::spec::{MAX_TASKS, Param, Values};
use anyhow::{Context, Result, bail, ensure};

const MAX_PADDED_DIGITS: usize = 64;

pub(crate) fn parse(text: &str) -> Result<Param> {
    let (name, values) = text.split_once('=').context("write NAME=1..100, NAME=a,b,c or NAME=@FILE")?;
    let is_valid = is_identifier(&name.replace('-', "_"));
    ensure!(is_valid, "a name has letters, digits, - and _, and does not begin with a digit");
    let values = match values.strip_prefix('@') {
        Some(file) => Values::InFile(file.into()),
        None => Values::Given(list(values)?),
    };
    Ok(Param { name: name.into(), values })
}

fn list(text: &str) -> Result<Vec<String>> {
    let mut values = Vec::new();
    for item in text.split(',').map(str::trim) {
        ensure!(!item.is_empty(), "a value is empty; for values with commas, use NAME=@FILE");
        values.extend(range(item)?.unwrap_or_else(|| vec![item.into()]));
        ensure!(values.len() <= MAX_TASKS, "a run has at most {MAX_TASKS} tasks");
    }
    Ok(values)
}

/// `FIRST..LAST` or `FIRST..LAST..STEP`, as bash expands it. `None` for other text.
fn range(text: &str) -> Result<Option<Vec<String>>> {
    let parts: Vec<_> = text.split("..").collect();
    let is_numeric = |part: &&str| part.chars().all(|c| c.is_ascii_digit() || "+-.eE={}".contains(c));
    if parts.len() < 2 || !parts.iter().all(is_numeric) || !text.contains(|c: char| c.is_ascii_digit()) {
        return Ok(None);
    }
    let numbers: Result<Vec<i64>, _> = parts.iter().map(|part| part.parse()).collect();
    let (first, last, step) = match numbers.as_deref() {
        Ok(&[first, last]) => (first, last, 1),
        Ok(&[first, last, step]) if step > 0 => (first, last, step),
        _ => bail!(
            "\"{text}\" is not a range of whole numbers, such as 1..100 or 0..1000..50; list other values with commas"
        ),
    };
    let steps = last.abs_diff(first) / step.unsigned_abs();
    ensure!(steps < MAX_TASKS as u64, "a run has at most {MAX_TASKS} tasks");
    let is_padded = |part: &&str| matches!(part.trim_start_matches('-').as_bytes(), [b'0', _, ..]);
    let width = if parts[..2].iter().any(is_padded) { parts[0].len().max(parts[1].len()) } else { 0 };
    ensure!(width <= MAX_PADDED_DIGITS, "the numbers of a range have at most {MAX_PADDED_DIGITS} digits");
    let step = i128::from(if last < first { -step } else { step });
    let numbers = (0..=i128::from(steps)).map(|index| i128::from(first) + index * step);
    Ok(Some(numbers.map(|number| format!("{number:0width$}")).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(text: &str) -> Result<String> {
        let Values::Given(values) = parse(text)?.values else { bail!("a file") };
        Ok(values.join(" "))
    }

    #[test]
    fn ranges_expand_and_other_values_keep_their_text() {
        for (given, expected) in [
            ("n=1..3,7", "1 2 3 7"),
            ("n=098..101", "098 099 100 101"),
            ("n=1..-1", "1 0 -1"),
            ("first-event=0..100..50", "0 50 100"),
            (
                "x=1.0, 007,1e3,99999999999999999999,no,../1,a=b",
                "1.0 007 1e3 99999999999999999999 no ../1 a=b",
            ),
        ] {
            assert_eq!(values(given).unwrap(), expected);
        }
    }

    #[test]
    fn what_only_looks_like_a_range_is_refused() {
        for wrong in [
            "n",
            "=1",
            "1n=1",
            "n=",
            "n=a,,b",
            "n=0.1..0.5",
            "n=1..",
            "n=1...3",
            "n={1..3}",
            "n=1..3..0",
            "n=1..1000000000",
            &format!("n={}..1", "0".repeat(70_000)),
        ] {
            assert!(values(wrong).is_err(), "{wrong}");
        }
    }
}
