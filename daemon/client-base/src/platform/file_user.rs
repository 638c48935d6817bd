//! The user as whom a command under `sudo` uses local files. Linux only.
//!
//! An NFS server takes root for `nobody`. Where that shuts a command out of a file, the command takes the invoker's
//! file-system IDs and groups. It keeps root's capabilities, which still open every file on a local disk.

use super::Need;
use super::system::invoker;
use nix::libc;
use nix::unistd::{self, Gid, Uid, User};
use rustix::fs::{Access, AtFlags, CWD, accessat};
use std::ffi::CString;
use std::io;
use std::path::{Path, PathBuf};

/// What the file system allows at a path.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Rights {
    read: bool,
    /// Of a directory, or for [`Need::Write`] of the one in which the path would be created.
    write: bool,
}

impl Rights {
    fn at(path: &Path, need: Need) -> Self {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.into());
        let is_used = |at: &&Path| need != Need::Write || at.is_dir();
        let at = path.ancestors().find(is_used).unwrap_or(&path);
        // Without `EACCESS`, the answer would be for the real user.
        let allows = |access| accessat(CWD, at, access, AtFlags::EACCESS).is_ok();
        let is_dir = at.is_dir();
        let enter = if is_dir { Access::EXEC_OK } else { Access::EXISTS };
        // A directory that cannot be entered hides the rest of the path, so its own rights count.
        Self { read: allows(Access::READ_OK | enter), write: is_dir && allows(Access::WRITE_OK | enter) }
    }
}

/// The rights of both users at one path.
#[derive(Clone, Copy, Debug)]
struct Comparison {
    need: Need,
    root: Rights,
    invoker: Rights,
}

impl Comparison {
    /// A directory that is only read counts if root cannot write it, since it may hold private files.
    fn favours_invoker(self) -> bool {
        (self.invoker.read && !self.root.read) || (self.invoker.write && !self.root.write)
    }

    fn needs_root(self) -> bool {
        match self.need {
            Need::Read => self.root.read && !self.invoker.read,
            Need::Write => self.root.write && !self.invoker.write,
            Need::Kubeconfig => false,
        }
    }
}

fn is_invoker_better(paths: &[Comparison]) -> bool {
    paths.iter().any(|path| path.favours_invoker()) && !paths.iter().any(|path| path.needs_root())
}

/// Under `sudo`, uses files as the invoker from now on, if that opens one of these paths and closes none.
///
/// The choice holds for this thread and for those that it starts later.
pub fn choose_file_user(paths: &[(PathBuf, Need)]) -> io::Result<()> {
    let Some(user) = invoker().filter(|_| !paths.is_empty() && !is_acting_as_invoker()) else {
        return Ok(());
    };
    let as_root: Vec<_> = paths.iter().map(|(path, need)| Rights::at(path, *need)).collect();
    let roots_groups = unistd::getgroups()?;
    // In a container, root may be unable to change its groups. Then it cannot change its user either.
    if unistd::setgroups(&groups_of(&user)?).is_err() {
        return Ok(());
    }
    set_ids(user.uid, user.gid);
    let compare = |((path, need), root): (&(PathBuf, Need), Rights)| Comparison {
        need: *need,
        root,
        invoker: Rights::at(path, *need),
    };
    if !is_invoker_better(&paths.iter().zip(as_root).map(compare).collect::<Vec<_>>()) {
        set_ids(unistd::geteuid(), unistd::getegid());
        unistd::setgroups(&roots_groups)?;
    }
    Ok(())
}

fn groups_of(user: &User) -> io::Result<Vec<Gid>> {
    Ok(unistd::getgrouplist(&CString::new(user.name.as_str())?, user.gid)?)
}

/// Whether [`choose_file_user`] has chosen the invoker.
pub(super) fn is_acting_as_invoker() -> bool {
    // An invalid ID changes nothing. The call returns the current one, or the invalid one in a sandbox that lacks it.
    let invalid = Uid::from_raw(u32::MAX);
    ![unistd::geteuid(), invalid].contains(&unistd::setfsuid(invalid))
}

/// Does `work` as without [`choose_file_user`].
pub fn as_process_user<T>(work: impl FnOnce() -> T) -> T {
    if !is_acting_as_invoker() {
        return work();
    }
    let (uid, gid) = set_ids(unistd::geteuid(), unistd::getegid());
    let done = work();
    set_ids(uid, gid);
    done
}

/// Under `sudo`, does `work` with the invoker's file-system IDs.
pub(super) fn as_invoker<T>(work: impl FnOnce() -> T) -> T {
    let Some(user) = invoker() else { return work() };
    let (uid, gid) = set_ids(user.uid, user.gid);
    let done = work();
    set_ids(uid, gid);
    done
}

/// Sets this thread's file-system IDs, and returns the earlier ones.
fn set_ids(uid: Uid, gid: Gid) -> (Uid, Gid) {
    let set_secure_bits = |bits: libc::c_int| {
        // SAFETY: this operation takes an integer and touches no memory.
        // It fails without CAP_SETPCAP. The comparison of rights then sees that root's files are closed.
        unsafe { libc::prctl(libc::PR_SET_SECUREBITS, bits as libc::c_ulong) }
    };
    // SAFETY: this operation takes no argument.
    let bits = unsafe { libc::prctl(libc::PR_GET_SECUREBITS) };
    // Otherwise the kernel drops the file capabilities with root's ID. Child processes must not inherit the bit.
    set_secure_bits(bits | libc::SECBIT_NO_SETUID_FIXUP);
    let before = (unistd::setfsuid(uid), unistd::setfsgid(gid));
    set_secure_bits(bits);
    before
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONE: Rights = Rights { read: false, write: false };
    const READ: Rights = Rights { read: true, write: false };
    const ALL: Rights = Rights { read: true, write: true };

    #[test]
    fn the_invoker_is_chosen_only_if_that_opens_a_path_and_closes_none() {
        let path = |need, root, invoker| Comparison { need, root, invoker };
        let home_output = path(Need::Write, READ, ALL);
        let private_input = path(Need::Read, NONE, READ);
        let local_output = path(Need::Write, ALL, ALL);
        let roots_output = path(Need::Write, ALL, READ);
        for (paths, expected) in [
            (vec![], false),
            (vec![local_output], false),
            (vec![path(Need::Read, NONE, NONE)], false),
            (vec![home_output], true),
            (vec![private_input, local_output], true),
            (vec![path(Need::Read, READ, ALL)], true),
            (vec![path(Need::Read, ALL, READ), home_output], true),
            (vec![path(Need::Kubeconfig, READ, NONE), home_output], true),
            (vec![path(Need::Read, READ, ALL), roots_output], false),
            (vec![path(Need::Read, READ, NONE), home_output], false),
        ] {
            assert_eq!(is_invoker_better(&paths), expected, "{paths:?}");
        }
    }

    #[test]
    fn a_new_path_has_the_rights_of_its_directory_only_for_writing() {
        let dir = tempfile::tempdir().unwrap();
        let new = dir.path().join("new/results");
        assert_eq!(Rights::at(&new, Need::Write), ALL);
        assert_eq!(Rights::at(&new, Need::Read), NONE);
        let file = dir.path().join("file");
        std::fs::write(&file, "").unwrap();
        assert_eq!(Rights::at(&file, Need::Write), ALL);
        assert_eq!(Rights::at(&file, Need::Read), READ);
    }
}
