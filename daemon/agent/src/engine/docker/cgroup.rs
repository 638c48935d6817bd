//! The weights and caps of the cgroup that holds all pods, and containers' counters read straight from theirs.

use super::PodCgroup;
use super::limits::Limits;
use crate::engine::Counters;
use std::io;
use std::path::{Path, PathBuf};

pub(super) const ROOT: &str = "/sys/fs/cgroup";
/// The CPU and I/O weight of all pods together, where the owner's session has 100.
const WEIGHT: u64 = 5;
/// The same on cgroup v1, which counts CPU in 1024ths, and I/O from 10 to 1000.
const V1_SHARES: u64 = WEIGHT * 1024 / 100;
const V1_IO_WEIGHT: u64 = 10;
const PERIOD_US: u64 = 100_000;

/// The parent of pods' cgroups.
#[derive(Debug)]
pub(super) struct Parent {
    /// As Docker takes it: a systemd slice, or a path.
    pub name: String,
    limits: Limits,
}

/// The most processes and threads that this machine's kernel allows.
pub(super) fn machine_tasks() -> Option<u64> {
    let limit = |name| number(&Path::new("/proc/sys/kernel").join(name), "");
    ["pid_max", "threads-max"].into_iter().filter_map(limit).min()
}

impl Parent {
    /// Creates the cgroup, or brings it up to date.
    pub(super) async fn create(cluster: &str, limits: Limits, is_systemd: bool) -> io::Result<Self> {
        let cgroup = PodCgroup::of(cluster);
        let parent = Self { name: if is_systemd { cgroup.slice() } else { cgroup.path() }, limits };
        match is_systemd {
            true => cgroup.configure_slice(&parent.properties()).await?,
            false => parent.write_files(Path::new(ROOT))?,
        }
        Ok(parent)
    }

    /// cgroup v1 refuses a quota above the parent's.
    pub(super) fn clamp_quota(&self, quota_us: i64) -> i64 {
        self.quota_us().map_or(quota_us, |cap| quota_us.min(cap.try_into().unwrap_or(i64::MAX)))
    }

    /// The working set of all pods, and its cap.
    pub(super) fn capped_memory(&self) -> Option<(u64, u64)> {
        let cap = self.limits.memory_bytes?;
        Some((working_set(Path::new(ROOT), self.dir())?, cap))
    }

    fn dir(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    fn quota_us(&self) -> Option<u64> {
        self.limits.cpu_millis.map(|millis| (millis.saturating_mul(PERIOD_US) / 1000).max(1000))
    }

    fn properties(&self) -> [String; 6] {
        let percent = self.quota_us().map(|quota| format!("{}%", quota.div_ceil(PERIOD_US / 100)));
        [
            format!("CPUWeight={WEIGHT}"),
            format!("IOWeight={WEIGHT}"),
            format!("CPUQuota={}", percent.unwrap_or_default()),
            format!("MemoryMax={}", or(self.limits.memory_bytes, "infinity")),
            format!("MemorySwapMax={}", or(self.swap_bytes(), "infinity")),
            format!("TasksMax={}", or(self.limits.tasks, "infinity")),
        ]
    }

    /// cgroup v2 counts swap apart from memory, so the cap holds for both only if pods get none.
    fn swap_bytes(&self) -> Option<u64> {
        self.limits.memory_bytes.map(|_| 0)
    }

    fn write_files(&self, root: &Path) -> io::Result<()> {
        let write = |controller: &str, file: &str, value: String| {
            let dir = group(root, controller, self.dir());
            let written = std::fs::create_dir_all(&dir).and_then(|()| std::fs::write(dir.join(file), value));
            written
                .map_err(|error| io::Error::new(error.kind(), format!("{}/{file}: {error}", dir.display())))
        };
        // Only some I/O schedulers have weights, and only some kernels count swap, so those files may be absent.
        if is_unified(root) {
            for controller in ["+cpu", "+memory", "+io", "+pids"] {
                _ = std::fs::write(root.join("cgroup.subtree_control"), controller);
            }
            write("", "cpu.weight", WEIGHT.to_string())?;
            write("", "cpu.max", format!("{} {PERIOD_US}", or(self.quota_us(), "max")))?;
            write("", "memory.max", or(self.limits.memory_bytes, "max"))?;
            _ = write("", "memory.swap.max", or(self.swap_bytes(), "max"));
            _ = ["io.weight", "io.bfq.weight"].map(|file| write("", file, WEIGHT.to_string()));
        } else {
            write("cpu", "cpu.shares", V1_SHARES.to_string())?;
            write("cpu", "cpu.cfs_quota_us", or(self.quota_us(), "-1"))?;
            // The limit of memory and swap together may never be the lower one.
            _ = write("memory", "memory.memsw.limit_in_bytes", "-1".to_owned());
            write("memory", "memory.limit_in_bytes", or(self.limits.memory_bytes, "-1"))?;
            _ = write("memory", "memory.memsw.limit_in_bytes", or(self.limits.memory_bytes, "-1"));
            _ = ["blkio.weight", "blkio.bfq.weight"]
                .map(|file| write("blkio", file, V1_IO_WEIGHT.to_string()));
        }
        let hierarchy = if is_unified(root) { "" } else { "pids" };
        if let Err(error) = write(hierarchy, "pids.max", or(self.limits.tasks, "max"))
            && self.limits.tasks.is_some()
        {
            tracing::warn!("pods may use up this machine's processes: {error}");
        }
        Ok(())
    }
}

fn or(value: Option<u64>, unlimited: &str) -> String {
    value.map_or_else(|| unlimited.to_owned(), |value| value.to_string())
}

pub(super) fn is_unified(root: &Path) -> bool {
    root.join("cgroup.controllers").exists()
}

fn group(root: &Path, v1_controller: &str, dir: &str) -> PathBuf {
    root.join(v1_controller).join(dir)
}

/// A hundred times cheaper than asking Docker. `None` if the container's cgroup is not where Docker usually puts it.
pub(super) fn counters(parent: Option<&Parent>, id: &str) -> Option<Counters> {
    let parents = parent.map(Parent::dir).into_iter().chain(["docker", "system.slice"]);
    let mut dirs = parents.map(|parent| match parent.ends_with(".slice") {
        true => format!("{parent}/docker-{id}.scope"),
        false => format!("{parent}/{id}"),
    });
    dirs.find_map(|dir| counters_in(Path::new(ROOT), &dir))
}

fn counters_in(root: &Path, dir: &str) -> Option<Counters> {
    let v2 = || Some(number(&group(root, "", dir).join("cpu.stat"), "usage_usec ")? * 1000);
    let cpu_nanos = v2().or_else(|| number(&group(root, "cpuacct", dir).join("cpuacct.usage"), ""))?;
    Some(Counters { cpu_nanos, memory_bytes: working_set(root, dir)? })
}

fn working_set(root: &Path, dir: &str) -> Option<u64> {
    let versions = [
        ("", "memory.current", "inactive_file "),
        ("memory", "memory.usage_in_bytes", "total_inactive_file "),
    ];
    versions.into_iter().find_map(|(controller, usage, unused)| {
        let dir = group(root, controller, dir);
        Some(number(&dir.join(usage), "")?.saturating_sub(number(&dir.join("memory.stat"), unused)?))
    })
}

/// The number after `prefix` on the first line that has one.
pub(super) fn number(file: &Path, prefix: &str) -> Option<u64> {
    std::fs::read_to_string(file).ok()?.lines().find_map(|line| line.strip_prefix(prefix)?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caps_and_counters_on_cgroup_v2_and_under_systemd() {
        let limits = Limits { cpu_millis: Some(1500), memory_bytes: None, tasks: Some(900) };
        let parent = Parent { name: "/gaggle_lab".into(), limits };
        assert_eq!(
            parent.properties(),
            [
                "CPUWeight=5",
                "IOWeight=5",
                "CPUQuota=150%",
                "MemoryMax=infinity",
                "MemorySwapMax=infinity",
                "TasksMax=900"
            ]
        );
        assert_eq!([50_000, 400_000].map(|quota| parent.clamp_quota(quota)), [50_000, 150_000]);
        let root = tempfile::tempdir().unwrap();
        let (root, dir) = (root.path(), root.path().join("gaggle_lab"));
        std::fs::write(root.join("cgroup.controllers"), "cpu io memory").unwrap();
        parent.write_files(root).unwrap();
        let written = ["cpu.weight", "cpu.max", "memory.max", "io.weight", "pids.max"]
            .map(|file| std::fs::read_to_string(dir.join(file)).unwrap());
        assert_eq!(written, ["5", "150000 100000", "max", "5", "900"]);
        assert_eq!(counters_in(root, "gaggle_lab"), None);
        std::fs::write(dir.join("cpu.stat"), "usage_usec 7\nuser_usec 3\n").unwrap();
        std::fs::write(dir.join("memory.current"), "900\n").unwrap();
        std::fs::write(dir.join("memory.stat"), "active_file 1\ninactive_file 300\n").unwrap();
        assert_eq!(counters_in(root, "gaggle_lab"), Some(Counters { cpu_nanos: 7000, memory_bytes: 600 }));
    }
}
