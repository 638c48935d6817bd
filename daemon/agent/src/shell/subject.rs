//! The target of probes and hooks: a container's commands and ports.

use crate::engine::Engine;
use crate::identity::PodId;
use k8s_openapi::api::core::v1::{Container, ExecAction};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;

/// The Kubernetes version in the User-Agent of probes and hooks.
pub(crate) const KUBERNETES: &str = "1.32";

#[derive(Clone)]
pub(crate) struct Subject {
    pub engine: Arc<dyn Engine>,
    pub id: String,
    pub pod: PodId,
    pub container: Container,
    /// The pod's.
    pub address: String,
}

/// A command's failure.
pub(crate) struct Failed {
    pub why: String,
    pub output: String,
}

impl Subject {
    /// Runs a command in the container until it has ended.
    pub(crate) async fn exec(&self, action: &ExecAction, within: Duration) -> Result<(), Failed> {
        let command = action.command.clone().unwrap_or_default();
        match self.engine.exec(&self.id, &command, within).await {
            Ok(result) if result.code == 0 => Ok(()),
            Ok(result) => {
                let why = format!("command '{}' exited with {}", command.join(" "), result.code);
                Err(Failed { why, output: result.output })
            }
            Err(error) => Err(Failed { why: error.to_string(), output: String::new() }),
        }
    }

    /// An action's host, by default the pod's address.
    pub(crate) fn host<'s>(&'s self, named: Option<&'s str>) -> &'s str {
        named.filter(|host| !host.is_empty()).unwrap_or(&self.address)
    }

    /// Resolves an action's port, given by number or by a container port's name.
    pub(crate) fn port(&self, port: &IntOrString) -> Result<u16, String> {
        let number = match port {
            IntOrString::Int(number) => Some(*number),
            IntOrString::String(name) => {
                let mut ports = self.container.ports.iter().flatten();
                let named = ports.find(|port| port.name.as_ref() == Some(name));
                named.map(|port| port.container_port).or_else(|| name.parse().ok())
            }
        };
        let number = number.and_then(|number| u16::try_from(number).ok()).filter(|number| *number > 0);
        number.ok_or_else(|| match port {
            IntOrString::Int(number) => format!("invalid port number: {number}"),
            IntOrString::String(name) => format!("couldn't find port: {name}"),
        })
    }
}

/// Opens a connection. Errors use Kubernetes' wording.
pub(super) async fn connect(host: &str, port: u16) -> Result<TcpStream, String> {
    let said = |error: io::Error| match error.kind() {
        ErrorKind::ConnectionRefused => "connect: connection refused".to_owned(),
        ErrorKind::HostUnreachable => "connect: no route to host".to_owned(),
        ErrorKind::TimedOut => "i/o timeout".to_owned(),
        _ => error.to_string(),
    };
    let place = authority(host, port);
    TcpStream::connect((host, port)).await.map_err(|error| format!("dial tcp {place}: {}", said(error)))
}

/// `host:port`, also of IPv6.
pub(super) fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
