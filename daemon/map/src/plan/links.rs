//! Entries of a result that hold no data once it has left its container.

use super::stored::{Stored, files};
use super::tasks::Plan;
use gaggle_base::listing::{Entry, Kind};
use gaggle_client_base::volume::{path_of, printable};
use std::path::PathBuf;

/// A link into one of these may mean the same on the user's computer.
const SYSTEM: [&str; 7] = ["/bin", "/cvmfs", "/dev/null", "/lib", "/lib64", "/sbin", "/usr"];

/// A sentence about such an entry.
pub(crate) fn hollow(plan: &Plan, stored: &Stored) -> Option<String> {
    let task = plan.task(&stored.key);
    first_hollow(&plan.mounts, &Vec::from_iter(files(task, stored)))
}

/// As [`hollow`], for entries with their local paths. `mounts` are the paths of `--mount`.
pub(crate) fn first_hollow(mounts: &[String], files: &[(&Entry, PathBuf)]) -> Option<String> {
    let has_file = files.iter().any(|(entry, _)| entry.kind == Kind::File);
    let found = files.iter().filter_map(|(entry, path)| {
        let what = match (entry.kind, &entry.target) {
            (Kind::Symlink, Some(target)) if leads_out(mounts, entry, target) => {
                format!(
                    "a link to {} in the container; copy that file, or remove the link",
                    printable(&path_of(target))
                )
            }
            (Kind::Fifo | Kind::Socket, _) if !has_file => "a pipe or a socket; write a file instead".into(),
            _ => return None,
        };
        Some(format!("{} is {what}", printable(path)))
    });
    found.min()
}

fn leads_out(mounts: &[String], link: &Entry, target: &str) -> bool {
    if target.starts_with('/') {
        let mut shared = mounts.iter().map(String::as_str).chain(SYSTEM);
        return !shared.any(|directory| path_of(target).starts_with(directory));
    }
    let step = |depth: usize, name| match name {
        ".." => depth.checked_sub(1),
        "" | "." => Some(depth),
        _ => Some(depth + 1),
    };
    target.split('/').try_fold(link.path.matches('/').count(), step).is_none()
}
