//! What differs between Unix and Windows: signals, the terminal, `sudo`, and the metadata of local files.
//!
//! File names are in [`gaggle_base::platform`].

#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod system;

#[cfg_attr(not(target_os = "linux"), path = "one_file_user.rs")]
mod file_user;
mod private;

pub use file_user::{as_process_user, choose_file_user};
pub use private::{is_public, make_stdout_private};
pub use system::*;

use std::path::Path;

/// A file's device and inode, or their equivalents.
pub type FileId = (u64, u64);

/// What a command does with a local path.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Need {
    /// It reads the file, or what is in the directory.
    Read,
    /// It creates or replaces the file, or what is in the directory.
    Write,
    /// It reads the file as whichever user can.
    Kubeconfig,
}

/// As [`std::fs::create_dir_all`], and gives the new directories to the user who typed `sudo`.
pub fn create_dir_all(path: &Path) -> std::io::Result<()> {
    let path = std::path::absolute(path)?;
    let existing = path.ancestors().find(|dir| dir.exists()).unwrap_or(&path).to_owned();
    // Root's cache directory, for one, must not become the invoker's.
    if file_user::is_acting_as_invoker() && system::is_roots_alone(&existing) {
        return as_process_user(|| std::fs::create_dir_all(&path));
    }
    std::fs::create_dir_all(&path)?;
    give_to_invoker(&existing, [path.strip_prefix(&existing).unwrap_or(&path)])
}

/// Width and height in characters; `None` if there is no terminal.
pub fn terminal_size() -> Option<(u16, u16)> {
    console::Term::stdout().size_checked().map(|(height, width)| (width, height))
}
