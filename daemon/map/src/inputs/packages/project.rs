//! What a project's directory says about its software.

use super::list::{PYPROJECT, read_text};
use super::pyproject::{self, Standing};
use crate::event::Events;
use gaggle_client_base::volume::printable;
use std::path::{Path, PathBuf};

/// The list that says most comes first. A `pyproject.toml` counts from the place of its standing on.
const LISTS: [(&str, Option<Standing>); 7] = [
    ("pixi.toml", None),
    (PYPROJECT, Some(Standing::Complete)),
    ("environment.yml", None),
    ("environment.yaml", None),
    (PYPROJECT, Some(Standing::HasDependencies)),
    ("requirements.txt", None),
    (PYPROJECT, Some(Standing::NamesProject)),
];

/// The list of packages in this directory. The run is told which it is.
pub(super) fn find_list(directory: &Path, events: &Events) -> Option<PathBuf> {
    let standing = pyproject::standing(&directory.join(PYPROJECT));
    let present = LISTS.iter().filter(|(name, needed)| match needed {
        Some(_) => standing == *needed,
        None => directory.join(name).is_file(),
    });
    let mut names = present.map(|(name, _)| *name);
    let chosen = directory.join(names.next()?);
    let others =
        Vec::from_iter(names.filter(|name| *name != PYPROJECT || standing > Some(Standing::NamesProject)));
    events.note(match others[..] {
        [] => format!("the packages are those of {}", printable(&chosen)),
        _ => format!(
            "the packages are those of {}; for {}, pass --packages",
            printable(&chosen),
            others.join(" or ")
        ),
    });
    Some(chosen)
}

/// The version that uv and pyenv would choose, such as `3.11`.
pub(super) fn python(directory: &Path) -> Option<String> {
    let text = read_text(&directory.join(".python-version")).ok()?;
    let line = text.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with('#'))?;
    let minor = line.trim_start_matches("cpython").trim_start_matches(['-', '@']).strip_prefix("3.")?;
    Some(format!("3.{}", minor.split(|c: char| !c.is_ascii_digit()).next()?.parse::<u8>().ok()?))
}
