//! Makes the container look new after a task, or finds that it cannot.

use crate::mounts::{self, Mount};
use crate::output::OUTPUT;
use crate::paths::{NODE, RESULTS, SUBMISSION, TASK, WORK};
use crate::root::Root;
use crate::settings::Settings;
use crate::tree::Snapshot;
use crate::workdir::{MOUNT_TABLE, Workdir};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

/// The longest tick of the clock that dates files. A write within the tick of the previous one could pass unseen.
const TICK: Duration = Duration::from_millis(10);
/// These hold no files of tasks, or what tasks write there is meant to stay.
const UNCHECKED: [&str; 6] = ["/proc", "/sys", "/dev/pts", NODE, SUBMISSION, RESULTS];

#[derive(Clone, Copy, PartialEq)]
pub enum Condition {
    Reusable,
    /// The worker leaves, and the cluster starts another.
    Spent,
}

pub struct Container {
    workdir: Workdir,
    /// Without it, the container runs one task.
    baseline: io::Result<Baseline>,
}

/// The state before the first task.
struct Baseline {
    root: Root,
    mounts: Vec<(PathBuf, Snapshot)>,
    /// The kernel's lists of System V objects, and what they said.
    objects: Vec<(File, Vec<u8>)>,
}

impl Container {
    pub fn prepare(settings: &Settings) -> io::Result<Self> {
        let table = fs::read(MOUNT_TABLE)?;
        let mounts = BTreeMap::from_iter(mounts::parse(&table).map(|mount| (mount.point.clone(), mount)));
        fs::create_dir_all(Path::new(TASK).join(OUTPUT))?;
        let workdir = Workdir::prepare(settings)?;
        let baseline = Baseline::take(settings, &mounts);
        thread::sleep(TICK);
        Ok(Self { workdir, baseline })
    }

    /// Where tasks start.
    pub fn directory(&self) -> &Path {
        &self.workdir.path
    }

    pub fn restore(&mut self) -> Condition {
        let restored = match &mut self.baseline {
            Ok(baseline) => {
                baseline.restore().and_then(|()| self.workdir.restore()).map_err(|why| why.to_string())
            }
            Err(why) => Err(why.to_string()),
        };
        let Err(why) = restored else { return Condition::Reusable };
        _ = writeln!(io::stdout(), "== the next task gets a new container: {why}");
        Condition::Spent
    }
}

impl Baseline {
    fn take(settings: &Settings, mounts: &BTreeMap<PathBuf, Mount>) -> io::Result<Self> {
        let points = BTreeSet::from_iter(mounts.keys().cloned());
        let inner = || mounts.values().filter(|mount| mount.point != Path::new("/"));
        let volumes = inner().filter(|mount| mount.kind.starts_with(b"fuse")).map(|mount| &*mount.point);
        let named = UNCHECKED.into_iter().chain(settings.mounts.iter().map(String::as_str)).map(Path::new);
        let unchecked = Vec::from_iter(volumes.chain(named));
        let writable = inner().filter(|mount| mount.is_writable).map(|mount| &mount.point);
        let checked = writable
            .filter(|point| *point != Path::new(WORK) && !unchecked.iter().any(|top| point.starts_with(top)));
        let mounts = checked.map(|point| Ok((point.clone(), Snapshot::take(point, &points)?)));
        let lists = ["msg", "sem", "shm"].iter().flat_map(|name| File::open(format!("/proc/sysvipc/{name}")));
        let objects = lists.map(|list| reread(&list).map(|text| (list, text)));
        Ok(Self {
            root: Root::inspect()?,
            mounts: mounts.collect::<io::Result<_>>()?,
            objects: objects.collect::<io::Result<_>>()?,
        })
    }

    fn restore(&mut self) -> io::Result<()> {
        for (list, text) in &self.objects {
            if reread(list)? != *text {
                return Err(io::Error::other("a System V IPC object is left"));
            }
        }
        self.mounts.iter().try_for_each(|(point, snapshot)| snapshot.restore(point))?;
        self.root.restore()
    }
}

/// The start of a list, which is enough to tell an empty one from others.
fn reread(mut list: &File) -> io::Result<Vec<u8>> {
    let mut text = [0; 4096];
    list.rewind()?;
    let length = list.read(&mut text)?;
    Ok(text[..length].into())
}
