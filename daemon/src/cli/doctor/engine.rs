//! The engine check: a container with a mount from the data directory and resource limits, as every pod has.

use super::{Finding, machine};
use crate::node::options::UpOptions;
use gaggle_agent::engine::{ContainerSpec, Docker, Engine, EngineError, Mount, PAUSE_IMAGE, RunState};
use std::os::unix::net::UnixStream;
use std::path::Path;

pub(super) async fn check(options: &UpOptions) -> Finding {
    Finding::of("engine", try_engine(options).await)
}

/// The error names the remedy.
pub(crate) async fn connect(options: &UpOptions) -> Result<Docker, String> {
    let host = options.docker_host.as_str();
    Docker::connect(Some(host)).await.map_err(|error| unreachable(host, &error))
}

async fn try_engine(options: &UpOptions) -> Result<String, String> {
    let docker = connect(options).await?;
    let facts = docker.facts().await.map_err(|error| error.to_string())?;
    let dir = machine::nearest_existing(&options.data_dir);
    let source = tempfile::Builder::new().prefix(".gaggle-doctor-").tempdir_in(dir).map_err(|error| {
        format!("cannot create a directory to mount in {} ({error}): see `disk`", dir.display())
    })?;
    match run_container(&docker, &facts.arch, source.path()).await {
        Ok(()) => {
            Ok(format!("version {} ran a container with a mount from {}", facts.version, dir.display()))
        }
        Err(error) => Err(format!(
            "cannot run a container with a mount from {} and resource limits: {error}\n    gaggle needs Docker Engine, running as root on \
             this machine: install the package docker.io or docker-ce. The snap, rootless Docker and Docker Desktop \
             do not work. If you have the package, `journalctl -u docker` says more",
            dir.display()
        )),
    }
}

fn unreachable(host: &str, error: &EngineError) -> String {
    use std::io::ErrorKind::{NotFound, PermissionDenied};
    match host
        .strip_prefix("unix://")
        .and_then(|path| UnixStream::connect(path).err())
        .map(|error| error.kind())
    {
        Some(PermissionDenied) => {
            format!("no permission to use {host}: use sudo, or join the group `docker`")
        }
        Some(NotFound) => format!(
            "{host} does not exist: install the package docker.io or docker-ce and run `systemctl enable --now \
             docker`, or name another socket with DOCKER_HOST"
        ),
        _ => error.to_string(),
    }
}

async fn run_container(docker: &Docker, arch: &str, source: &Path) -> Result<(), EngineError> {
    let mount = Mount::Bind {
        source: source.display().to_string(),
        target: "/mnt".into(),
        read_only: false,
        propagation: None,
    };
    let spec = ContainerSpec {
        name: format!("gaggle-doctor-{:08x}", rand::random::<u32>()),
        image: PAUSE_IMAGE.into(),
        mounts: vec![mount],
        // These fail without the cgroup controllers that pods need.
        cpu_shares: Some(1024),
        memory_bytes: Some(64 << 20),
        // The snap fails on this.
        no_new_privileges: true,
        stop_signal: Some("SIGKILL".into()),
        ..ContainerSpec::default()
    };
    let id = match docker.create(&spec).await {
        Err(EngineError::NotFound(_)) => {
            docker.import_pause_image(arch).await?;
            docker.create(&spec).await?
        }
        created => created?,
    };
    let ran = async {
        docker.start(&id).await?;
        match docker.inspect(&id).await?.state {
            RunState::Exited(exit) => {
                Err(EngineError::Refused(format!("exit code {} {}", exit.code, exit.error)))
            }
            _ => Ok(()),
        }
    };
    let ran = ran.await;
    ran.and(docker.remove(&id).await)
}
