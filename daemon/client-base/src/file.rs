//! Reading a manifest, list or table that the command line names.

use anyhow::{Context, ensure};
use std::io::Read;
use std::path::Path;

/// The largest known manifest, Argo's install.yaml with its schemas, has 3 MB.
pub const MAX_MANIFEST_BYTES: u64 = 32 << 20;

/// What messages call a file argument.
pub fn source_name(path: &Path) -> String {
    if path == "-" { "standard input".into() } else { path.display().to_string() }
}

/// The bytes of a file, or of standard input for `-`.
pub fn read_file(path: &Path) -> anyhow::Result<Vec<u8>> {
    let read = || {
        let source: Box<dyn Read> =
            if path == "-" { Box::new(std::io::stdin()) } else { Box::new(std::fs::File::open(path)?) };
        let mut bytes = Vec::new();
        source.take(MAX_MANIFEST_BYTES + 1).read_to_end(&mut bytes)?;
        check_size(&bytes).map(|()| bytes)
    };
    read().with_context(|| source_name(path))
}

/// Refuses more than [`MAX_MANIFEST_BYTES`].
pub fn check_size(bytes: &[u8]) -> anyhow::Result<()> {
    ensure!(bytes.len() as u64 <= MAX_MANIFEST_BYTES, "larger than {} MiB", MAX_MANIFEST_BYTES >> 20);
    Ok(())
}
