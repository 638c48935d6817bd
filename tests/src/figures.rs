//! What benchmarks report.

/// Named figures of one case in one round.
pub type Figures = Vec<(&'static str, f64)>;

/// The middle of at least one value, or the larger of the two in the middle.
#[must_use]
pub fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[sorted.len() / 2]
}

/// The median and the range of at least one value.
pub fn spread(values: impl Iterator<Item = f64>) -> String {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    let [least, median, most] = [0, values.len() / 2, values.len() - 1].map(|at| values[at]);
    format!("{median:.2} ({least:.2} to {most:.2})")
}
