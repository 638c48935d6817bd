//! Kubernetes quantities as whole numbers.

use gaggle_sched::scheduler::quantity::nanos;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

/// The quantity in units of `1/scale`, rounded up; `None` if it is not one or does not fit.
///
/// `scaled("250m", 1000)` is 250, `scaled("1Ki", 1)` is 1024.
pub(super) fn scaled(quantity: &Quantity, scale: i64) -> Option<i64> {
    let billionths = nanos(quantity.0.trim()).ok()?.checked_mul(scale.into())?;
    i64::try_from(u128::try_from(billionths).ok()?.div_ceil(1_000_000_000)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_read_as_kubernetes_writes_them() {
        for (text, scale, expected) in [
            ("250m", 1000, Some(250)),
            ("2", 1000, Some(2000)),
            ("0.1", 1000, Some(100)),
            ("1.5", 1000, Some(1500)),
            ("64Mi", 1, Some(64 << 20)),
            ("1e3", 1, Some(1000)),
            ("100M", 1, Some(100_000_000)),
            ("0", 1, Some(0)),
            ("1u", 1000, Some(1)),
            ("9007199254740993", 1, Some(9_007_199_254_740_993)),
            ("-1", 1, None),
            ("many", 1, None),
            ("", 1, None),
            ("1e40", 1, None),
        ] {
            assert_eq!(scaled(&Quantity(text.into()), scale), expected, "{text}");
        }
    }
}
