//! The rules of the crate's structure.

use gaggle_fuzz::imports;
use std::path::Path;

#[test]
fn the_planner_and_the_shell_have_no_import_cycle() {
    let modules = imports::modules(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src")).unwrap();
    let mut imports = imports::imports(&modules);
    // The files of `shell::pulls` count as one module.
    imports.retain(|name, _| {
        (name.starts_with("planner") || name.starts_with("shell")) && !name.contains("pulls::")
    });
    assert!(imports["shell::settle"].is_superset(&["shell::state".into(), "planner".into()].into()));
    assert_eq!(imports::in_cycles(imports), [""; 0]);
}
