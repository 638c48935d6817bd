//! How a container's files differ from its image, according to `docker diff`.

use bollard::models::{ChangeType, FilesystemChange};
use gaggle_worker::protocol::Change;
use std::collections::BTreeSet;

const MODIFIED: ChangeType = ChangeType::_0;
const ADDED: ChangeType = ChangeType::_1;

/// Docker lists the parents of each change as modified, and those are left out. It compares directories by mode and owner, not by
/// time, so one whose entries came and went is not listed. It has no versions.
pub(super) fn translate(listed: &[FilesystemChange]) -> Vec<Change> {
    let parents: BTreeSet<_> = listed.iter().filter_map(|it| Some(it.path.rsplit_once('/')?.0)).collect();
    let own = listed.iter().filter(|it| it.kind != MODIFIED || !parents.contains(it.path.as_str()));
    own.map(|it| Change { path: it.path.clone().into_bytes(), is_added: it.kind == ADDED, version: 0 })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parent_counts_only_if_it_is_new() {
        let listed = [
            ("/tmp", MODIFIED),
            ("/tmp/new", ADDED),
            ("/tmp/new/file", ADDED),
            ("/etc", MODIFIED),
            ("/etc/pass", MODIFIED),
            ("/etc/passwd", ChangeType::_2),
        ];
        let changes = translate(&listed.map(|(path, kind)| FilesystemChange { path: path.into(), kind }));
        let found: Vec<_> =
            changes.iter().map(|it| (str::from_utf8(&it.path).unwrap(), it.is_added)).collect();
        assert_eq!(
            found,
            [("/tmp/new", true), ("/tmp/new/file", true), ("/etc/pass", false), ("/etc/passwd", false)]
        );
    }
}
