//! Quantities that are added up and told again, in the form that Kubernetes gives them.

use crate::scheduler::quantity::{self, Format, written};
use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use std::collections::BTreeMap;
use std::fmt;

/// Amounts by resource name.
pub(crate) type Amounts = BTreeMap<String, Amount>;

/// An amount in thousandths, and what people wrote it in.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Amount {
    pub millis: i128,
    format: Format,
}

impl Amount {
    pub(crate) fn count(count: usize) -> Self {
        Self::millis(i128::try_from(count).unwrap_or(i128::MAX / 1000) * 1000)
    }

    pub(crate) fn millis(millis: i128) -> Self {
        Self { millis, format: Format::Decimal }
    }

    /// What is no quantity counts as nothing: the API refuses such objects.
    pub(crate) fn of(quantity: &Quantity) -> Self {
        let millis = quantity::millis(&quantity.0).unwrap_or(0);
        Self { millis, format: Format::of(&quantity.0) }
    }

    /// What is more than `other`.
    pub(super) fn minus(self, other: Option<&Self>) -> Self {
        Self { millis: self.millis.saturating_sub(other.map_or(0, |other| other.millis)), ..self }
    }

    /// The sum, in the form of what was there first.
    pub(crate) fn plus(self, other: Self) -> Self {
        let form = if self.millis == 0 { other } else { self };
        Self { millis: self.millis.saturating_add(other.millis), ..form }
    }
}

/// As much is the same, however it is written.
impl PartialEq for Amount {
    fn eq(&self, other: &Self) -> bool {
        self.millis == other.millis
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&written(self.millis.saturating_mul(1_000_000), self.format))
    }
}

pub(crate) fn amounts(quantities: Option<&BTreeMap<String, Quantity>>) -> Amounts {
    quantities.into_iter().flatten().map(|(name, quantity)| (name.clone(), Amount::of(quantity))).collect()
}

/// Requests and limits of a container.
pub(crate) fn of_container(resources: Option<&ResourceRequirements>) -> (Amounts, Amounts) {
    let of = |field: fn(&ResourceRequirements) -> &Option<BTreeMap<String, Quantity>>| {
        amounts(resources.and_then(|resources| field(resources).as_ref()))
    };
    (of(|resources| &resources.requests), of(|resources| &resources.limits))
}

pub(crate) fn add(sum: &mut Amounts, more: &Amounts) {
    for (name, amount) in more {
        let total = sum.get(name).map_or(*amount, |before| before.plus(*amount));
        sum.insert(name.clone(), total);
    }
}

/// Raises each amount to what the other has of it.
pub(crate) fn at_least(amounts: &mut Amounts, floor: &Amounts) {
    for (name, floor) in floor {
        let entry = amounts.entry(name.clone()).or_insert(*floor);
        if entry.millis < floor.millis {
            *entry = *floor;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_told_in_their_shortest_form() {
        for (text, expected) in [
            ("0.5", "500m"),
            ("2000m", "2"),
            ("1024Mi", "1Gi"),
            ("1536Mi", "1536Mi"),
            ("512", "512"),
            ("0.5Ki", "512"),
            ("2306867200", "2306867200"),
            ("2000000", "2M"),
            ("0", "0"),
            ("1e3", "1e3"),
        ] {
            assert_eq!(Amount::of(&Quantity(text.into())).to_string(), expected, "{text}");
        }
        let sum = Amount::count(0).plus(Amount::of(&Quantity("600Mi".into())));
        assert_eq!(sum.plus(Amount::of(&Quantity("424Mi".into()))).to_string(), "1Gi");
    }
}
