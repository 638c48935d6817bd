//! The directory that a worker's containers have at [`paths::NODE`]: the program, and the sockets.
//!
//! Every user may use them, since a container may run as any. The data directory keeps the node's own users out.

use super::{FileError, allows_programs, at, mode, private_dir};
use crate::engine::Mount;
use gaggle_worker::{PROGRAM, paths};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use tokio::net::UnixListener;

/// The directory's name in a pod's.
const DIR: &str = "worker";
/// The name in the agent's directory of the copy to which all pods have a hard link.
const SHARED: &str = "worker";

/// Whether an agent with this directory can run the pods of workers. The directory need not exist.
#[must_use]
pub fn can_run_workers(agent_dir: &Path) -> bool {
    !PROGRAM.is_empty() && allows_programs(agent_dir)
}

fn make_dir(pod_dir: &Path) -> Result<PathBuf, FileError> {
    let dir = pod_dir.join(DIR);
    private_dir(&dir)?;
    mode(&dir, 0o755)?;
    Ok(dir)
}

/// Gives a pod the program, and returns the mount. That must be read-only, since all users' pods share the file.
pub(crate) fn install(agent_dir: &Path, pod_dir: &Path) -> Result<Mount, FileError> {
    let dir = make_dir(pod_dir)?;
    let shared = agent_dir.join(SHARED);
    if !fs::read(&shared).is_ok_and(|present| present == PROGRAM) {
        // A new file, so that the workers of an earlier release keep theirs.
        let mut part = tempfile::NamedTempFile::new_in(agent_dir).map_err(at("cannot write", &shared))?;
        part.write_all(PROGRAM).map_err(at("cannot write", &shared))?;
        mode(part.path(), 0o755)?;
        part.into_temp_path()
            .persist(&shared)
            .map_err(io::Error::from)
            .map_err(at("cannot write", &shared))?;
    }
    let own = dir.join(paths::PROGRAM);
    match fs::hard_link(&shared, &own) {
        Ok(()) => {}
        // An earlier container of the pod has it.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        Err(_) => fs::copy(&shared, &own).map(drop).map_err(at("cannot write", &own))?,
    }
    Ok(Mount::Bind {
        source: dir.to_string_lossy().into_owned(),
        target: paths::NODE.to_owned(),
        read_only: true,
        propagation: None,
    })
}

/// Binds one of a pod's sockets, in place of an earlier daemon's.
pub(crate) fn listen(pod_dir: &Path, name: &str) -> Result<UnixListener, FileError> {
    let dir = make_dir(pod_dir)?;
    let path = dir.join(name);
    // If a leftover cannot be removed, binding reports it.
    let _ = fs::remove_file(&path);
    // A socket's path is limited to 107 bytes, and that of the pod's directory may be longer.
    let opened = File::open(&dir).map_err(at("cannot open", &dir))?;
    let listener = UnixListener::bind(format!("/proc/self/fd/{}/{name}", opened.as_raw_fd()));
    let listener = listener.map_err(at("cannot listen on", &path))?;
    mode(&path, 0o666)?;
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn pods_share_the_program_and_an_upgrade_leaves_theirs_alone() {
        let agent = tempfile::tempdir().unwrap();
        let installed = |pod: &str| {
            let mount = install(agent.path(), &agent.path().join(pod)).unwrap();
            let Mount::Bind { source, read_only: true, .. } = mount else { panic!("{mount:?}") };
            Path::new(&source).join(paths::PROGRAM)
        };
        let old = installed("old");
        fs::write(&old, "an earlier release").unwrap();
        let [first, second] = ["first", "second"].map(|pod| fs::metadata(installed(pod)).unwrap());
        assert_eq!((first.ino(), first.mode() & 0o777), (second.ino(), 0o755));
        assert!(fs::read(installed("first")).unwrap() == PROGRAM);
        assert_eq!(fs::read_to_string(old).unwrap(), "an earlier release");
    }
}
