//! Plain directories stand in for the layers. The tests of `gaggle map` use a real overlay.

use super::*;
use std::os::unix::fs::{PermissionsExt, symlink};

/// Creates these files, and an overlay of `a b/upper` on `top` and `bot:tom`.
fn overlay(dir: &Path, files: &[&str]) -> Overlay {
    for file in files.iter().chain(&["a b/upper/first", "top/first", "bot:tom/first"]) {
        fs::create_dir_all(dir.join(file).parent().unwrap()).unwrap();
        fs::write(dir.join(file), "").unwrap();
    }
    fs::remove_file(dir.join("a b/upper/first")).unwrap();
    let options =
        format!(r"rw,lowerdir=top:bot\134:tom::data,upperdir={}/a\040b/upper,userxattr", dir.display());
    let table = format!("1 0 0:1 / / rw - ext4 a rw\n2 1 0:2 / / rw shared:1 - overlay overlay {options}\n");
    Overlay::from_table(table.as_bytes()).unwrap()
}

/// Each path, after `+` if it is added.
fn listed(overlay: &mut Overlay) -> String {
    let mut changes = overlay.changes().unwrap().unwrap();
    changes.sort_by(|a, b| a.path.cmp(&b.path));
    let show =
        |change: &Change| format!("{}{}", if change.is_added { "+" } else { "" }, change.path.escape_ascii());
    changes.iter().map(show).collect::<Vec<_>>().join(" ")
}

#[test]
fn only_what_no_layer_has_is_added() {
    let dir = tempfile::tempdir().unwrap();
    let files = ["top/etc/a", "bot:tom/etc/b", "a b/upper/etc/b", "a b/upper/etc/c", "a b/upper/new/a"];
    let mut overlay = overlay(dir.path(), &files);
    assert_eq!(listed(&mut overlay), "/etc/b +/etc/c +/new +/new/a");
    fs::set_permissions(dir.path().join("a b/upper/etc"), PermissionsExt::from_mode(0o1700)).unwrap();
    assert_eq!(listed(&mut overlay), "/etc /etc/b +/etc/c +/new +/new/a");
}

#[test]
fn links_are_not_followed_in_any_layer() {
    let dir = tempfile::tempdir().unwrap();
    let mut overlay = overlay(dir.path(), &["outside/secret", "a b/upper/lower-link/secret"]);
    symlink(dir.path().join("outside"), dir.path().join("top/lower-link")).unwrap();
    symlink(dir.path().join("outside"), dir.path().join("a b/upper/link")).unwrap();
    assert_eq!(listed(&mut overlay), "+/link /lower-link +/lower-link/secret");
    assert!(
        File::options()
            .read(true)
            .custom_flags(ONLY_DIRECTORY)
            .open(dir.path().join("top/lower-link"))
            .is_err()
    );
}

#[test]
fn a_version_follows_a_file_but_not_the_entries_of_a_directory() {
    let dir = tempfile::tempdir().unwrap();
    let mut overlay = overlay(dir.path(), &["a b/upper/new/a"]);
    let before = overlay.changes().unwrap().unwrap();
    fs::write(dir.path().join("a b/upper/new/a"), "more").unwrap();
    File::open(dir.path().join("a b/upper/new")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    let after = overlay.changes().unwrap().unwrap();
    assert_eq!(before[0], after[0]);
    assert_ne!(before[1], after[1]);
}

#[test]
fn a_deep_tree_or_another_file_system_gives_no_list() {
    let dir = tempfile::tempdir().unwrap();
    let deep = format!("a b/upper/{}f", "d/".repeat(MAX_DEPTH));
    assert_eq!(overlay(dir.path(), &[&deep]).changes().unwrap(), None);
    assert!(Overlay::from_table(b"1 0 0:1 / / rw - ext4 a rw\n").is_err());
}

#[test]
fn the_last_walk_holds_until_anything_changes() {
    let edits: [fn(&Path) -> io::Result<()>; 5] = [
        |upper| fs::write(upper.join("b"), ""),
        |upper| fs::write(upper.join("etc/deep/b"), ""),
        |upper| fs::write(upper.join("etc/deep/a"), ""),
        |upper| fs::remove_file(upper.join("etc/deep/a")),
        |upper| fs::set_permissions(upper.join("etc"), PermissionsExt::from_mode(0o1700)),
    ];
    for edit in edits {
        let dir = tempfile::tempdir().unwrap();
        let mut overlay = overlay(dir.path(), &["top/etc/deep/a", "a b/upper/etc/deep/a"]);
        std::thread::sleep(2 * version::TICK);
        let changes = overlay.changes().unwrap();
        assert!(changes.is_some() && overlay.same_changes() == changes);
        edit(&dir.path().join("a b/upper")).unwrap();
        assert_eq!(overlay.same_changes(), None);
    }
}
