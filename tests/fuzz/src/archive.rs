//! Seeds and repairs for the targets that read tar archives.

use std::io;
use std::path::Path;
use tar::{Builder, EntryType, Header};

const BLOCK_BYTES: usize = 512;

/// Each entry is a type, a name, and the content or the link's target.
fn build(entries: &[(EntryType, &str, &str)]) -> io::Result<Vec<u8>> {
    let mut builder = Builder::new(Vec::new());
    for (kind, name, text) in entries {
        let mut header = Header::new_gnu();
        header.set_entry_type(*kind);
        header.set_mode(0o4755);
        if kind.is_symlink() || kind.is_hard_link() {
            header.set_size(0);
            builder.append_link(&mut header, name, text)?;
        } else {
            header.set_size(text.len() as u64);
            builder.append_data(&mut header, name, text.as_bytes())?;
        }
    }
    let mut bytes = builder.into_inner()?;
    bytes.truncate(bytes.len() - 2 * BLOCK_BYTES);
    Ok(bytes)
}

/// Archives of a directory `d`. Their links lead to its parent, and to `victim` there.
pub fn seeds() -> Vec<Vec<u8>> {
    use EntryType::{Directory, Fifo, GNUSparse, Link, Regular, Symlink, XHeader};
    let top = (Directory, "d", "");
    let long = format!("d/{}", "long".repeat(30));
    let archives: [&[_]; 8] = [
        &[(Regular, "d", "text")],
        &[top, (Regular, "d/f", "text"), (Link, "d/g", "d/f"), (Fifo, "d/p", "")],
        &[top, (Symlink, "d/up", "../.."), (Regular, "d/up/victim", "new")],
        &[top, (Symlink, "d/l", "../../victim"), (Link, "d/h", "d/l"), (Directory, "d/h", "")],
        &[top, (Regular, &long, "text"), (GNUSparse, "d/s", "")],
        &[top, (XHeader, "pax", "12 path=d/x\n10 size=4\n"), (Regular, "d/f", "text")],
        &[
            (
                Regular,
                "manifest.json",
                r#"[{"Config": "c", "Layers": ["a/layer.tar"], "RepoTags": ["own:1"]}]"#,
            ),
            (Symlink, "b/layer.tar", "../a/layer.tar"),
        ],
        &[(
            Regular,
            "index.json",
            r#"{"schemaVersion": 2, "manifests": [{"mediaType": "m", "digest": "d", "size": 1}]}"#,
        )],
    ];
    archives.iter().map(|entries| build(entries).expect("the names are valid")).collect()
}

/// Corrects the checksum of each header, without which nearly every mutation would be refused at once.
pub fn with_checksums(bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for block in bytes.chunks_exact_mut(BLOCK_BYTES) {
        let mut header = Header::from_byte_slice(block).clone();
        if header.as_gnu().is_some() || header.as_ustar().is_some() {
            header.set_cksum();
            block.copy_from_slice(header.as_bytes());
        }
    }
    bytes
}

/// Lets `unpack` create a directory in the empty `parent`, and checks that it changes nothing else there.
///
/// # Errors
/// If `parent` is not writable.
pub fn assert_confined(parent: &Path, unpack: impl FnOnce(&Path)) -> io::Result<()> {
    use std::os::unix::fs::MetadataExt;
    let victim = parent.join("victim");
    std::fs::write(&victim, "old")?;
    let state = || -> io::Result<_> {
        let file = victim.symlink_metadata()?;
        Ok((std::fs::read(&victim)?, file.mode(), file.mtime(), file.nlink(), parent.metadata()?.mode()))
    };
    let before = state()?;
    unpack(&parent.join("target"));
    assert_eq!(state()?, before, "a file outside the target was changed");
    for entry in parent.read_dir()? {
        let name = entry?.file_name();
        assert!(name == "victim" || name == "target", "{name:?} was written outside the target");
    }
    Ok(())
}
