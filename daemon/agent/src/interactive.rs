//! Target resolution for exec, attach and connections to a pod's ports.

use super::engine::{EndOfInput, EngineError, RunState};
use super::identity::{Observed, PodId, Role};
use super::spec::find_container;
use gaggle_base::pods::{Reach, StreamError};
use k8s_openapi::api::core::v1::Pod;
use std::collections::BTreeMap;
use std::net::{IpAddr, UdpSocket};

/// A running container that accepts exec and attach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Running {
    pub(crate) id: String,
    /// Whether its main process has a TTY.
    pub(crate) tty: bool,
    /// What happens to its main process's stdin when a client's input ends.
    pub(crate) end: EndOfInput,
    /// Whether its main process accepts input.
    pub(crate) listens: bool,
}

/// Finds the running container. Errors use Kubernetes' wording.
pub(crate) fn running(
    wanted: Option<&Pod>,
    pod: &PodId,
    containers: &BTreeMap<String, Observed>,
    name: &str,
) -> Result<Running, StreamError> {
    let missing = || StreamError::NotFound(format!("container not found (\"{name}\")"));
    let role = Role::Container(name.to_owned());
    let newest = containers
        .values()
        .filter(|observed| observed.role == role)
        .max_by_key(|observed| observed.restart_count);
    match newest.map(|observed| (&observed.id, &observed.state)) {
        Some((id, RunState::Running { .. })) => {
            // A container without a spec only awaits removal, and its TTY setting is unknown.
            let spec = wanted.and_then(|pod| find_container(pod.spec.as_ref()?, name)).ok_or_else(missing)?;
            let once = spec.stdin_once == Some(true);
            Ok(Running {
                id: id.clone(),
                tty: spec.tty == Some(true),
                end: if once { EndOfInput::Closes } else { EndOfInput::Stays },
                listens: spec.stdin == Some(true),
            })
        }
        Some((_, RunState::Exited(exit))) => Err(StreamError::BadRequest(format!(
            "container \"{name}\" in pod \"{}\" is not running: it ended with exit code {}",
            pod.name, exit.code
        ))),
        Some((_, RunState::Created)) | None => Err(missing()),
    }
}

/// Where the pod's ports are reached from this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub host: String,
    /// The container whose loopback is tried if the address refuses. `None` if the caller may not use it, or it is the node's.
    pub(crate) sandbox: Option<String>,
}

/// Finds the pod's address. `own` is a non-loopback address of this node.
pub(crate) fn address(
    wanted: Option<&Pod>,
    pod: &PodId,
    containers: &BTreeMap<String, Observed>,
    reach: Reach,
    own: Option<IpAddr>,
) -> Result<Address, StreamError> {
    let sandbox = containers
        .values()
        .find(|observed| observed.role == Role::Sandbox && observed.is_running())
        .ok_or_else(|| StreamError::BadRequest(format!("pod \"{}\" is not running", pod.name)))?;
    let is_host =
        wanted.and_then(|pod| pod.spec.as_ref()).is_some_and(|spec| spec.host_network == Some(true));
    let host = match (is_host, reach) {
        (true, Reach::Inside) => Some("127.0.0.1".to_owned()),
        (true, Reach::Network) => own.map(|own| own.to_string()),
        (false, _) => sandbox.ips.first().cloned(),
    };
    let missing = || StreamError::BadRequest(format!("pod \"{}\" has no address yet", pod.name));
    let looks_inside = !is_host && reach == Reach::Inside;
    Ok(Address {
        host: host.ok_or_else(missing)?,
        sandbox: looks_inside.then(|| crate::shell::holder(&sandbox.id).to_owned()),
    })
}

/// The first of these addresses that this node has now: its Node's may be stale, and belong to another machine. A node without a
/// network reports only its loopback, whose servers must stay private.
pub(crate) fn own_address(known: &[String], bridge: Option<IpAddr>) -> Option<IpAddr> {
    let known = known.iter().filter_map(|address| address.parse::<IpAddr>().ok());
    known.chain(bridge).find(|address| !address.is_loopback() && UdpSocket::bind((*address, 0)).is_ok())
}

/// Converts an engine error for the API.
pub(crate) fn refusal(error: EngineError) -> StreamError {
    match error {
        EngineError::NotFound(why) => StreamError::NotFound(why),
        EngineError::Conflict(why) | EngineError::Refused(why) => StreamError::BadRequest(why),
        EngineError::Unreachable { .. } => StreamError::Unavailable(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::own_address;
    use std::net::IpAddr;

    #[test]
    fn loopback_is_no_address_of_the_network() {
        let known = ["127.0.0.1", "::1", "192.0.2.7"].map(String::from);
        assert_eq!(own_address(&known, None), None, "192.0.2.7 is another machine's");
        let any = IpAddr::from([0, 0, 0, 0]);
        assert_eq!(own_address(&known, Some(any)), Some(any), "the bridge is left");
    }
}
