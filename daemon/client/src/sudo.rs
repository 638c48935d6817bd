//! The user who typed `sudo`, whose browser opens and who should own what is downloaded.

use nix::unistd::{self, Uid, User};
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;

pub fn invoker() -> Option<User> {
    let uid = std::env::var("SUDO_UID").ok().filter(|_| unistd::geteuid().is_root())?.parse().ok()?;
    User::from_uid(Uid::from_raw(uid)).ok()?
}

/// Whoever typed the command, unless that is root.
pub fn login_name() -> Option<String> {
    let user = invoker().or_else(|| User::from_uid(unistd::geteuid()).ok()?)?;
    (!user.uid.is_root()).then_some(user.name)
}

/// As [`std::fs::create_dir_all`], and gives the new directories to the invoker.
pub fn create_dir_all(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let existing = path.ancestors().find(|dir| dir.exists()).unwrap_or(&path).to_owned();
    std::fs::create_dir_all(&path)?;
    invoker().map_or(Ok(()), |user| give(&user, &existing, path.strip_prefix(&existing).unwrap_or(&path)))
}

/// Gives `user` what root owns along `path` below `root`, wherever it lies in a directory of that user's.
pub fn give(user: &User, root: &Path, path: &Path) -> io::Result<()> {
    let (mut at, mut parent) = (root.to_owned(), root.metadata()?);
    for name in path {
        at.push(name);
        let Ok(entry) = at.symlink_metadata() else { break };
        if parent.uid() == user.uid.as_raw() && entry.uid() == 0 {
            lchown(&at, Some(user.uid.as_raw()), Some(user.gid.as_raw()))?;
        }
        if !entry.is_dir() {
            break;
        }
        parent = at.symlink_metadata()?;
    }
    Ok(())
}
