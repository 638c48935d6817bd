//! The local modules that Python scripts import, so that a script beside its helpers needs no `--include`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// `scripts`, and the files and packages of `directory` that they import, directly or not. All are relative to it.
pub(super) fn with_imports(directory: &Path, scripts: Vec<PathBuf>) -> Vec<PathBuf> {
    let mut found = scripts;
    let mut unread = found.clone();
    while let Some(path) = unread.pop() {
        // A file that cannot be read is reported when it is included.
        let Ok(bytes) = std::fs::read(directory.join(&path)) else { continue };
        for name in imported(&String::from_utf8_lossy(&bytes)) {
            let file = PathBuf::from(format!("{name}.py"));
            let is_package = directory.join(name).join("__init__.py").is_file();
            let module = if is_package { PathBuf::from(name) } else { file };
            if (is_package || directory.join(&module).is_file()) && !found.contains(&module) {
                unread.extend(sources(directory, &module));
                found.push(module);
            }
        }
    }
    found
}

/// The Python files of a module or package.
fn sources(directory: &Path, module: &Path) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(directory.join(module)) else { return vec![module.to_owned()] };
    let entries = entries.flatten().filter(|entry| {
        entry.file_type().is_ok_and(|kind| kind.is_dir()) || entry.path().extension() == Some("py".as_ref())
    });
    entries.flat_map(|entry| sources(directory, &module.join(entry.file_name()))).collect()
}

/// The top-level names in a script's `import` statements.
fn imported(text: &str) -> BTreeSet<&str> {
    let lines = text.trim_start_matches('\u{feff}').lines().filter_map(|line| line.split('#').next());
    let modules = lines.flat_map(|line| line.split([';', ':'])).flat_map(|statement| {
        match statement.trim().split_once(char::is_whitespace) {
            Some(("import", list)) => list.split(',').collect(),
            Some(("from", rest)) if rest.contains(" import") => vec![rest],
            _ => Vec::new(),
        }
    });
    let names =
        modules.filter_map(|module| module.trim().split(|c: char| !c.is_alphanumeric() && c != '_').next());
    names.filter(|name| !name.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imported_files_and_packages_are_found_through_each_other() {
        let dir = tempfile::tempdir().unwrap();
        for (path, text) in [
            (
                "skim.py",
                "\u{feff}import sys, cuts as c  # import unused\r\nif c: from lab.fit import line\r\nimport data",
            ),
            ("cuts.py", "import skim; from . import unused"),
            ("lab/__init__.py", ""),
            ("lab/fit/line.py", "def f():\n    import units.si"),
            ("units.py", "print('from unused on')"),
            ("unused.py", ""),
            ("data/a.root", ""),
        ] {
            let path = dir.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let found = with_imports(dir.path(), vec!["skim.py".into()]);
        assert_eq!(found, ["skim.py", "cuts.py", "lab", "units.py"].map(PathBuf::from));
    }
}
