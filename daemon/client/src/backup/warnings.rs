//! Warnings that several commands give.

use std::path::Path;

/// For a file with Secrets, which was created for its owner alone.
pub fn if_public(file: &Path) {
    #[cfg(unix)]
    let mode = file.metadata().map_or(0, |file| std::os::unix::fs::MetadataExt::mode(&file));
    #[cfg(not(unix))]
    let mode = 0;
    if let Some(warning) = public_mode(file, mode) {
        eprintln!("Warning: {warning}");
    }
}

fn public_mode(file: &Path, mode: u32) -> Option<String> {
    (mode & 0o044 != 0).then(|| {
        format!(
            "{} holds Secrets, and its file system gives it the mode {:04o}, which lets other users read it; \
             mount the disk with umask=077, or use a file system that has modes",
            file.display(),
            mode & 0o777
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_without_modes_is_noticed() {
        assert_eq!(public_mode("f".as_ref(), 0o100700), None);
        assert!(public_mode("f".as_ref(), 0o100755).unwrap().contains("mode 0755"));
    }
}
