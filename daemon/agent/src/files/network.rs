//! The files in `/etc` that describe a pod's network, and the gate that holds a container's command back until that
//! network exists. Docker provides neither for a container whose network it does not set up.

use super::{FileError, allows_programs, at, mode, private_dir};
use crate::engine::{ContainerSpec, Mount};
use std::fs;
use std::path::{Path, PathBuf};

/// Empty for architectures that have none.
const GATE: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/gate"));

/// In a pod's directory.
const ETC: &str = "etc";
const HOSTS: &str = "hosts";
const NAMES: [&str; 3] = ["hostname", "resolv.conf", HOSTS];
const READABLE: u32 = 0o644;
/// The gate waits while `/etc/hosts` has this bit.
const STICKY: u32 = 0o1000;

const LOOPBACK_HOSTS: &str = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\nfe00::0\tip6-localnet\n\
                              ff00::0\tip6-mcastprefix\nff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n";

/// In the order of [`NAMES`], as Docker would write them.
fn contents(sandbox: &ContainerSpec) -> [String; 3] {
    let servers = sandbox.dns.iter().map(|server| format!("nameserver {server}\n"));
    let lists = [("search", &sandbox.dns_search), ("options", &sandbox.dns_options)];
    let lists = lists.into_iter().filter(|(_, words)| words.iter().any(|word| word != "."));
    let lists = lists.map(|(name, words)| format!("{name} {}\n", words.join(" ")));
    let hosts = sandbox.extra_hosts.iter().filter_map(|host| host.split_once(':'));
    let hosts: String = hosts.map(|(names, address)| format!("{address}\t{names}\n")).collect();
    [
        format!("{}\n", sandbox.hostname.as_deref().unwrap_or_default()),
        servers.chain(lists).collect(),
        format!("{LOOPBACK_HOSTS}{hosts}"),
    ]
}

pub(crate) fn write(pod_dir: &Path, sandbox: &ContainerSpec) -> Result<(), FileError> {
    let dir = pod_dir.join(ETC);
    private_dir(&dir)?;
    for (name, content) in NAMES.into_iter().zip(contents(sandbox)) {
        let path = dir.join(name);
        fs::write(&path, content).map_err(at("cannot write", &path))?;
        mode(&path, READABLE)?;
    }
    Ok(())
}

/// For a sandbox that gets these files from Docker.
pub(crate) fn remove(pod_dir: &Path) -> Result<(), FileError> {
    let dir = pod_dir.join(ETC);
    if dir.exists() { super::remove(&dir) } else { Ok(()) }
}

/// Adds the files that were written, unless the container mounts its own.
pub(crate) fn mount(pod_dir: &Path, container: &mut ContainerSpec) {
    for name in NAMES {
        let source = pod_dir.join(ETC).join(name);
        let target = format!("/{ETC}/{name}");
        if source.exists() && container.mounts.iter().all(|mount| mount.target() != Path::new(&target)) {
            let source = source.to_string_lossy().into_owned();
            let read_only = container.read_only_root;
            container.mounts.push(Mount::Bind { source, target, read_only, propagation: None });
        }
    }
}

/// Whether containers can run a gate that is below this directory.
pub(crate) fn can_run_gate(agent_dir: &Path) -> bool {
    !GATE.is_empty() && allows_programs(agent_dir)
}

pub(crate) fn gate(pod_dir: &Path) -> PathBuf {
    pod_dir.join("gate")
}

/// Writes a pod's gate, closed.
pub(crate) fn install_gate(pod_dir: &Path) -> Result<(), FileError> {
    let path = gate(pod_dir);
    fs::write(&path, GATE).map_err(at("cannot write", &path))?;
    mode(&path, 0o755)?;
    mode(&pod_dir.join(ETC).join(HOSTS), READABLE | STICKY)
}

pub(crate) fn open_gate(pod_dir: &Path) -> Result<(), FileError> {
    mode(&pod_dir.join(ETC).join(HOSTS), READABLE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_have_the_sandboxs_names_and_resolver() {
        let words = |text: &str| text.split(',').map(str::to_owned).collect();
        let mut sandbox = ContainerSpec {
            hostname: Some("web".into()),
            dns: words("10.0.0.10,10.0.0.11"),
            dns_search: words("a.svc,svc"),
            dns_options: words("ndots:5"),
            extra_hosts: words("alias:fd00::1,web.a web:10.1.0.2"),
            ..ContainerSpec::default()
        };
        let [hostname, resolver, hosts] = contents(&sandbox);
        assert_eq!(hostname, "web\n");
        assert_eq!(
            resolver,
            "nameserver 10.0.0.10\nnameserver 10.0.0.11\nsearch a.svc svc\noptions ndots:5\n"
        );
        assert_eq!(hosts, format!("{LOOPBACK_HOSTS}fd00::1\talias\n10.1.0.2\tweb.a web\n"));
        sandbox.dns_search = words(".");
        sandbox.dns_options.clear();
        assert_eq!(contents(&sandbox)[1], "nameserver 10.0.0.10\nnameserver 10.0.0.11\n");
    }
}
