//! Keeping tokens and Secrets from the other users of this computer. Windows has no modes, so nothing is checked there.

use std::fs::Metadata;
use std::io;

/// Whether the file's mode lets other users read it.
pub fn is_public(file: &Metadata) -> bool {
    #[cfg(unix)]
    return std::os::unix::fs::MetadataExt::mode(file) & 0o044 != 0;
    #[cfg(not(unix))]
    {
        _ = file;
        false
    }
}

/// Call it before printing a token. If standard output is a regular file, only its owner can read it afterwards.
///
/// # Errors
/// If its mode cannot be changed.
pub fn make_stdout_private() -> io::Result<()> {
    #[cfg(unix)]
    if let Ok(stdout) = std::os::fd::AsFd::as_fd(&io::stdout()).try_clone_to_owned() {
        make_private(&stdout.into())?;
    }
    Ok(())
}

#[cfg(unix)]
fn make_private(file: &std::fs::File) -> io::Result<()> {
    let is_exposed = || file.metadata().map(|about| about.is_file() && is_public(&about));
    if !is_exposed()? {
        return Ok(());
    }
    let restrict = || file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o600));
    // An NFS server refuses root. A file system without modes may report success, so only the result counts.
    _ = restrict().or_else(|_| super::file_user::as_invoker(restrict));
    match is_exposed()? {
        false => Ok(()),
        true => Err(io::Error::other(
            "the output is secret, but goes to a file that other users can read and whose mode cannot be changed; \
             write to a file of your own, on a file system that has modes",
        )),
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use std::fs::{File, Permissions};
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    #[test]
    fn only_a_regular_file_that_others_can_read_gets_another_mode() {
        let dir = tempfile::tempdir().unwrap();
        let file = File::create(dir.path().join("file")).unwrap();
        let directory = File::open(dir.path()).unwrap();
        for (file, before, after) in
            [(&file, 0o644, 0o600), (&file, 0o640, 0o600), (&file, 0o400, 0o400), (&directory, 0o755, 0o755)]
        {
            file.set_permissions(Permissions::from_mode(before)).unwrap();
            make_private(file).unwrap();
            assert_eq!(file.metadata().unwrap().mode() & 0o777, after);
        }
    }
}
