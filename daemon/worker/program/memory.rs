//! The counters of the container's memory cgroup, in version 1 or 2.

use std::fs;
use std::path::{Path, PathBuf};

const CGROUPS: &str = "/sys/fs/cgroup";

pub struct Memory {
    events: PathBuf,
    statistics: PathBuf,
    kills: Option<u64>,
    pub limit_bytes: Option<u64>,
}

impl Memory {
    pub fn find() -> Self {
        let first_version = Path::new(CGROUPS).join("memory");
        let (group, events, limit) = if first_version.is_dir() {
            (first_version, "memory.oom_control", "memory.limit_in_bytes")
        } else {
            // Without a cgroup namespace, the container sees the whole tree.
            let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
            let own = own.lines().find_map(|line| line.strip_prefix("0::/"));
            let own = own.map(|path| Path::new(CGROUPS).join(path)).filter(|group| group.is_dir());
            (own.unwrap_or(CGROUPS.into()), "memory.events", "memory.max")
        };
        let limit_bytes =
            fs::read_to_string(group.join(limit)).ok().and_then(|text| text.trim().parse().ok());
        let mut memory = Self {
            events: group.join(events),
            statistics: group.join("memory.stat"),
            kills: None,
            limit_bytes,
        };
        memory.has_new_kills();
        memory
    }

    /// Whether the kernel has killed a process since the last call.
    pub fn has_new_kills(&mut self) -> bool {
        let before = std::mem::replace(&mut self.kills, sum(&self.events, &["oom_kill"]));
        self.kills.unwrap_or(0) > before.unwrap_or(0)
    }

    /// The kernel's own peak would include earlier tasks, and the cache of all files that were read.
    pub fn used_bytes(&self) -> Option<u64> {
        sum(&self.statistics, &["anon", "rss", "shmem"])
    }
}

fn sum(file: &Path, names: &[&str]) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let counters = text.lines().filter_map(|line| line.split_once(' '));
    counters.filter(|(name, _)| names.contains(name)).map(|(_, value)| value.parse::<u64>().ok()).sum()
}
