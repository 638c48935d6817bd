//! `gaggle port-forward`: local ports that lead to a pod's.

use super::Place;
use super::discovery::Catalogue;
use super::logs::choose_pod;
use super::target::{NamespaceArgs, parse_single};
use super::workflow::{items, text};
use anyhow::{Context, Result, bail, ensure};
use futures::StreamExt;
use futures::stream::{self, FuturesUnordered};
use gaggle_client_base::connection::{Connection, JSON, explain};
use gaggle_client_base::failure::Usage;
use gaggle_client_base::follow::follow_one;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use serde_json::Value;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::ControlFlow;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

/// Forward local ports to a pod
///
/// For a Deployment, Job or Service, one of its pods is taken. It ends when that pod does.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES)]
pub struct PortForwardArgs {
    /// POD, or TYPE/NAME
    #[arg(value_name = "POD|TYPE/NAME")]
    what: String,
    /// REMOTE is a port's number or name. An empty LOCAL takes a free port
    #[arg(required = true, value_name = "[LOCAL:]REMOTE")]
    ports: Vec<String>,
    /// The addresses to listen on. Anyone who reaches them reaches the pod
    #[arg(long, value_name = "IP,...", default_value = "localhost", value_delimiter = ',')]
    address: Vec<String>,
    #[command(flatten)]
    namespace: NamespaceArgs,
}

const EXAMPLES: &str = "\
Examples:
  gaggle port-forward deploy/web 8080:80
  gaggle port-forward service/jupyter :http";

/// The protocol cannot close one direction. Once the client has stopped sending, the pod may be silent for this long.
const HALF_CLOSED: Duration = Duration::from_secs(10);

pub(crate) async fn run(place: &Place, args: PortForwardArgs) -> Result<()> {
    let connection = Connection::open(place).await?;
    let namespace = args.namespace.resolve(&connection)?;
    let pod = choose_pod(&connection, &namespace, &args.what).await?;
    let (name, phase) = (text(&pod["metadata"]["name"]), text(&pod["status"]["phase"]));
    ensure!(phase == "Running", "the pod {name} is {phase}, not Running; see `gaggle describe pod {name}`");
    let mut service = None;
    if args.what.contains('/') {
        let (resource, name) =
            parse_single(&Catalogue::read(&connection).await?, std::slice::from_ref(&args.what))?;
        if resource.kind == "Service" {
            service = Some(connection.get(&resource.object_path(Some(&namespace), &name), JSON).await?);
        }
    }
    let mut listeners = Vec::new();
    for given in &args.ports {
        let (local, remote) =
            resolve(given, &pod, service.as_ref()).map_err(|why| Usage(format!("{given}: {why}")))?;
        listeners.extend(listen(&args.address, local).await?.into_iter().map(|listener| (listener, remote)));
    }
    for (listener, remote) in &listeners {
        super::say(&format!("Forwarding from {} -> {remote}", listener.local_addr()?));
    }
    let api = Api::namespaced(connection.kube(), &namespace);
    let pods = format!("/api/v1/namespaces/{namespace}/pods");
    let ended = follow_one(&connection, &pods, name, |now| match now {
        Some(now)
            if now["metadata"]["uid"] == pod["metadata"]["uid"] && now["status"]["phase"] == "Running" =>
        {
            Ok(ControlFlow::Continue(()))
        }
        _ => bail!("the pod {name} has ended"),
    });
    tokio::select! {
        ended = ended => ended,
        failed = serve(&api, name, &listeners) => failed,
    }
}

/// The local port and the pod's. A Service's port stands for its target port.
fn resolve(given: &str, pod: &Value, service: Option<&Value>) -> Result<(u16, u16), String> {
    let (local, remote) =
        given.split_once(':').map_or((None, given), |(local, remote)| (Some(local), remote));
    let wanted = remote.parse::<u64>().map_or_else(|_| remote.into(), Value::from);
    let is_tcp = |port: &&Value| matches!(text(&port["protocol"]), "" | "TCP");
    let number = |port: &Value| {
        let declared =
            items(&pod["spec"]["containers"]).iter().flat_map(|container| items(&container["ports"]));
        let named = declared.filter(is_tcp).find(|declared| declared["name"] == *port);
        let number = named.map_or(port, |named| &named["containerPort"]).as_u64();
        let number = number.ok_or_else(|| format!("the pod has no TCP port named {port}"))?;
        u16::try_from(number).ok().filter(|number| *number > 0).ok_or("a port is from 1 to 65535".to_owned())
    };
    let (outer, inner) = match service {
        None => (&wanted, &wanted),
        Some(service) => {
            let mut ports = items(&service["spec"]["ports"]).iter().filter(is_tcp);
            let port = ports.find(|port| port["port"] == wanted || port["name"] == wanted);
            let port = port.ok_or_else(|| format!("the Service has no TCP port {remote}"))?;
            let target = port.get("targetPort").filter(|_| service["spec"]["clusterIP"] != "None");
            (&port["port"], target.unwrap_or(&port["port"]))
        }
    };
    let local = match local {
        None => number(outer)?,
        Some("") => 0,
        Some(local) => local.parse().map_err(|_| "the local port is not a number up to 65535")?,
    };
    Ok((local, number(inner)?))
}

async fn listen(addresses: &[String], mut port: u16) -> Result<Vec<TcpListener>> {
    let mut listeners = Vec::new();
    for address in addresses {
        let ip: IpAddr = match address.as_str() {
            "localhost" => Ipv4Addr::LOCALHOST.into(),
            _ => address
                .parse()
                .map_err(|_| Usage(format!("--address {address}: write an IP address or localhost")))?,
        };
        let listener = TcpListener::bind((ip, port)).await;
        let listener = listener.with_context(|| {
            format!("cannot listen on {ip} port {port}; choose another with LOCAL:REMOTE")
        })?;
        port = listener.local_addr()?.port();
        listeners.push(listener);
        if address == "localhost" {
            // The machine may have no IPv6.
            listeners.extend(TcpListener::bind((Ipv6Addr::LOCALHOST, port)).await.ok());
        }
    }
    Ok(listeners)
}

async fn serve(api: &Api<Pod>, pod: &str, listeners: &[(TcpListener, u16)]) -> Result<()> {
    let mut accepted = stream::select_all(listeners.iter().map(|(listener, remote)| {
        stream::poll_fn(move |cx| listener.poll_accept(cx).map(|client| Some((client, *remote))))
    }));
    let mut open = FuturesUnordered::new();
    loop {
        tokio::select! {
            Some((client, remote)) = accepted.next() => open.push(forward(api, pod, remote, client?.0)),
            Some(ended) = open.next() => ended.unwrap_or_else(|error| gaggle_client_base::failure::print(&error)),
        }
    }
}

async fn forward(api: &Api<Pod>, pod: &str, port: u16, mut client: TcpStream) -> Result<()> {
    client.set_nodelay(true)?;
    let mut forwarder = api.portforward(pod, &[port]).await.map_err(explain)?;
    let (stream, error) = forwarder.take_stream(port).zip(forwarder.take_error(port)).context("no stream")?;
    let ((mut from_pod, mut to_pod), (mut from_client, mut to_client)) =
        (tokio::io::split(stream), client.split());
    let half_closed = CancellationToken::new();
    let up = async {
        _ = tokio::io::copy(&mut from_client, &mut to_pod).await;
        half_closed.cancel();
        std::future::pending().await
    };
    let down = async {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let silence = async {
                half_closed.cancelled().await;
                tokio::time::sleep(HALF_CLOSED).await;
            };
            let length = tokio::select! {
                Ok(length) = from_pod.read(&mut buffer) => length,
                () = silence => 0,
            };
            if length == 0 || to_client.write_all(&buffer[..length]).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = up => {}
        () = down => {}
    }
    forwarder.abort();
    error.await.map_or(Ok(()), |why| bail!(why))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn ports_resolve_as_in_kubectl() {
        let pod = json!({"spec": {"containers": [{"ports": [{"name": "web", "containerPort": 8080}]}]}});
        let ports =
            json!([{"name": "http", "port": 80, "targetPort": "web"}, {"port": 53, "protocol": "UDP"}]);
        let service = json!({"spec": {"ports": ports}});
        let headless = json!({"spec": {"clusterIP": "None", "ports": ports}});
        for (given, service, wanted) in [
            ("81", None, Some((81, 81))),
            ("web", None, Some((8080, 8080))),
            (":81", None, Some((0, 81))),
            ("80", Some(&service), Some((80, 8080))),
            ("9:http", Some(&service), Some((9, 8080))),
            ("80", Some(&headless), Some((80, 80))),
            ("8080", Some(&service), None),
            ("53", Some(&service), None),
            ("http", None, None),
            ("70000", None, None),
            ("80:", None, None),
        ] {
            assert_eq!(resolve(given, &pod, service).ok(), wanted, "{given}");
        }
    }
}
