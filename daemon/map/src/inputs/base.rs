//! `--relative-to`: names of results that do not depend on the other inputs.

use super::files::{self, Named};
use crate::plan::{Input, Source};
use anyhow::{Context, Result};
use gaggle_client_base::failure::Usage;
use gaggle_client_base::volume::{below, printable};
use std::path::{self, Component, Path, PathBuf};

/// What becomes of an input that does not lie below the directory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outside {
    Refused,
    /// It names no result, so its own name will do.
    Bare,
}

pub(super) fn apply(base: Option<&Path>, inputs: &mut [(usize, Input)], outside: Outside) -> Result<()> {
    let Some(base) = base else { return Ok(()) };
    let origin = match base.is_dir() {
        true => base.canonicalize()?,
        false => match files::locate(base).context("--relative-to")? {
            Named::Input(input) => input.origin,
            Named::InVolume { volume, pattern } => below(volume.as_ref(), &pattern),
        },
    };
    for (_, input) in inputs.iter_mut() {
        let relative = as_typed(base, input).or_else(|| strip(&input.origin, &origin));
        input.relative =
            relative.or((outside == Outside::Bare).then(|| input.name().into())).ok_or_else(|| {
                Usage(format!(
                    "{input} does not lie below --relative-to {}; name a directory above all inputs",
                    printable(base)
                ))
            })?;
    }
    files::tell_addresses_apart(inputs.iter_mut().map(|(_, input)| input).collect());
    Ok(())
}

/// A directory of the dataset may be a link to another disk.
fn as_typed(base: &Path, input: &Input) -> Option<PathBuf> {
    let Source::File(given) = &input.source else { return None };
    strip(&path::absolute(given).ok()?, &path::absolute(base).ok()?)
}

fn strip(path: &Path, base: &Path) -> Option<PathBuf> {
    let rest = path.strip_prefix(base).ok()?;
    let is_below =
        rest.file_name().is_some() && rest.components().all(|step| matches!(step, Component::Normal(_)));
    is_below.then(|| rest.components().collect())
}
