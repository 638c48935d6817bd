//! Whether later mounts below a host directory can reach a container.

use crate::engine::Mount;
use std::path::Path;

/// Takes `HostToContainer` off the binds whose source is on a private mount, for which Docker would not start the
/// container. Returns their sources. Blocks.
pub(crate) fn drop_impossible(mounts: &mut [Mount]) -> Vec<String> {
    let mut private = Vec::new();
    for mount in mounts {
        if let Mount::Bind { source, propagation: propagation @ Some("rslave"), .. } = mount
            && let Ok(path) = Path::new(source).canonicalize()
            && std::fs::read("/proc/self/mountinfo")
                .is_ok_and(|table| is_private(&String::from_utf8_lossy(&table), &path))
        {
            *propagation = None;
            private.push(source.clone());
        }
    }
    private
}

/// `table` has the format of `proc_pid_mountinfo(5)`.
fn is_private(table: &str, path: &Path) -> bool {
    let mounts = table.lines().filter_map(|line| {
        let mut fields = line.split(' ').take_while(|field| *field != "-").skip(4);
        let point = fields.next()?.replace("\\040", " ");
        let propagates = fields.any(|field| field.starts_with("shared:") || field.starts_with("master:"));
        path.starts_with(&point).then_some((point.len(), propagates))
    });
    mounts.max_by_key(|(length, _)| *length).is_some_and(|(_, propagates)| !propagates)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_mount_decides() {
        let table = "1 0 8:1 / / rw - ext4 /dev/a rw\n\
                     2 1 0:2 / /cvmfs rw shared:7 - autofs auto rw\n\
                     3 1 0:3 / /my\\040data rw master:2 - nfs shared:x rw\n\
                     4 2 0:4 / /cvmfs/own rw - tmpfs shared:1 rw\n";
        for (path, private) in
            [("/cvmfs2", true), ("/cvmfs/cms", false), ("/my data", false), ("/cvmfs/own/x", true)]
        {
            assert_eq!(is_private(table, Path::new(path)), private, "{path}");
        }
    }
}
