//! The imports between a crate's modules, for tests of its structure.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

/// The modules that each module names.
pub type Imports = BTreeMap<String, BTreeSet<String>>;

/// The code of each module below `dir`, by its path from there, without tests and comments.
pub fn modules(dir: &Path) -> io::Result<BTreeMap<String, String>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        if name == "lib" || name == "tests" {
            continue;
        }
        if path.is_dir() {
            for (inner, code) in modules(&path)? {
                found.insert(if inner == "mod" { name.clone() } else { format!("{name}::{inner}") }, code);
            }
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(path)?;
            let lines = text.lines().take_while(|line| *line != "#[cfg(test)]");
            let code: Vec<_> = lines.filter(|line| !line.trim_start().starts_with("//")).collect();
            found.insert(name, code.join("\n"));
        }
    }
    Ok(found)
}

/// Reads the paths that begin with `crate` or `super`. A module also imports the modules that it declares.
pub fn imports(modules: &BTreeMap<String, String>) -> Imports {
    let parent =
        |name: &str| name.rsplit_once("::").map_or(String::new(), |(parent, _)| format!("{parent}::"));
    let imports = modules.iter().map(|(name, code)| {
        let code = code.replace("super::", &format!("crate::{}", parent(name)));
        let paths = code.split("crate::").skip(1).flat_map(|rest| {
            let path = rest.split([';', '(']).next().unwrap_or_default();
            let (base, group) = path.split_once('{').unwrap_or(("", path));
            group
                .split([',', '}'])
                .filter(|item| !item.trim().is_empty())
                .map(move |item| format!("{base}{}::", item.trim()))
        });
        let named =
            paths.filter_map(|path| modules.keys().rfind(|module| path.starts_with(&format!("{module}::"))));
        let declared = modules.keys().filter(|module| parent(module) == format!("{name}::"));
        (name.clone(), named.chain(declared).filter(|used| *used != name).cloned().collect())
    });
    imports.collect()
}

/// The modules that are in a cycle or import one. Imports of modules that are not keys do not count.
pub fn in_cycles(mut imports: Imports) -> Vec<String> {
    while let Some((leaf, _)) =
        imports.iter().find(|(_, used)| used.iter().all(|it| !imports.contains_key(it)))
    {
        imports.remove(&leaf.clone());
    }
    imports.into_keys().collect()
}
