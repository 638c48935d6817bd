//! Direct kernel access for features that Docker's API lacks: a container's network and processes, and the engine's disk.
//!
//! It needs privileges and a kernel shared with the engine. A process counts as a container's only if its cgroup contains the
//! container's id, since an engine in a VM reports unrelated pids.

use super::Docker;
use bollard::query_parameters::InspectContainerOptions;
use nix::sched::{CloneFlags, setns};
use nix::sys::signal::{Signal, kill};
use nix::sys::statvfs::statvfs;
use nix::unistd::Pid;
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::oneshot;

/// A loopback connection succeeds at once, or never if the backlog is full.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);

async fn main_process(docker: &Docker, id: &str) -> io::Result<Pid> {
    let found = docker.client.inspect_container(id, None::<InspectContainerOptions>).await;
    let found = found.map_err(io::Error::other)?;
    own(docker, &found.id.unwrap_or_default(), found.state.and_then(|state| state.pid).unwrap_or_default())
}

pub(crate) async fn network_namespace(docker: &Docker, id: &str) -> io::Result<File> {
    File::open(format!("/proc/{}/ns/net", main_process(docker, id).await?))
}

/// The resource limits of a running container, as `/proc` lists them.
pub(super) async fn limits(docker: &Docker, id: &str) -> io::Result<String> {
    std::fs::read_to_string(format!("/proc/{}/limits", main_process(docker, id).await?))
}

/// Connects to a port on the container's loopback.
pub(super) async fn connect(docker: &Docker, id: &str, port: u16) -> io::Result<TcpStream> {
    let network = network_namespace(docker, id).await?;
    let (to, connected) = oneshot::channel();
    // A dedicated thread that exits in that namespace: shared threads must stay in ours.
    std::thread::Builder::new().name("pod-port".to_owned()).spawn(move || {
        let _ = to.send(join_and_connect(&network, port));
    })?;
    let stream = connected.await.map_err(io::Error::other)??;
    stream.set_nonblocking(true)?;
    TcpStream::from_std(stream)
}

fn join_and_connect(network: &File, port: u16) -> io::Result<std::net::TcpStream> {
    setns(network, CloneFlags::CLONE_NEWNET)?;
    let connect =
        |host: IpAddr| std::net::TcpStream::connect_timeout(&SocketAddr::new(host, port), CONNECT_WITHIN);
    // If both fail, report the first error: many pods have no IPv6.
    connect(Ipv4Addr::LOCALHOST.into())
        .or_else(|error| connect(Ipv6Addr::LOCALHOST.into()).map_err(|_| error))
}

/// Sends SIGHUP to a process in the container.
pub(crate) fn hang_up(docker: &Docker, id: &str, pid: i64) -> io::Result<()> {
    let pid = own(docker, id, pid)?;
    Ok(kill(pid, Signal::SIGHUP)?)
}

/// The size of the file system that holds `root`, the directory of the engine's images and containers.
pub(super) fn storage_bytes(docker: &Docker, root: &str) -> io::Result<u64> {
    on_this_desktop(docker)?;
    let found = statvfs(root)?;
    Ok(found.blocks().saturating_mul(found.fragment_size()))
}

fn unknown(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, why.to_owned())
}

fn on_this_desktop(docker: &Docker) -> io::Result<()> {
    docker.is_local().then_some(()).ok_or_else(|| unknown("its Docker engine is not on this node"))
}

/// The pid, after verifying that it belongs to the container.
fn own(docker: &Docker, id: &str, pid: i64) -> io::Result<Pid> {
    on_this_desktop(docker)?;
    let pid = i32::try_from(pid).ok().filter(|pid| *pid > 1).ok_or_else(|| unknown("it does not run"))?;
    let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup"))?;
    if id.is_empty() || !groups.contains(id) {
        return Err(unknown("its processes are not visible from this node"));
    }
    Ok(Pid::from_raw(pid))
}
