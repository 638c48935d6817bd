//! File names and permissions on the systems that the client runs on.
//!
//! A path in a volume, an archive or a container is bytes, separated by `/`. On Unix, a [`Path`] is the same. On Windows,
//! [`to_path`] replaces each byte that a name cannot have by the character U+F000 plus its value, as WSL and Cygwin do.
//! So no name turns into a separator, a drive, a stream or a device, and [`to_bytes`] restores it.

use std::borrow::Cow;
use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};

/// On Windows, a link needs a privilege, and must know whether its target is a directory.
pub const NO_SYMLINKS: &str = "gaggle creates no symbolic links on Windows; use WSL for these files";

/// The local form of a path in a volume, an archive or a container.
pub fn to_path(bytes: &[u8]) -> PathBuf {
    cfg_select! {
        unix => { <std::ffi::OsStr as std::os::unix::ffi::OsStrExt>::from_bytes(bytes).into() }
        windows => { windows::encode(bytes).into() }
    }
}

/// The inverse of [`to_path`].
pub fn to_bytes(path: &(impl AsRef<Path> + ?Sized)) -> Cow<'_, [u8]> {
    let bytes = path.as_ref().as_os_str().as_encoded_bytes();
    if cfg!(windows) { windows::decode(bytes).into() } else { bytes.into() }
}

/// Whether the effective user is root. Always false on Windows.
pub fn is_root() -> bool {
    cfg_select! {
        unix => { nix::unistd::geteuid().is_root() }
        windows => { false }
    }
}

/// Lets all users enter a directory, and its owner write to it. On Windows, it keeps the permissions that it inherited.
pub(crate) fn make_accessible(dir: &Path) -> io::Result<()> {
    let permissions = cfg_select! {
        unix => { std::os::unix::fs::PermissionsExt::from_mode(0o755) }
        windows => { dir.metadata()?.permissions() }
    };
    std::fs::set_permissions(dir, permissions)
}

/// The paths of one download. The usual file systems of Windows and macOS ignore case, so one file could replace another.
#[derive(Debug, Default)]
pub struct DistinctNames(HashMap<String, PathBuf>);

impl DistinctNames {
    /// # Errors
    /// On Windows and macOS, if an earlier path differs from this one only in case.
    pub fn add(&mut self, path: &Path) -> io::Result<()> {
        if cfg!(target_os = "linux") { Ok(()) } else { self.add_ignoring_case(path) }
    }

    fn add_ignoring_case(&mut self, path: &Path) -> io::Result<()> {
        let path: PathBuf = path.components().collect();
        match self.0.insert(path.to_string_lossy().to_lowercase(), path.clone()) {
            Some(other) if other != path => Err(io::Error::other(format!(
                "{other:?} and {path:?} differ only in case, which this system ignores; rename one of them"
            ))),
            _ => Ok(()),
        }
    }
}

/// Pure, so that it is tested on Linux.
#[cfg_attr(unix, allow(dead_code))]
mod windows {
    use std::ops::RangeInclusive;

    const SUBSTITUTES: RangeInclusive<char> = '\u{f000}'..='\u{f0ff}';

    fn substitute(byte: u8) -> char {
        char::from_u32(u32::from(*SUBSTITUTES.start()) + u32::from(byte)).unwrap_or_default()
    }

    pub(super) fn encode(path: &[u8]) -> String {
        path.split(|byte| *byte == b'/').map(encode_name).collect::<Vec<_>>().join("/")
    }

    fn encode_name(name: &[u8]) -> String {
        let mut encoded = String::new();
        for chunk in name.utf8_chunks() {
            for c in chunk.valid().chars() {
                if c < ' ' || r#"\:*?"<>|"#.contains(c) || SUBSTITUTES.contains(&c) {
                    encoded.extend(c.to_string().bytes().map(substitute));
                } else {
                    encoded.push(c);
                }
            }
            encoded.extend(chunk.invalid().iter().copied().map(substitute));
        }
        // Windows would drop these.
        if let Some(&last @ (b'.' | b' ')) = name.last().filter(|_| !matches!(name, b"." | b"..")) {
            encoded.pop();
            encoded.push(substitute(last));
        }
        if is_device(name) {
            encoded.replace_range(..1, &substitute(name[0]).to_string());
        }
        encoded
    }

    /// Such a name means the device in every directory, and with any extension.
    fn is_device(name: &[u8]) -> bool {
        let stem = name.split(|byte| *byte == b'.').next().unwrap_or_default();
        let stem = String::from_utf8_lossy(stem).trim_end_matches(' ').to_ascii_uppercase();
        let port = stem.strip_prefix("COM").or_else(|| stem.strip_prefix("LPT"));
        matches!(stem.as_str(), "CON" | "PRN" | "AUX" | "NUL" | "CONIN$" | "CONOUT$")
            || port.is_some_and(|port| port.chars().count() == 1 && "0123456789¹²³".contains(port))
    }

    pub(super) fn decode(path: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for chunk in path.utf8_chunks() {
            for c in chunk.valid().chars() {
                match c {
                    '\\' => bytes.push(b'/'),
                    _ if SUBSTITUTES.contains(&c) => bytes.push(u32::from(c).to_le_bytes()[0]),
                    _ => bytes.extend(c.encode_utf8(&mut [0; 4]).bytes()),
                }
            }
            bytes.extend(chunk.invalid());
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::windows::{decode, encode};
    use super::*;

    #[test]
    fn no_name_is_special_to_windows_and_each_is_restored() {
        for (name, local) in [
            (&b"a/../b c.txt"[..], "a/../b c.txt"),
            (br"..\up", "..\u{f05c}up"),
            (b"c:x", "c\u{f03a}x"),
            (b".. /.../", "..\u{f020}/..\u{f02e}/"),
            (b"nul.txt/Com1/com10", "\u{f06e}ul.txt/\u{f043}om1/com10"),
            (b"latin\xe9\n", "latin\u{f0e9}\u{f00a}"),
            ("é\u{f02f}".as_bytes(), "é\u{f0ef}\u{f080}\u{f0af}"),
        ] {
            assert_eq!(encode(name), local);
            assert_eq!(decode(local.as_bytes()), name);
        }
        let all: Vec<u8> = (0..=255).collect();
        assert_eq!(decode(encode(&all).as_bytes()), all);
        assert_eq!(decode(br"dir\file"), b"dir/file");
    }

    #[test]
    fn names_that_differ_only_in_case_collide() {
        let mut names = DistinctNames::default();
        for path in ["d/a", "d/b", "d//a/"] {
            names.add_ignoring_case(path.as_ref()).unwrap();
        }
        assert!(names.add_ignoring_case("d/A".as_ref()).is_err());
    }
}
