//! What differs between Unix and Windows: signals, the terminal, `sudo`, and the metadata of local files.
//!
//! File names are in [`gaggle_base::platform`].

#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod system;

pub use system::*;

use std::path::Path;

/// A file's device and inode, or their equivalents.
pub type FileId = (u64, u64);

/// As [`std::fs::create_dir_all`], and gives the new directories to the user who typed `sudo`.
pub fn create_dir_all(path: &Path) -> std::io::Result<()> {
    let path = std::path::absolute(path)?;
    let existing = path.ancestors().find(|dir| dir.exists()).unwrap_or(&path).to_owned();
    std::fs::create_dir_all(&path)?;
    give_to_invoker(&existing, [path.strip_prefix(&existing).unwrap_or(&path)])
}

/// Width and height in characters; `None` if there is no terminal.
pub fn terminal_size() -> Option<(u16, u16)> {
    console::Term::stdout().size_checked().map(|(height, width)| (width, height))
}
