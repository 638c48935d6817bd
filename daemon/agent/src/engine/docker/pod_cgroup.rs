//! The life of the cgroup that holds all pods: its systemd slice, freezing it, its memory, and removing it.

use super::cgroup::{ROOT, is_unified, number};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs;
use std::io;
use std::mem::replace;
use std::path::{Path, PathBuf};

const RUNTIME_UNITS: &str = "/run/systemd/system";
const DROP_IN: &str = "\
# Written by gaggle. Without it, a shutdown signals every process of every pod before gaggle can stop them.
[Unit]
DefaultDependencies=no
";
/// A refused allocation is not part of the peak, and the kernel rounds a limit down to whole pages.
const PEAK_MARGIN: u64 = 1 << 20;

pub(crate) struct ContainerMemory {
    /// Memory that the kernel cannot drop, unlike cached files.
    pub anonymous_bytes: u64,
    /// Processes that were killed for lack of memory.
    pub kills: u64,
}

/// What [`PodCgroup::has_hit_cap`] has reported so far.
pub(crate) struct CapHits {
    count: u64,
    is_peak_stuck: bool,
}

/// Counts of processes and threads.
#[derive(Clone, Copy)]
pub(crate) struct ProcessCap {
    pub max: u64,
    pub used: u64,
    pub refusals: u64,
}

/// The cgroup of a cluster's pods. Where it does not exist, every method does nothing.
#[derive(Debug)]
pub struct PodCgroup {
    root: PathBuf,
    name: String,
}

impl PodCgroup {
    /// The parent cgroup of this cluster's pods. Nothing is created yet.
    pub fn of(cluster: &str) -> Self {
        // A hyphen would nest a slice.
        let name = format!("gaggle_{}", cluster.replace(|c: char| !c.is_ascii_alphanumeric(), ""));
        Self { root: ROOT.into(), name }
    }

    /// Its name for Docker's `systemd` driver.
    pub(super) fn slice(&self) -> String {
        format!("{}.slice", self.name)
    }

    /// Its name for Docker's `cgroupfs` driver.
    pub(super) fn path(&self) -> String {
        format!("/{}", self.name)
    }

    fn drop_in(&self) -> PathBuf {
        Path::new(RUNTIME_UNITS).join(format!("{}.d/gaggle.conf", self.slice()))
    }

    pub(super) async fn configure_slice(&self, properties: &[String]) -> io::Result<()> {
        let slice = self.slice();
        let command = ["set-property", "--runtime", &slice];
        systemctl(command.into_iter().chain(properties.iter().map(String::as_str))).await?;
        // `set-property` refuses this setting.
        let file = self.drop_in();
        if fs::read_to_string(&file).is_ok_and(|text| text == DROP_IN) {
            return Ok(());
        }
        file.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(&file, DROP_IN)?;
        systemctl(["daemon-reload"]).await.inspect_err(|_| _ = fs::remove_file(&file))
    }

    /// Its directory in a hierarchy.
    fn dir_in(&self, hierarchy: &Path) -> Option<PathBuf> {
        [self.slice(), self.name.clone()]
            .into_iter()
            .map(|name| hierarchy.join(name))
            .find(|dir| dir.is_dir())
    }

    fn dir_for(&self, controller: &str) -> Option<PathBuf> {
        self.dir_in(&if is_unified(&self.root) { self.root.clone() } else { self.root.join(controller) })
    }

    fn freezer(&self) -> Option<PathBuf> {
        self.dir_for("freezer")
    }

    /// The state from which [`Self::has_hit_cap`] starts.
    pub(crate) fn cap_hits(&self) -> CapHits {
        CapHits { count: self.oom_count(), is_peak_stuck: false }
    }

    /// Whether pods together have reached their memory cap since the last call with `hits`.
    pub(crate) fn has_hit_cap(&self, cap: u64, hits: &mut CapHits) -> bool {
        if is_unified(&self.root) {
            let count = self.oom_count();
            return replace(&mut hits.count, count) < count;
        }
        let taken = self.take_peak_at(cap);
        // A peak that was not reset has been reported before.
        if replace(&mut hits.is_peak_stuck, taken.is_err()) {
            return false;
        }
        taken.unwrap_or_else(|error| {
            tracing::warn!(
                "cannot reset the peak memory of cgroup {}: {error}; \
                 until a reset succeeds, later kills at --memory get no NodeOutOfMemory Event",
                self.name
            );
            true
        })
    }

    /// With cgroup v2, how often pods together have run out of memory at their cap.
    fn oom_count(&self) -> u64 {
        self.dir_for("memory").and_then(|dir| number(&dir.join("memory.events.local"), "oom ")).unwrap_or(0)
    }

    /// With cgroup v1, whether the peak memory of all pods has reached `cap`. If so, it resets the peak.
    ///
    /// `failcnt` is no use: the limit of memory and swap is hit first, and Linux 6.18 does not count those hits.
    fn take_peak_at(&self, cap: u64) -> io::Result<bool> {
        let Some(dir) = self.dir_for("memory") else { return Ok(false) };
        let mut was_reached = false;
        for name in ["memory.max_usage_in_bytes", "memory.memsw.max_usage_in_bytes"] {
            let file = dir.join(name);
            if number(&file, "").is_some_and(|peak| peak.saturating_add(PEAK_MARGIN) >= cap) {
                was_reached = true;
                fs::write(&file, "0")?;
            }
        }
        Ok(was_reached)
    }

    fn container_dir(&self, controller: &str, container: &str) -> Option<PathBuf> {
        let parent = self.dir_for(controller)?;
        [parent.join(container), parent.join(format!("docker-{container}.scope"))]
            .into_iter()
            .find(|dir| dir.is_dir())
    }

    pub(crate) fn memory_of(&self, container: &str) -> Option<ContainerMemory> {
        let dir = self.container_dir("memory", container)?;
        let (kinds, events) = match is_unified(&self.root) {
            true => (["anon ", "shmem "], "memory.events"),
            false => (["total_rss ", "total_shmem "], "memory.oom_control"),
        };
        Some(ContainerMemory {
            anonymous_bytes: kinds.iter().filter_map(|kind| number(&dir.join("memory.stat"), kind)).sum(),
            kills: number(&dir.join(events), "oom_kill ")?,
        })
    }

    /// Of a container, or of all pods together. `None` without a cap.
    pub(crate) fn process_cap(&self, container: Option<&str>) -> Option<ProcessCap> {
        let dir = container.map_or_else(|| self.dir_for("pids"), |id| self.container_dir("pids", id))?;
        // Since Linux 6.11, cgroup v2 counts a refusal where the cap is, and no longer where the process is.
        let events = if container.is_some() { "pids.events" } else { "pids.events.local" };
        Some(ProcessCap {
            max: number(&dir.join("pids.max"), "")?,
            used: number(&dir.join("pids.current"), "")?,
            refusals: number(&dir.join(events), "max ").unwrap_or(0),
        })
    }

    /// Sets `oom_score_adj` for all processes of a container. Their children inherit it.
    pub(crate) fn adjust_oom_score(&self, container: &str, adjustment: u64) {
        for pid in self
            .container_dir("memory", container)
            .iter()
            .flat_map(|dir| processes(dir))
            .filter(|pid| *pid > 0)
        {
            // It may have ended.
            _ = fs::write(format!("/proc/{pid}/oom_score_adj"), adjustment.to_string());
        }
    }

    fn set_state(&self, v2: &str, v1: &str) -> io::Result<()> {
        let (file, state) =
            if is_unified(&self.root) { ("cgroup.freeze", v2) } else { ("freezer.state", v1) };
        self.freezer().map_or(Ok(()), |dir| fs::write(dir.join(file), state))
    }

    /// Only starts the freeze; see [`Self::unfrozen`].
    pub(crate) fn freeze(&self) -> io::Result<()> {
        self.set_state("1", "FROZEN")
    }

    /// Containers that Docker has paused stay paused.
    pub fn thaw(&self) -> io::Result<()> {
        self.set_state("0", "THAWED")
    }

    /// The id and directory of each container.
    fn containers(&self) -> Vec<(String, PathBuf)> {
        let with_id = |dir: PathBuf| {
            let name = dir.file_name()?.to_str()?;
            Some((name.trim_start_matches("docker-").trim_end_matches(".scope").to_owned(), dir))
        };
        self.freezer().iter().flat_map(|dir| subdirectories(dir)).filter_map(with_id).collect()
    }

    /// The ids of the containers with a process that is not frozen yet.
    pub(crate) fn unfrozen(&self) -> Vec<String> {
        let is_unfrozen = |dir: &Path| {
            read(&dir.join("cgroup.events")).contains("frozen 0")
                || read(&dir.join("freezer.state")).trim() == "FREEZING"
        };
        self.containers().into_iter().filter(|(_, dir)| is_unfrozen(dir)).map(|(id, _)| id).collect()
    }

    /// Sends SIGKILL to every process of a container. Unlike Docker, it does not wait.
    pub(crate) fn kill(&self, container: &str) {
        for (_, dir) in self.containers().iter().filter(|(id, _)| id == container) {
            for pid in processes(dir).into_iter().filter(|pid| *pid > 0) {
                // It may have ended.
                _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
        }
    }

    /// Removes the cgroup, or the slice with its settings, unless a container still runs in it.
    pub async fn remove(&self) -> io::Result<()> {
        let hierarchies =
            if is_unified(&self.root) { vec![self.root.clone()] } else { subdirectories(&self.root) };
        let dirs: Vec<_> = hierarchies.iter().filter_map(|hierarchy| self.dir_in(hierarchy)).collect();
        if dirs.iter().any(|dir| !processes(dir).is_empty()) {
            return Ok(());
        }
        if self.drop_in().exists() || dirs.iter().any(|dir| dir.ends_with(self.slice())) {
            systemctl(["stop", &self.slice()]).await?;
            systemctl(["revert", &self.slice()]).await?;
        }
        // Links make some hierarchies appear twice.
        dirs.iter().filter(|dir| dir.exists()).try_for_each(|dir| remove_tree(dir))
    }
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_default()
}

fn subdirectories(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect()
}

/// The processes in a cgroup and below it. Those of another PID namespace are listed as 0.
fn processes(dir: &Path) -> Vec<i32> {
    let own = read(&dir.join("cgroup.procs"));
    let below = subdirectories(dir).into_iter().flat_map(|child| processes(&child));
    own.lines().filter_map(|pid| pid.parse().ok()).chain(below).collect()
}

fn remove_tree(dir: &Path) -> io::Result<()> {
    subdirectories(dir).iter().try_for_each(|child| remove_tree(child))?;
    fs::remove_dir(dir)
}

async fn systemctl(arguments: impl IntoIterator<Item = &str>) -> io::Result<()> {
    let output =
        tokio::process::Command::new("systemctl").arg("--no-ask-password").args(arguments).output().await?;
    let said = String::from_utf8_lossy(&output.stderr);
    output.status.success().then_some(()).ok_or_else(|| io::Error::other(said.trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAP: u64 = 600 << 20;

    /// A cgroup below a temporary root, and its directory.
    fn cgroup_at(path: &str) -> (tempfile::TempDir, PodCgroup, PathBuf) {
        let root = tempfile::tempdir().unwrap();
        let cgroup = PodCgroup { root: root.path().into(), ..PodCgroup::of("lab") };
        let dir = root.path().join(path);
        fs::create_dir_all(&dir).unwrap();
        (root, cgroup, dir)
    }

    #[test]
    fn a_peak_at_the_cap_is_reported_once_on_cgroup_v1() {
        let (_root, cgroup, dir) = cgroup_at("memory/gaggle_lab");
        let hits = &mut cgroup.cap_hits();
        for name in ["memory.max_usage_in_bytes", "memory.memsw.max_usage_in_bytes"] {
            for (peak, is_at_cap) in [(CAP / 100 * 99, false), (CAP - 4096, true), (CAP, true)] {
                fs::write(dir.join(name), format!("{peak}\n")).unwrap();
                assert_eq!(cgroup.has_hit_cap(CAP, hits), is_at_cap, "{name}: {peak}");
                assert!(!cgroup.has_hit_cap(CAP, hits), "{name}: {peak}");
            }
        }
    }

    #[test]
    fn a_peak_that_cannot_be_reset_is_reported_once() {
        let (_root, cgroup, dir) = cgroup_at("memory/gaggle_lab");
        let hits = &mut cgroup.cap_hits();
        let file = dir.join("memory.max_usage_in_bytes");
        // A number that not even root can overwrite.
        std::os::unix::fs::symlink("/proc/self/oom_score", &file).unwrap();
        let reports = [(); 3].map(|()| cgroup.has_hit_cap(PEAK_MARGIN, hits));
        assert_eq!(reports, [true, false, false]);

        fs::remove_file(&file).unwrap();
        for is_new in [false, true] {
            fs::write(&file, CAP.to_string()).unwrap();
            assert_eq!(cgroup.has_hit_cap(CAP, hits), is_new);
        }
    }

    #[test]
    fn only_new_hits_of_the_cap_are_reported_on_cgroup_v2() {
        let (root, cgroup, dir) = cgroup_at("gaggle_lab.slice");
        fs::write(root.path().join("cgroup.controllers"), "memory").unwrap();
        let count =
            |hits: u64| fs::write(dir.join("memory.events.local"), format!("max 9\noom {hits}\n")).unwrap();
        count(2);
        let hits = &mut cgroup.cap_hits();
        assert!(!cgroup.has_hit_cap(CAP, hits));
        count(3);
        assert_eq!([(); 2].map(|()| cgroup.has_hit_cap(CAP, hits)), [true, false]);
    }
}
