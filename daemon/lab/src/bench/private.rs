//! Private disks. Nodes share the machine's programs, but see an empty read-only directory in place of another node's
//! disk and of whatever a test hides.

use super::{Bench, Desktop, outcome};
use anyhow::{Result, ensure};
use std::fs;
use std::path::{Path, PathBuf};

/// The directories that make up a node's disk.
pub(super) const DISK: [&str; 3] = ["docker", "home", "data"];
const HIDDEN_FILE: &str = "hidden.json";

impl Bench {
    /// Hides a directory of the machine from all nodes, also after they restart.
    pub fn hide(&self, dir: &Path) -> Result<()> {
        let dir = dir.canonicalize()?;
        let needed = [&self.layout.dir, &self.layout.binary];
        ensure!(!needed.iter().any(|path| path.starts_with(&dir)), "the nodes need files in it");
        let all = [hidden(&self.layout.dir)?, vec![dir.clone()]].concat();
        fs::write(self.layout.dir.join(HIDDEN_FILE), serde_json::to_vec(&all)?)?;
        self.each(|node| if node.is_on() { node.cover([dir.clone()]) } else { Ok(()) })
    }
}

fn hidden(bench_dir: &Path) -> Result<Vec<PathBuf>> {
    let file = bench_dir.join(HIDDEN_FILE);
    Ok(if file.exists() { serde_json::from_slice(&fs::read(file)?)? } else { Vec::new() })
}

impl Desktop {
    pub(super) fn hide_foreign_files(&self) -> Result<()> {
        let others = (1..=self.layout.desktops).filter(|index| *index != self.index);
        let disks = others.flat_map(|index| DISK.map(|part| self.layout.desktop(index).join(part)));
        self.cover(disks.chain(hidden(&self.layout.dir)?))
    }

    fn cover(&self, dirs: impl IntoIterator<Item = PathBuf>) -> Result<()> {
        let script = r#"for dir; do [ ! -d "$dir" ] || mount -t tmpfs -o ro,size=4k hidden "$dir"; done"#;
        let mut command = self.command(&["sh", "-ec", script, "cover"])?;
        command.args(dirs);
        outcome::run(command, b"", super::desktop::COMMAND)?.ok().map(drop)
    }

    /// A power cut after which the disk is empty: keys, state, volume data and images are gone.
    pub fn lose_disk(&self) -> Result<()> {
        self.power_cut()?;
        if self.disk_file().exists() {
            fs::remove_file(self.disk_file())?;
        }
        // The directories themselves stay, since removing one would uncover it on the other nodes.
        for part in DISK {
            for entry in fs::read_dir(self.dir().join(part))? {
                let entry = entry?;
                if entry.file_type()?.is_dir() {
                    fs::remove_dir_all(entry.path())
                } else {
                    fs::remove_file(entry.path())
                }?;
            }
        }
        Ok(())
    }

    /// The path by which the machine reaches a file among this node's own mounts.
    pub fn inside(&self, path: &Path) -> Result<PathBuf> {
        let init = fs::read_to_string(self.dir().join("init.pid"))?;
        Ok(Path::new("/proc").join(init.trim()).join("root").join(path.strip_prefix("/")?))
    }
}
