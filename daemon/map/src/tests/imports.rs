//! The rules of the crate's structure.

use gaggle_fuzz::imports;
use std::collections::BTreeMap;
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

fn modules() -> BTreeMap<String, String> {
    imports::modules(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src")).unwrap()
}

#[test]
fn imports_go_one_way() {
    let imports = imports::imports(&modules());
    assert!(imports["session::steps"].is_superset(&["plan::decide".into(), "output::moving".into()].into()));
    let layer = |name: &str| LAYERS.iter().position(|layer| name.split("::").next() == Some(layer)).unwrap();
    for (name, used) in &imports {
        assert_eq!(used.iter().find(|used| layer(used) < layer(name)), None, "{name} imports a higher layer");
    }
    assert_eq!(imports::in_cycles(imports), [""; 0]);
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
