//! Which running container a conversation means, and where a pod's ports are.

use super::engine::{EndOfInput, EngineError, RunState};
use super::identity::{Observed, PodId, Role};
use super::spec::find_container;
use gaggle_base::pods::{Reach, StreamError};
use k8s_openapi::api::core::v1::Pod;
use std::collections::BTreeMap;
use std::net::{IpAddr, UdpSocket};

/// A container on the engine that can be talked with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Running {
    pub id: String,
    /// Whether its own process has a terminal.
    pub tty: bool,
    /// What becomes of its own process' input when a client has no more.
    pub end: EndOfInput,
    /// Whether its own process was made to be talked with.
    pub listens: bool,
}

/// Finds the container, or says in Kubernetes' words why nobody can talk with it.
pub fn running(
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
            // One that only waits for its end is nobody's to talk with, and nothing says whether it has a terminal.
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

/// Where the pod's ports are reached from this desktop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub host: String,
    /// The container on whose loopback to look where nobody answers; `None` where who asks is not let in there, or it is the
    /// desktop's.
    pub sandbox: Option<String>,
}

/// Finds the pod's address, or says why it has none. `own`: an address of this desktop that is not its loopback.
pub fn address(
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

/// The first of these addresses that is this desktop's now: those of its Node may be of another network, and another machine's.
/// A desktop without a network has only its loopback to tell, on which servers listen that are nobody else's business.
pub fn own_address(known: &[String], bridge: Option<IpAddr>) -> Option<IpAddr> {
    let known = known.iter().filter_map(|address| address.parse::<IpAddr>().ok());
    known.chain(bridge).find(|address| !address.is_loopback() && UdpSocket::bind((*address, 0)).is_ok())
}

/// What the engine said, as the API passes it on.
pub fn refusal(error: EngineError) -> StreamError {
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
