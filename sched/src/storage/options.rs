//! What a claim can ask of its shared volume, through annotations.

use super::{Records, Volume};
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use std::str::FromStr;

/// The least number of copies of the volume's content.
pub const COPIES_ANNOTATION: &str = "gaggle.dev/copies";
/// A [`Durability`].
pub const DURABILITY_ANNOTATION: &str = "gaggle.dev/durability";

const COPIES: RangeInclusive<usize> = 2..=9;

/// Why the value of a claim's annotation is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages describe the variants")]
pub enum OptionError {
    #[error("must be a number from {} to {}", COPIES.start(), COPIES.end())]
    Copies,
    #[error("must be \"close\" or \"fsync\"")]
    Durability,
}

/// Which calls wait for a file's commit. The end of a pod always does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Durability {
    /// `close` and `fsync`.
    #[default]
    Close,
    /// Only `fsync`.
    Fsync,
}

impl Durability {
    /// The value as the annotation spells it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Close => "close",
            Self::Fsync => "fsync",
        }
    }
}

impl FromStr for Durability {
    type Err = OptionError;

    fn from_str(text: &str) -> Result<Self, OptionError> {
        [Self::Close, Self::Fsync].into_iter().find(|one| one.as_str() == text).ok_or(OptionError::Durability)
    }
}

/// Parses the annotation with the number of copies, and checks its range.
pub fn parse_copies(text: &str) -> Result<usize, OptionError> {
    text.parse().ok().filter(|copies| COPIES.contains(copies)).ok_or(OptionError::Copies)
}

impl<'a> Records<'a> {
    fn option(self, volume: &Volume, annotation: &str) -> Option<&'a str> {
        self.0.get(volume.claim.as_ref()?)?.annotation(annotation)
    }

    /// The least number of copies that the volume's content should have.
    pub fn copies(self, volume: &Volume) -> usize {
        let asked = self.option(volume, COPIES_ANNOTATION).and_then(|text| parse_copies(text).ok());
        asked.unwrap_or(*COPIES.start())
    }

    /// The durability that the volume's claim asks for; the default if its annotation is absent or invalid.
    pub fn durability(self, volume: &Volume) -> Durability {
        self.option(volume, DURABILITY_ANNOTATION).and_then(|text| text.parse().ok()).unwrap_or_default()
    }
}
