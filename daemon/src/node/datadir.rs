//! The data directory: everything that a node keeps, and whose it is.
//!
//! One daemon at a time, one cluster until it is erased: a lock says the first, `cluster.json` the second.

use anyhow::{Context, bail};
use gaggle_gossip::identity::{ClusterKey, NodeKey};
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::ffi::OsStr;
use std::fs::{self, DirEntry, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The layout's version; a newer one is refused rather than misread.
const LAYOUT: u32 = 1;

/// How long a killed daemon may take to be gone.
const DYING: Duration = Duration::from_secs(3);
const LOOK_AGAIN: Duration = Duration::from_millis(20);
/// Peers and the name of last time.
const REMEMBERED: &str = "remembered.json";

#[derive(Serialize, Deserialize)]
struct Belongs {
    layout: u32,
    cluster: String,
}

/// What the node must not do again after a restart.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Remembered {
    /// Addresses of peers, as the transport writes them.
    pub peers: Vec<String>,
    /// The name the node last ran under.
    pub name: String,
}

/// A file of the data directory that does not say what was written to it.
#[derive(Debug, thiserror::Error)]
#[error(
        "{} is damaged: run `gaggle up --ask` to repair it, or move the data \
         directory away to join as a new node",
    path.display()
)]
struct Damaged {
    path: PathBuf,
    source: serde_json::Error,
}

/// Takes away what rights others have in the directory: below it containers' users read the Secrets of their pods.
fn close_to_others(path: &Path) -> anyhow::Result<()> {
    let looked = || format!("looking at the data directory {}", path.display());
    let mode = fs::metadata(path).with_context(looked)?.permissions().mode();
    if mode & 0o077 == 0 {
        return Ok(());
    }
    // A disk of its own may have come with a directory.
    let is_strange = |name: &OsStr| name != "lost+found";
    let is_strange = |entry: io::Result<DirEntry>| entry.is_ok_and(|entry| is_strange(&entry.file_name()));
    // `/var` and `/run` have a directory of that name.
    let is_locked_by_us = fs::symlink_metadata(path.join("lock")).is_ok_and(|lock| lock.is_file());
    if !is_locked_by_us && fs::read_dir(path).with_context(looked)?.any(is_strange) {
        bail!(
            "the data directory {} holds other files, and others may read it: name an empty one with --data-dir",
            path.display()
        );
    }
    fs::set_permissions(path, Permissions::from_mode(0o700))
        .with_context(|| format!("closing the data directory {} to others", path.display()))
}

/// The cluster key in a directory that a running daemon may have locked.
pub(crate) fn peek_key(dir: &Path) -> Option<ClusterKey> {
    Some(ClusterKey::from_bytes(fs::read(dir.join("cluster.key")).ok()?.try_into().ok()?))
}

/// The peers and name saved in a directory that a running daemon may have locked.
pub(crate) fn peek_remembered(dir: &Path) -> Remembered {
    fs::read(dir.join(REMEMBERED))
        .ok()
        .and_then(|bytes| serde_json::from_slice(&bytes).ok())
        .unwrap_or_default()
}

/// An open, locked data directory.
pub(crate) struct DataDir {
    path: PathBuf,
    // Held for as long as the daemon lives.
    _lock: Flock<File>,
}

impl DataDir {
    /// Opens the directory, made if need be, readable by its owner alone.
    pub(crate) fn open(path: &Path) -> anyhow::Result<Self> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(path).with_context(|| {
            format!("making the data directory {} (another can be named with --data-dir)", path.display())
        })?;
        close_to_others(path)?;
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .mode(0o600)
            .open(path.join("lock"))
            .with_context(|| format!("writing to the data directory {}", path.display()))?;
        let lock = wait_for_lock(lock).map_err(|error| {
            anyhow::anyhow!(
                "another gaggle daemon already uses {} ({error}); see `gaggle status`, or give this one another --data-dir",
                path.display()
            )
        })?;
        Ok(Self { path: path.to_owned(), _lock: lock })
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// The key of the cluster that this directory belongs to, if it belongs to one.
    pub(crate) fn cluster_key(&self) -> anyhow::Result<Option<ClusterKey>> {
        let Some(belongs) = self.belongs()? else { return Ok(None) };
        let path = self.path("cluster.key");
        let bytes = read_if_present(&path)?.with_context(|| {
            format!(
                "{} has data of a cluster but not its key, as after `gaggle down`: rejoin with `gaggle up --ask`, or \
                 erase the data with `gaggle reset`",
                self.path.display()
            )
        })?;
        let key = <[u8; 32]>::try_from(bytes.as_slice()).ok().map(ClusterKey::from_bytes);
        match key {
            Some(key) if key.cluster_id() == belongs.cluster => Ok(Some(key)),
            _ => bail!("{} is damaged: run `gaggle up --ask` to repair it", path.display()),
        }
    }

    /// Whether either of the two files that name the cluster names this one.
    pub(crate) fn holds(&self, key: &ClusterKey) -> bool {
        fs::read(self.path("cluster.key")).is_ok_and(|kept| kept == key.as_bytes())
            || self.belongs().ok().flatten().is_some_and(|belongs| belongs.cluster == key.cluster_id())
    }

    /// Makes the directory this cluster's, or says whose it already is. Of the two files that say so, one that is
    /// damaged is mended by the other.
    pub(crate) fn belong_to(&self, key: &ClusterKey) -> anyhow::Result<()> {
        let cluster = key.cluster_id();
        let kept = fs::read(self.path("cluster.key")).is_ok_and(|kept| kept == key.as_bytes());
        let known = match self.belongs() {
            Err(error) if !(kept && error.is::<Damaged>()) => return Err(error),
            known => known.ok().flatten(),
        };
        if let Some(belongs) = known.as_ref().filter(|belongs| belongs.cluster != cluster) {
            bail!(
                "{} belongs to another cluster ({}, and this passphrase makes {cluster}). Run `gaggle up` without a passphrase to rejoin that one, `gaggle reset` to erase it and start over, or give another --data-dir. If `gaggle rekey` has changed the passphrase, switch on a node that has the new one, and try again",
                self.path.display(),
                belongs.cluster
            );
        }
        if !kept {
            write_atomically(&self.path("cluster.key"), key.as_bytes())?;
        }
        if known.is_none() {
            self.write_json("cluster.json", &Belongs { layout: LAYOUT, cluster })?;
        }
        Ok(())
    }

    /// Replaces the key, and keeps all data. The caller repeats it after a crash, since it writes two files.
    pub(super) fn replace_key(&self, key: &ClusterKey) -> anyhow::Result<()> {
        // Refuses another layout.
        self.belongs().map(drop).or_else(|error| if error.is::<Damaged>() { Ok(()) } else { Err(error) })?;
        write_atomically(&self.path("cluster.key"), key.as_bytes())?;
        self.write_json("cluster.json", &Belongs { layout: LAYOUT, cluster: key.cluster_id() })
    }

    fn belongs(&self) -> anyhow::Result<Option<Belongs>> {
        let belongs: Option<Belongs> = self.read_json("cluster.json")?;
        if let Some(Belongs { layout, .. }) = &belongs
            && *layout != LAYOUT
        {
            bail!(
                "{} was written by another version of gaggle (layout {layout}; this one reads {LAYOUT}): use that version, or another --data-dir",
                self.path.display()
            );
        }
        Ok(belongs)
    }

    pub(crate) fn node_key(&self) -> anyhow::Result<NodeKey> {
        Ok(NodeKey::load_or_create(&self.path("node.key"))?)
    }

    pub(crate) fn remembered(&self) -> Remembered {
        // Only a convenience: without it, peers are found as on the first day.
        self.read_json(REMEMBERED)
            .unwrap_or_else(|error| {
                tracing::warn!(%error, "the saved peer list is unreadable; resetting it");
                None
            })
            .unwrap_or_default()
    }

    pub(crate) fn remember(&self, remembered: &Remembered) -> anyhow::Result<()> {
        // A disk that sleeps is not woken up to be told what it knows.
        if matches!(self.read_json::<Remembered>(REMEMBERED), Ok(Some(known)) if known == *remembered) {
            return Ok(());
        }
        self.write_json(REMEMBERED, remembered)
    }

    fn read_json<T: DeserializeOwned>(&self, name: &str) -> anyhow::Result<Option<T>> {
        let path = self.path(name);
        let Some(bytes) = read_if_present(&path)? else { return Ok(None) };
        serde_json::from_slice(&bytes).map(Some).map_err(|source| Damaged { path, source }.into())
    }

    fn write_json<T: Serialize>(&self, name: &str, value: &T) -> anyhow::Result<()> {
        write_atomically(&self.path(name), &serde_json::to_vec_pretty(value)?)
    }
}

/// Takes the lock, waiting a little for a daemon that was just killed: the kernel frees its lock when the last of
/// its threads has ended, which nobody is told.
fn wait_for_lock(mut file: File) -> Result<Flock<File>, Errno> {
    let deadline = Instant::now() + DYING;
    loop {
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(lock) => return Ok(lock),
            Err((_, error)) if Instant::now() >= deadline => return Err(error),
            Err((unlocked, _)) => file = unlocked,
        }
        std::thread::sleep(LOOK_AGAIN);
    }
}

/// `None` if the file does not exist.
pub(crate) fn read_if_present(file: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    match fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).with_context(|| format!("cannot read {}", file.display())),
    }
}

pub(crate) fn remove_if_present(file: &Path) -> anyhow::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot remove {}", file.display())),
    }
}

/// Replaces a file, readable by its owner alone, so that a power cut leaves the old or the new one.
pub(crate) fn write_atomically(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    let temporary = path.with_extension("new");
    let write = || -> std::io::Result<()> {
        let mut file =
            OpenOptions::new().create(true).truncate(true).write(true).mode(0o600).open(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        match path.parent() {
            Some(parent) => File::open(parent)?.sync_all(),
            None => Ok(()),
        }
    };
    write().with_context(|| format!("writing {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_directory_belongs_to_one_cluster_and_one_daemon() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("data");
        let dir = DataDir::open(&path).unwrap();
        assert!(dir.cluster_key().unwrap().is_none());
        dir.belong_to(&ClusterKey::from_bytes([1; 32])).unwrap();
        assert!(dir.cluster_key().unwrap().is_some());
        let error = dir.belong_to(&ClusterKey::from_bytes([2; 32])).unwrap_err().to_string();
        assert!(error.contains("another cluster") && error.contains("--data-dir"), "{error}");
        let error = DataDir::open(&path).err().unwrap().to_string();
        assert!(error.contains("already uses"), "{error}");
        for name in ["cluster.key", "cluster.json", "lock"] {
            assert_eq!(fs::metadata(dir.path(name)).unwrap().permissions().mode() & 0o077, 0, "{name}");
        }
    }

    #[test]
    fn a_directory_that_was_there_is_closed_to_others_unless_it_is_theirs() {
        let scratch = tempfile::tempdir().unwrap();
        let open = |name: &str| {
            let path = scratch.path().join(name);
            fs::create_dir(&path).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
            path
        };
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        let path = open("made");
        fs::create_dir(path.join("lost+found")).unwrap();
        drop(DataDir::open(&path).unwrap());
        assert_eq!(mode(&path), 0o700);
        fs::set_permissions(&path, Permissions::from_mode(0o750)).unwrap();
        drop(DataDir::open(&path).unwrap());
        assert_eq!(mode(&path), 0o700);
        let home = open("home");
        fs::write(home.join("thesis"), "").unwrap();
        let error = DataDir::open(&home).err().unwrap().to_string();
        assert!(error.contains("holds other files") && error.contains("--data-dir"), "{error}");
        assert_eq!((mode(&home), home.join("lock").exists()), (0o755, false));
    }

    #[test]
    fn damage_is_named() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = DataDir::open(scratch.path()).unwrap();
        dir.belong_to(&ClusterKey::from_bytes([1; 32])).unwrap();
        fs::write(dir.path("cluster.key"), b"short").unwrap();
        let error = dir.cluster_key().err().unwrap().to_string();
        assert!(error.contains("cluster.key is damaged"), "{error}");
        fs::write(dir.path("cluster.json"), b"{").unwrap();
        assert!(dir.cluster_key().is_err());
        fs::write(dir.path(REMEMBERED), b"{\"peers\": [").unwrap();
        assert_eq!(dir.remembered(), Remembered::default());
        let now = Remembered { peers: Vec::new(), name: "lab-1".into() };
        dir.remember(&now).unwrap();
        assert_eq!(dir.remembered(), now);
    }

    #[test]
    fn what_is_remembered_already_is_not_written_again() {
        use std::os::unix::fs::MetadataExt;
        let scratch = tempfile::tempdir().unwrap();
        let dir = DataDir::open(scratch.path()).unwrap();
        let mut remembered = Remembered { peers: vec!["10.0.0.7:7946".into()], name: "lab-1".into() };
        let file = |remembered: &Remembered| {
            dir.remember(remembered).unwrap();
            let written = File::open(dir.path(REMEMBERED)).unwrap();
            (written.metadata().unwrap().ino(), written)
        };
        // Held open, so that no other file gets its number.
        let first = file(&remembered);
        assert_eq!(file(&remembered).0, first.0);
        remembered.name = "lab-2".into();
        assert_ne!(file(&remembered).0, first.0);
        assert_eq!(dir.remembered(), remembered);
    }

    #[test]
    fn of_two_files_that_say_whose_it_is_one_mends_the_other() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = DataDir::open(scratch.path()).unwrap();
        let (ours, other) = (ClusterKey::from_bytes([1; 32]), ClusterKey::from_bytes([2; 32]));
        dir.belong_to(&ours).unwrap();
        for name in ["cluster.key", "cluster.json"] {
            let whole = fs::read(dir.path(name)).unwrap();
            let damaged = (0..whole.len()).map(|cut| whole[..cut].to_vec());
            let damaged = damaged.chain((0..whole.len()).map(|at| {
                let mut bytes = whole.clone();
                bytes[at] ^= 0x01;
                bytes
            }));
            for bytes in damaged {
                fs::write(dir.path(name), &bytes).unwrap();
                // Never another cluster's directory, and never another key than was given.
                let said = dir.cluster_key();
                assert!(
                    said.is_err()
                        || said.is_ok_and(|key| key.is_none_or(|key| key.as_bytes() == ours.as_bytes()))
                );
                assert!(dir.belong_to(&other).is_err(), "{name}: {bytes:?}");
                if dir.belong_to(&ours).is_ok() {
                    assert_eq!(dir.cluster_key().unwrap().unwrap().as_bytes(), ours.as_bytes());
                }
            }
            fs::write(dir.path(name), &whole).unwrap();
        }
        fs::write(dir.path("cluster.json"), b"{").unwrap();
        dir.belong_to(&ours).unwrap();
        fs::write(dir.path("cluster.key"), b"short").unwrap();
        dir.belong_to(&ours).unwrap();
        assert!(dir.cluster_key().unwrap().is_some());
        fs::write(dir.path("cluster.json"), b"{").unwrap();
        fs::write(dir.path("cluster.key"), b"short").unwrap();
        let error = dir.belong_to(&ours).unwrap_err().to_string();
        assert!(error.contains("cluster.json is damaged") && error.contains("move"), "{error}");
    }
}
