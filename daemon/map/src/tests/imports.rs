//! The rules of the crate's structure.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Each may import only those after it.
const LAYERS: [&str; 14] = [
    "cli",
    "session",
    "report",
    "runner",
    "inputs",
    "output",
    "run",
    "store",
    "cluster",
    "local_docker",
    "manifest",
    "plan",
    "event",
    "spec",
];

/// The code of each module, without its tests and comments.
fn modules() -> BTreeMap<String, String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let files = gaggle_client_base::volume::walk(&root).unwrap().into_iter();
    let modules = files.filter_map(|file| {
        let name = file.relative.to_str()?.strip_suffix(".rs")?.replace('/', "::");
        let text = std::fs::read_to_string(file.source).unwrap();
        let lines = text.lines().take_while(|line| *line != "#[cfg(test)]");
        let code: Vec<_> = lines.filter(|line| !line.trim_start().starts_with("//")).collect();
        (name != "lib" && !name.starts_with("tests")).then(|| (name, code.join("\n")))
    });
    modules.collect()
}

/// The modules that each one names.
fn imports() -> BTreeMap<String, BTreeSet<String>> {
    let modules = modules();
    let imports = modules.iter().map(|(name, code)| {
        let parent = name.rsplit_once("::").map_or("", |(parent, _)| parent);
        let code = code.replace("super::", &format!("crate::{parent}::"));
        let paths = code.split("crate::").skip(1).flat_map(|rest| {
            let path = rest.split([';', '(']).next().unwrap();
            let (base, group) = path.split_once('{').unwrap_or(("", path));
            group.split([',', '}']).map(move |item| format!("{base}{}::", item.trim()))
        });
        let named =
            paths.filter_map(|path| modules.keys().find(|module| path.starts_with(&format!("{module}::"))));
        (name.clone(), named.cloned().collect())
    });
    imports.collect()
}

#[test]
fn imports_go_one_way() {
    let mut imports = imports();
    assert!(imports["session::steps"].is_superset(&["plan::decide".into(), "output::moving".into()].into()));
    let layer = |name: &str| LAYERS.iter().position(|layer| name.split("::").next() == Some(layer)).unwrap();
    for (name, used) in &imports {
        assert_eq!(used.iter().find(|used| layer(used) < layer(name)), None, "{name} imports a higher layer");
    }
    while let Some((leaf, _)) =
        imports.iter().find(|(_, used)| used.iter().all(|it| !imports.contains_key(it)))
    {
        imports.remove(&leaf.clone());
    }
    assert!(imports.is_empty(), "there is a cycle among {:?}", imports.keys());
}

#[test]
fn the_plan_is_pure_and_only_the_printer_prints() {
    for (name, code) in modules() {
        let mut banned = Vec::new();
        if name.starts_with("plan::") || name.starts_with("manifest::") {
            banned.extend(["async ", "fs::", "env::", "::now(", "rand::", "Events", "connection::"]);
        }
        if name != "report::printer" {
            banned.extend(["println!", "print!", "stdout()", "stderr()"]);
        }
        if !name.starts_with("cli::") {
            banned.extend(["MapArgs", "clap::"]);
        }
        assert_eq!(banned.iter().find(|word| code.contains(**word)), None, "in {name}");
    }
}
