//! The values of `--env`. They reach pods as a script in a Secret, since the role `view` can read manifests.

use crate::plan::quote;
use crate::spec::{Program, Zone};

/// The script's key in the Secret.
pub(crate) const KEY: &str = "variables";
/// Where a pod has the script.
pub(super) const PATH: &str = gaggle_worker::paths::VARIABLES;

/// Every run outside UTC has a time zone, which needs no Secret.
fn is_public(name: &str) -> bool {
    name == Zone::VARIABLE
}

/// The variables that may stand in a manifest.
pub(super) fn public(program: &Program) -> impl Iterator<Item = (&String, &Vec<u8>)> {
    program.variables.iter().filter(|(name, _)| is_public(name))
}

/// Exports all others. `None` if there are none.
pub(crate) fn script(program: &Program) -> Option<Vec<u8>> {
    let private = program.variables.iter().filter(|(name, _)| !is_public(name));
    let lines =
        private.flat_map(|(name, value)| [b"export ", name.as_bytes(), b"=", &quote(value), b"\n"].concat());
    Some(lines.collect::<Vec<u8>>()).filter(|script| !script.is_empty())
}
