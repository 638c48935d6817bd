//! Whether an engine that answers can run pods: its kind, and a trial container with a mount and resource limits.

use super::{Docker, inside, translate};
use crate::engine::{ContainerSpec, Engine, EngineError, Mount, PAUSE_IMAGE};
use bollard::models::{SystemInfo, SystemVersion};
use sha2::{Digest, Sha256};
use std::path::{Path, PathBuf};

const REMEDY: &str = "Install Docker Engine (the package docker.io or docker-ce) and run gaggle against that, or join as a \
                      guest in a container: `gaggle invite` on a host prints the command";
const PODMAN: &str =
    "Podman is not supported, because its Docker API treats pods' volumes, names and exits differently";
const ROOTLESS: &str =
    "rootless Docker is not supported, because the node cannot reach its containers' addresses";
const DESKTOP: &str = "Docker Desktop is not supported, because its containers run in a virtual machine";
const SNAP: &str = "Docker from a snap is not supported, because it cannot mount gaggle's files";

/// A soft limit of open files below this is raised to the hard limit, but not above [`MAX_OPEN_FILES`]: some programs
/// allocate by it.
const ENOUGH_OPEN_FILES: i64 = 1 << 16;
const MAX_OPEN_FILES: i64 = 1 << 20;

/// The trial's resources. It needs next to none, but each setting makes the runtime use a cgroup controller as pods do.
const CPU_SHARES: i64 = 1024;
const CPU_QUOTA_US: i64 = 100_000;
const MEMORY_BYTES: i64 = 64 << 20;
const OOM_SCORE_ADJ: i64 = 1000;

/// Why this kind of engine cannot run pods, and the remedy.
fn unsupported(version: &SystemVersion, info: &SystemInfo, selinux_enforces: bool) -> Option<String> {
    let has =
        |name| info.security_options.iter().flatten().any(|option| option.split(',').next() == Some(name));
    let why = if version.components.iter().flatten().any(|component| component.name.contains("Podman")) {
        PODMAN
    } else if info.operating_system.as_ref().is_some_and(|os| os.contains("Docker Desktop")) {
        DESKTOP
    } else if has("name=rootless") {
        ROOTLESS
    } else if info.docker_root_dir.as_ref().is_some_and(|dir| dir.starts_with("/var/snap/"))
        || info.operating_system.as_ref().is_some_and(|os| os.starts_with("Ubuntu Core"))
    {
        SNAP
    } else if has("name=selinux") && selinux_enforces {
        let why = "Docker with SELinux labelling is not supported, because pods could not read their volumes. Start \
                   dockerd without --selinux-enabled, or install docker-ce, which has it off";
        return Some(why.to_owned());
    } else {
        return None;
    };
    Some(format!("{why}. {REMEDY}"))
}

/// Explains a missing default socket by that of an unsupported engine, with which `docker ps` may well work.
pub(super) fn other_engine() -> Option<EngineError> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from);
    let runtime =
        variable("SUDO_UID").map(|uid| Path::new("/run/user").join(uid)).or(variable("XDG_RUNTIME_DIR"));
    let sockets = [
        (runtime.as_ref().map(|dir| dir.join("docker.sock")), ROOTLESS),
        (variable("HOME").map(|dir| dir.join(".docker/desktop/docker.sock")), DESKTOP),
    ];
    let (_, why) =
        sockets.into_iter().find(|(socket, _)| socket.as_ref().is_some_and(|socket| socket.exists()))?;
    Some(EngineError::Refused(format!("no system-wide Docker engine is running, and {why}. {REMEDY}")))
}

impl Docker {
    pub(super) async fn trial(&self, dir: &Path) -> Result<(), EngineError> {
        let version = self.client.version().await.map_err(self.error_of())?;
        let (info, _) = self.info().await?;
        let enforces =
            tokio::fs::read("/sys/fs/selinux/enforce").await.is_ok_and(|mode| mode.starts_with(b"1"));
        if let Some(why) = unsupported(&version, &info, enforces) {
            return Err(EngineError::Refused(why));
        }
        self.run_with_mount(&dir.join("trial")).await.map_err(|error| match error {
            EngineError::Unreachable { .. } => error,
            // The remedy comes first, because a Node's message is cut short.
            error => EngineError::Refused(format!(
                "Docker cannot run a container with a mount from {} and resource limits. Check that it runs on this \
                 machine, sees that directory, and has disk space and the cpu and memory cgroup controllers. It \
                 said: {error}",
                dir.display()
            )),
        })
    }

    async fn run_with_mount(&self, source: &Path) -> Result<(), EngineError> {
        let made = tokio::fs::create_dir_all(source).await;
        made.map_err(|error| EngineError::Refused(format!("cannot create {}: {error}", source.display())))?;
        let source = source.to_string_lossy().into_owned();
        let name = format!("gaggle_trial_{:.12x}", Sha256::digest(&source));
        let mut body = translate::create_body(&ContainerSpec {
            image: PAUSE_IMAGE.to_owned(),
            mounts: vec![Mount::Bind {
                source,
                target: "/trial".to_owned(),
                read_only: true,
                propagation: None,
            }],
            cpu_shares: Some(CPU_SHARES),
            cpu_quota_us: Some(CPU_QUOTA_US),
            memory_bytes: Some(MEMORY_BYTES),
            oom_score_adj: Some(OOM_SCORE_ADJ),
            no_new_privileges: true,
            ..ContainerSpec::default()
        });
        body.host_config.get_or_insert_default().network_mode = Some("none".to_owned());
        // As for pods. Even for the network `none`, Docker would run helper programs that cost as much as the container.
        body.network_disabled = Some(true);
        // A daemon that was killed may have left one.
        self.remove(&name).await?;
        let id = self.create_from(&name, self.under_parent(body)).await?;
        let started = self.start(&id).await;
        if let Some(raised) =
            inside::limits(self, &id).await.ok().and_then(|limits| raised_open_files(&limits))
        {
            self.open_files.get_or_init(|| raised);
        }
        let removed = self.remove(&id).await;
        // Without the id, the message is the same at each try.
        started.map_err(|error| match error {
            EngineError::Refused(why) => EngineError::Refused(cause(&why).replace(&id, &name)),
            error => error,
        })?;
        removed
    }
}

/// The runtime's own message, without the layers above it, which would push it out of a Node's condition.
fn cause(message: &str) -> &str {
    message.split_once("unable to start container process: ").map_or(message, |(_, cause)| cause)
}

/// The soft and hard limit to give containers, if the default in this `/proc/PID/limits` is too low.
fn raised_open_files(limits: &str) -> Option<(i64, i64)> {
    let mut numbers = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?.split_whitespace();
    let (soft, hard): (i64, i64) = (numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?);
    (soft < hard.min(ENOUGH_OPEN_FILES)).then_some((hard.min(MAX_OPEN_FILES), hard))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};

    fn verdict(component: &str, info: Value, selinux_enforces: bool) -> String {
        let version = from_value(json!({"Components": [{"Name": component, "Version": "1"}]})).unwrap();
        unsupported(&version, &from_value(info).unwrap(), selinux_enforces).unwrap_or_default()
    }

    #[test]
    fn unsupported_engines_are_named_with_a_remedy() {
        let selinux = json!({"SecurityOptions": ["name=seccomp,profile=builtin", "name=selinux"]});
        for (component, info, named) in [
            ("Podman Engine", json!({}), "Podman"),
            ("Engine", json!({"OperatingSystem": "Docker Desktop"}), "Docker Desktop"),
            ("Engine", json!({"SecurityOptions": ["name=rootless"]}), "rootless"),
            ("Engine", json!({"DockerRootDir": "/var/snap/docker/common/var-lib-docker"}), "snap"),
            ("Engine", selinux.clone(), "SELinux"),
        ] {
            let verdict = verdict(component, info, true);
            assert!(verdict.contains(named) && verdict.contains("docker-ce"), "{named}: {verdict}");
        }
        assert_eq!(verdict("Engine", selinux, false), "", "permissive mode denies nothing");
        assert_eq!(verdict("Engine", json!({"DockerRootDir": "/var/lib/docker"}), true), "");
    }

    #[test]
    fn only_a_low_limit_of_open_files_is_raised() {
        let raised = |soft: i64, hard: i64| {
            raised_open_files(&format!("Limit\nMax open files  {soft}  {hard}  files"))
        };
        assert_eq!(raised(1024, 524_288), Some((524_288, 524_288)));
        assert_eq!(raised(1024, 1 << 30), Some((1 << 20, 1 << 30)));
        assert_eq!((raised(4096, 4096), raised(1 << 20, 1 << 30)), (None, None));
    }
}
