//! Amounts of CPU and memory as Kubernetes writes them.

use super::OptionError;
use gaggle_sched::scheduler::quantity::nanos;
use std::fmt;
use std::str::FromStr;

/// Less than this cannot run a pause container and a small program.
const MIN_MEMORY: u64 = 64 << 20;
pub(super) const MIN_MEMORY_TEXT: &str = "64Mi";

/// Thousandths of a core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CpuMillis(pub u64);

impl FromStr for CpuMillis {
    type Err = OptionError;

    fn from_str(text: &str) -> Result<Self, OptionError> {
        let refused = || OptionError::Cpu(text.to_owned());
        // A fraction of a millicore is a typing mistake.
        let suffixes: &[&str] = if text.contains('.') { &[] } else { &["m"] };
        let millis = scaled(text, suffixes, 1000).ok_or_else(refused)?;
        if millis == 0 { Err(refused()) } else { Ok(Self(millis)) }
    }
}

impl fmt::Display for CpuMillis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}m", self.0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemoryBytes(pub u64);

const MEMORY_SUFFIXES: [&str; 10] = ["Ki", "Mi", "Gi", "Ti", "Pi", "k", "M", "G", "T", "P"];

impl FromStr for MemoryBytes {
    type Err = OptionError;

    fn from_str(text: &str) -> Result<Self, OptionError> {
        let bytes = scaled(text, &MEMORY_SUFFIXES, 1).ok_or_else(|| OptionError::Memory(text.to_owned()))?;
        if bytes < MIN_MEMORY {
            let given = text.to_owned();
            return Err(OptionError::LittleMemory { given });
        }
        Ok(Self(bytes))
    }
}

impl fmt::Display for MemoryBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The quantity in units of `1/scale`, rounded down. Flags take no sign, no exponent and only these suffixes.
fn scaled(text: &str, suffixes: &[&str], scale: i128) -> Option<u64> {
    let suffix = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    if !suffix.is_empty() && !suffixes.contains(&suffix) {
        return None;
    }
    u64::try_from(nanos(text).ok()?.checked_mul(scale)? / 1_000_000_000).ok()
}
