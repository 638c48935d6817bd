//! Corruption of the daemon's files.

use super::super::Desktop;
use anyhow::{Context, Result};
use std::os::unix::fs::FileExt;

/// Damage from a bad disk, a power cut or a user.
#[derive(Debug, Clone, Copy)]
pub enum Damage {
    /// Truncation to this length.
    Cut(u64),
    /// Inversion of 512 bytes from this offset.
    Flip(u64),
    /// Deletion of the file.
    Remove,
}

impl Desktop {
    /// Damages a file of the data directory, which is on the machine's own disk. The daemon must not run.
    pub fn damage(&self, file: &str, damage: Damage) -> Result<()> {
        let path = self.data_dir().join(file);
        let damaged = || -> std::io::Result<()> {
            if matches!(damage, Damage::Remove) {
                return std::fs::remove_file(&path);
            }
            let opened = std::fs::OpenOptions::new().read(true).write(true).open(&path)?;
            match damage {
                Damage::Cut(bytes) => opened.set_len(bytes),
                Damage::Flip(at) => {
                    let mut bytes = [0; 512];
                    let read = opened.read_at(&mut bytes, at)?;
                    bytes.iter_mut().for_each(|byte| *byte ^= 0xff);
                    opened.write_all_at(&bytes[..read], at)
                }
                Damage::Remove => Ok(()),
            }
        };
        damaged().with_context(|| format!("damaging {}", path.display()))
    }
}
