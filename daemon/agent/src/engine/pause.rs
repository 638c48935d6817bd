//! The sandbox image, built here so that no registry is needed.
//!
//! Its only file is the program in `pause/main.rs`. That ignores SIGTERM (process 1 ignores signals without a handler), so its
//! containers are created with SIGKILL as their stop signal.

mod aarch64;

use super::EngineError;

/// The image's name on every node.
///
/// A node imports the image only if this name is missing, so an upgraded node keeps the one that it has. The tag must change when
/// the program's behaviour does, and only then.
pub const PAUSE_IMAGE: &str = "gaggle.dev/pause:1";

/// Empty in a build for another architecture.
const X86_64_PROGRAM: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/pause"));

/// A layer for `docker import` with `/pause` in it, for a machine as `uname -m` spells it.
pub(crate) fn pause_image(arch: &str) -> Result<Vec<u8>, EngineError> {
    let program = match arch {
        "x86_64" | "amd64" if cfg!(target_arch = "x86_64") => X86_64_PROGRAM,
        "aarch64" | "arm64" => &aarch64::program(),
        other => {
            return Err(EngineError::Refused(format!(
                "the pause image does not support this node's architecture ({other}); \
                 use an x86_64 or aarch64 machine, with gaggle built for it"
            )));
        }
    };
    layer(program).map_err(|error| EngineError::Refused(format!("cannot pack the pause image: {error}")))
}

fn layer(program: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut header = tar::Header::new_ustar();
    header.set_entry_type(tar::EntryType::Regular);
    header.set_mode(0o755);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(program.len() as u64);
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_data(&mut header, "pause", program)?;
    archive.into_inner()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TAR_BLOCK_BYTES: usize = 512;

    #[test]
    fn unknown_processors_are_named() {
        let error = pause_image("riscv64").unwrap_err().to_string();
        assert!(error.contains("riscv64"), "{error}");
    }

    #[test]
    fn the_archive_is_whole_blocks_and_holds_an_elf_file() {
        for arch in [std::env::consts::ARCH, "aarch64"] {
            let archive = pause_image(arch).unwrap();
            assert_eq!(archive.len() % TAR_BLOCK_BYTES, 0);
            assert_eq!(&archive[TAR_BLOCK_BYTES..TAR_BLOCK_BYTES + 4], b"\x7fELF");
        }
    }

    /// The file must run: it is started on this machine, and must still be there until it is killed.
    #[test]
    #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
    fn it_runs_until_it_is_killed() {
        use std::os::unix::process::ExitStatusExt;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pause");
        tar::Archive::new(&pause_image("x86_64").unwrap()[..]).unpack(dir.path()).unwrap();
        let mut child = std::process::Command::new(&path).spawn().unwrap();
        // It ignores SIGCHLD: once the kernel says so, the code before `pause` has run.
        let status = format!("/proc/{}/status", child.id());
        let ignored = || {
            let text = std::fs::read_to_string(&status).unwrap();
            let mask = text.lines().find_map(|line| line.strip_prefix("SigIgn:\t")).unwrap();
            u64::from_str_radix(mask, 16).unwrap() & (1 << (17 - 1)) != 0
        };
        while !ignored() {
            assert!(child.try_wait().unwrap().is_none(), "it ended by itself");
            std::thread::yield_now();
        }
        child.kill().unwrap();
        assert_eq!(child.wait().unwrap().signal(), Some(9));
    }
}
