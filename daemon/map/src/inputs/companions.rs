//! `--companion`: the files that lie beside an input, and have its name with another suffix.

use super::files::{self, Finder, Named};
use crate::plan::{Further, Input, Item, Source};
use crate::store::Location;
use anyhow::{Result, anyhow, ensure};
use gaggle_base::listing::Entry;
use gaggle_client_base::volume::{path_of, printable};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// `a.bam` and `.bai` give `a.bam.bai` and `a.bai`.
fn names(input: &Input, suffix: &str) -> Vec<PathBuf> {
    let name = input.name();
    let bases = [Some(name.as_os_str()), name.extension().and(name.file_stem())].into_iter().flatten();
    let names = bases.map(|base| PathBuf::from(OsString::from_iter([base, suffix.as_ref()])));
    names.filter(|other| other != name).collect()
}

/// Adds those of each input. For each suffix, some input of an item must have one.
pub(crate) async fn add(finder: Finder<'_>, items: &mut [Item]) -> Result<()> {
    let suffixes = &finder.spec.sources.companions;
    let in_volumes = in_volumes(finder, items).await?;
    for item in items {
        let mut companions = Vec::new();
        for suffix in suffixes {
            let before = companions.len();
            for (input, name) in item
                .inputs()
                .flat_map(|input| names(input, suffix).into_iter().map(move |name| (input, name)))
            {
                let found = match &input.source {
                    Source::File(path) => local(finder, &path.with_file_name(&name))?,
                    Source::Volume(_) => {
                        let source = in_volumes.get(&input.origin.with_file_name(&name));
                        source.map(|source| Input::new(source.clone(), input.origin.with_file_name(&name)))
                    }
                    Source::Address(_) => None,
                };
                companions.extend(
                    found.map(|found| Input { relative: input.relative.with_file_name(&name), ..found }),
                );
            }
            if let Some(input) = item.inputs().next() {
                let wanted =
                    Vec::from_iter(names(input, suffix).iter().map(|name| printable(name))).join(" or ");
                ensure!(
                    companions.len() > before,
                    "{input} has no companion {wanted} beside it; create that, or leave this input out"
                );
            }
        }
        item.further
            .extend(companions.into_iter().map(|input| Further { column: None, input: Arc::new(input) }));
    }
    Ok(())
}

fn local(finder: Finder<'_>, path: &Path) -> Result<Option<Input>> {
    match path.exists().then(|| files::locate(path)).transpose()? {
        Some(Named::Input(input)) => finder.with_tree(input).map(Some),
        _ => Ok(None),
    }
}

/// The companions that exist in volumes, by their [origin](Input::origin). Each directory is listed once.
async fn in_volumes(finder: Finder<'_>, items: &[Item]) -> Result<HashMap<PathBuf, Source>> {
    let mut wanted = BTreeMap::<_, BTreeSet<_>>::new();
    for input in items.iter().flat_map(Item::inputs) {
        let Some((volume, directory)) =
            input.in_volume().and_then(|file| Some((&file.volume, file.path.parent()?)))
        else {
            continue;
        };
        for suffix in &finder.spec.sources.companions {
            wanted.entry((volume, directory)).or_default().extend(names(input, suffix));
        }
    }
    let mut found = HashMap::new();
    for ((volume, directory), names) in wanted {
        let store = finder.volumes.map_err(|why| anyhow!("{why}"))?;
        let at = Location::root(volume).join(directory);
        let mut entries: Vec<Entry> = store.list(&at, 1).await?;
        entries.retain(|entry| names.contains(&path_of(&entry.path)));
        let inputs = files::of_entries(store, &at, &entries).await?;
        found.extend(inputs.into_iter().map(|input| (input.origin, input.source)));
    }
    Ok(found)
}
