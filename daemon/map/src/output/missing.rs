//! `reduced.missing`: the tasks that the reduced result beside it lacks.

use super::directory::write_file;
use crate::plan::Results;
use crate::run::Run;
use anyhow::{Context, Result, ensure};
use gaggle_client_base::volume::printable;
use std::cell::RefCell;
use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

pub(crate) const NAME: &str = "reduced.missing";
/// Tells the list from a result of that name.
const HEADER: &str = "# gaggle map --allow-fails: these tasks failed, and are not in the reduced result\n";

/// Comes before the download, so that a partial result is never without its list.
pub(crate) async fn write(run: &Run<'_>, results: &RefCell<Results<'_>>) -> Result<()> {
    let excused = results.borrow().excused.clone();
    if excused.is_empty() || results.borrow().reduced().is_none() {
        return Ok(());
    }
    let path = run.spec.output.join(NAME);
    ensure!(
        !path.exists() || is_list(&path),
        "--allow-fails would replace {}; move it away",
        printable(&path)
    );
    let tasks = run.plan.tasks.iter().filter(|task| excused.contains(&task.key));
    write_file(&path, text(tasks.map(|task| task.item.to_string())).as_bytes(), run.events).await
}

/// The list of the tasks with these names.
pub(crate) fn text(names: impl Iterator<Item = String>) -> String {
    names.fold(HEADER.into(), |text, name| text + &name + "\n")
}

/// Comes after the download of a complete result, or after the partial one has moved aside.
pub(crate) fn remove(output: &Path) -> Result<()> {
    let path = output.join(NAME);
    if is_list(&path) {
        fs::remove_file(&path).with_context(|| format!("cannot remove the outdated {}", printable(&path)))?;
    }
    Ok(())
}

fn is_list(path: &Path) -> bool {
    let mut start = [0; HEADER.len()];
    File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok() && start == HEADER.as_bytes()
}
