//! A node's cgroups, through which all its processes and containers are killed or frozen together.
//!
//! Supports both the unified hierarchy and the older hybrid layout with a mount per controller.

use super::layout::Layout;
use anyhow::{Context, Result};
use std::path::{Path, PathBuf};
use std::time::Duration;

const ROOT: &str = "/sys/fs/cgroup";
/// Controllers that engines use, which must be enabled in a node's hierarchy.
const CONTROLLERS: [&str; 6] = ["cpuset", "cpu", "io", "memory", "pids", "hugetlb"];
/// The cgroup of a node's own processes on cgroup v2, where a cgroup that delegates controllers can hold none.
const LEAF: &str = "init";
/// Killing ninety containers takes half a second on two cores.
const KILLED_WITHIN: Duration = Duration::from_secs(30);

/// Whether the unified hierarchy is all there is.
#[must_use]
pub(super) fn is_unified() -> bool {
    Path::new(ROOT).join("cgroup.controllers").exists()
}

/// Whether cgroup v2 is mounted, alone or beside v1.
pub(crate) fn has_v2() -> bool {
    unified_root().join("cgroup.controllers").exists()
}

fn unified_root() -> PathBuf {
    if is_unified() { PathBuf::from(ROOT) } else { Path::new(ROOT).join("unified") }
}

/// The mounts of all hierarchies.
fn hierarchies() -> Result<Vec<PathBuf>> {
    if is_unified() {
        return Ok(vec![PathBuf::from(ROOT)]);
    }
    let mut found = Vec::new();
    for entry in std::fs::read_dir(ROOT).context("listing the control group hierarchies")? {
        let path = entry?.path();
        // Names such as `cpu,cpuacct` have symlinks beside them for the single controllers.
        if !path.is_symlink() && path.join("cgroup.procs").exists() {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

/// The node's group in the hierarchy that can kill and freeze.
fn unified(layout: &Layout, index: usize) -> PathBuf {
    unified_root().join(&layout.name).join(Layout::port(index))
}

/// Creates the node's cgroups.
pub(super) fn create(layout: &Layout, index: usize) -> Result<()> {
    if is_unified() {
        // The last boot enabled controllers in it, after which it accepts no process.
        let group = unified(layout, index);
        super::poll(KILLED_WITHIN, "the last boot's cgroups to be empty", || remove(&group).map(Some))?;
    }
    for hierarchy in hierarchies()? {
        let bench = hierarchy.join(&layout.name);
        let desktop = bench.join(Layout::port(index));
        std::fs::create_dir_all(&desktop).with_context(|| format!("making {}", desktop.display()))?;
        if is_unified() {
            let leaf = desktop.join(LEAF);
            std::fs::create_dir(&leaf).with_context(|| format!("making {}", leaf.display()))?;
            for parent in [&hierarchy, &bench] {
                let available = std::fs::read_to_string(parent.join("cgroup.controllers"))?;
                for controller in
                    CONTROLLERS.iter().filter(|&c| available.split_whitespace().any(|a| a == *c))
                {
                    let file = parent.join("cgroup.subtree_control");
                    std::fs::write(&file, format!("+{controller}"))
                        .with_context(|| format!("giving {controller} on in {}", file.display()))?;
                }
            }
        } else {
            // A v1 cpuset accepts no process until it has CPUs and memory nodes.
            for file in ["cpuset.cpus", "cpuset.mems"] {
                if let Ok(value) = std::fs::read_to_string(hierarchy.join(file)) {
                    std::fs::write(bench.join(file), &value)?;
                    std::fs::write(desktop.join(file), &value)?;
                }
            }
        }
    }
    Ok(())
}

/// Removes a cgroup and its descendants, if it exists.
fn remove(group: &Path) -> Result<()> {
    if !group.exists() {
        return Ok(());
    }
    for entry in std::fs::read_dir(group)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove(&entry.path())?;
        }
    }
    std::fs::remove_dir(group).with_context(|| format!("removing {}", group.display()))
}

/// The `cgroup.procs` files of the cgroups at which the node's cgroup namespace is rooted.
pub(super) fn roots(layout: &Layout, index: usize) -> Result<Vec<PathBuf>> {
    let file = Path::new(&layout.name).join(Layout::port(index)).join("cgroup.procs");
    Ok(hierarchies()?.into_iter().map(|hierarchy| hierarchy.join(&file)).collect())
}

/// The files to write a pid into so that the process belongs to the node from its start.
pub(crate) fn entrances(layout: &Layout, index: usize) -> Result<Vec<PathBuf>> {
    if is_unified() {
        return Ok(vec![unified(layout, index).join(LEAF).join("cgroup.procs")]);
    }
    roots(layout, index)
}

/// The file to write a pid into so that a process outside the nodes ends with the test cluster.
pub(crate) fn visitors(layout: &Layout) -> Result<PathBuf> {
    let group = unified_root().join(&layout.name).join("visitors");
    std::fs::create_dir_all(&group).with_context(|| format!("making {}", group.display()))?;
    Ok(group.join("cgroup.procs"))
}

/// All processes of the node, including those in containers.
#[must_use]
pub(super) fn processes(layout: &Layout, index: usize) -> Vec<u32> {
    let mut found = Vec::new();
    let mut groups = vec![unified(layout, index)];
    while let Some(group) = groups.pop() {
        let text = std::fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
        found.extend(text.lines().filter_map(|line| line.parse::<u32>().ok()));
        let children = std::fs::read_dir(&group).into_iter().flatten().flatten();
        groups.extend(children.map(|entry| entry.path()).filter(|path| path.is_dir()));
    }
    found
}

/// Kills every process of the node at once and waits until they are gone.
pub(super) fn kill(layout: &Layout, index: usize) -> Result<()> {
    let group = unified(layout, index);
    if !group.exists() {
        return Ok(());
    }
    std::fs::write(group.join("cgroup.kill"), "1").with_context(|| format!("killing {}", group.display()))?;
    freeze(layout, index, Freeze::Thawed)?;
    super::poll(KILLED_WITHIN, "the desktop's processes to die", || {
        thaw_v1(&Path::new(ROOT).join("freezer").join(&layout.name).join(Layout::port(index)));
        Ok(processes(layout, index).is_empty().then_some(()))
    })
}

/// On cgroup v1, a paused container does not die until it is thawed.
fn thaw_v1(group: &Path) {
    for child in
        std::fs::read_dir(group).into_iter().flatten().flatten().filter(|entry| entry.path().is_dir())
    {
        let _ = std::fs::write(child.path().join("freezer.state"), "THAWED");
        thaw_v1(&child.path());
    }
}

/// Whether a node's processes may run.
#[derive(Debug, Clone, Copy)]
pub(super) enum Freeze {
    Frozen,
    Thawed,
}

/// Freezes or thaws all processes of the node.
pub(super) fn freeze(layout: &Layout, index: usize, freeze: Freeze) -> Result<()> {
    let file = unified(layout, index).join("cgroup.freeze");
    let value = match freeze {
        Freeze::Frozen => "1",
        Freeze::Thawed => "0",
    };
    std::fs::write(&file, value).with_context(|| format!("writing {}", file.display()))
}

pub(crate) fn is_frozen(layout: &Layout, index: usize) -> bool {
    std::fs::read(unified(layout, index).join("cgroup.freeze")).is_ok_and(|state| state.starts_with(b"1"))
}

/// Limits the node to this percentage of one CPU, or lifts the limit.
pub(crate) fn limit_cpu(layout: &Layout, index: usize, percent: Option<u32>) -> Result<()> {
    /// The CFS period; also the kernel's default.
    const PERIOD_MICROS: u32 = 100_000;
    let quota = percent.map(|percent| PERIOD_MICROS / 100 * percent);
    let (file, value) = if is_unified() {
        let quota = quota.map_or_else(|| "max".to_owned(), |quota| quota.to_string());
        (unified(layout, index).join("cpu.max"), format!("{quota} {PERIOD_MICROS}"))
    } else {
        let file = in_older_hierarchy(layout, index, "cpu.cfs_quota_us")?;
        (file, quota.map_or_else(|| "-1".to_owned(), |quota| quota.to_string()))
    };
    std::fs::write(&file, value).with_context(|| format!("writing {}", file.display()))
}

/// Limits the node's writes per second to a device, given as `MAJOR:MINOR`, or lifts the limit.
pub(crate) fn limit_writes(
    layout: &Layout,
    index: usize,
    device: &str,
    per_second: Option<u32>,
) -> Result<()> {
    let (file, value) = if is_unified() {
        let limit = per_second.map_or_else(|| "max".to_owned(), |limit| limit.to_string());
        (unified(layout, index).join("io.max"), format!("{device} wiops={limit}"))
    } else {
        let file = in_older_hierarchy(layout, index, "blkio.throttle.write_iops_device")?;
        (file, format!("{device} {}", per_second.unwrap_or(0)))
    };
    std::fs::write(&file, value).with_context(|| format!("writing {}", file.display()))
}

/// How often the node's CPU quota throttled it.
pub(super) fn throttled(layout: &Layout, index: usize) -> Result<u64> {
    let file = match is_unified() {
        true => unified(layout, index).join("cpu.stat"),
        false => in_older_hierarchy(layout, index, "cpu.cfs_quota_us")?.with_file_name("cpu.stat"),
    };
    let text = std::fs::read_to_string(&file).with_context(|| format!("reading {}", file.display()))?;
    let count = text.lines().find_map(|line| line.strip_prefix("nr_throttled ")?.trim().parse().ok());
    count.with_context(|| format!("{} says nothing of it: {text}", file.display()))
}

fn in_older_hierarchy(layout: &Layout, index: usize, file: &str) -> Result<PathBuf> {
    let groups =
        hierarchies()?.into_iter().map(|hierarchy| hierarchy.join(&layout.name).join(Layout::port(index)));
    let found = groups.map(|group| group.join(file)).find(|file| file.exists());
    found.with_context(|| format!("no hierarchy of this kernel has {file}"))
}
