//! The claim of a served volume, and the connections over which its source answers.

use super::reading::{Files, Server};
use crate::connection::{Connection, JSON, RequestError, Socket};
use crate::volume::claims::collection;
use anyhow::{Context, Result, bail, ensure};
use axum::http::Uri;
use futures::{SinkExt, StreamExt};
use gaggle_base::served::{PROTOCOL, SOURCE, SourceStatus, decode, encode};
use gaggle_sched::claims::SERVED_DRIVER;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde_json::json;
use std::convert::Infallible;
use std::ffi::OsStr;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};
use tokio_tungstenite::tungstenite::Message;

/// Each answers one request at a time, so this also bounds the threads that a hung file server can hold.
const SOCKETS: usize = 8;
const FIRST_RETRY_AFTER: Duration = Duration::from_millis(50);
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// A shorter interruption is not reported, and a refusal that is over sooner is none.
const PATIENCE: Duration = Duration::from_secs(5);
/// The node pings an idle socket several times within this.
const SILENCE: Duration = Duration::from_secs(40);

/// A change in the connection to the node.
#[derive(Debug)]
pub enum Link {
    /// For the first time.
    Opened,
    /// For this reason. The source keeps trying.
    Lost(String),
    /// After it was lost.
    Restored,
}

/// A claim that is, or will be, served.
#[derive(Clone, Copy)]
pub struct ServedClaim<'a> {
    /// To a gaggle cluster.
    pub connection: &'a Connection,
    /// The claim's namespace.
    pub namespace: &'a str,
    /// The claim's name.
    pub name: &'a str,
}

impl ServedClaim<'_> {
    fn url(&self) -> String {
        format!("{}/{}", collection(self.namespace), self.name)
    }

    /// Whether a source is connected. Fails if the cluster, or this user, cannot serve files.
    pub async fn has_source(&self) -> Result<bool> {
        match self.connection.get(&format!("{}/source", self.url()), JSON).await {
            Err(RequestError::Refused(status)) if matches!(status.code, 403 | 404) => {
                bail!("serving files needs the role edit ({})", status.message)
            }
            answer => Ok(serde_json::from_value::<SourceStatus>(answer?)?.connected),
        }
    }

    /// Whether the claim exists, and is of the served class.
    pub async fn is_served(&self) -> bool {
        let claim = self.connection.get(&self.url(), JSON).await;
        claim.is_ok_and(|claim| claim["spec"]["storageClassName"] == SERVED_DRIVER)
    }

    /// Creates the claim, unless it exists for the same `source` or `owner`. It is deleted with its owner.
    pub async fn create(&self, source: &str, owner: Option<&OwnerReference>) -> Result<()> {
        let name = self.name;
        let claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"name": name, "annotations": {SOURCE: source}, "ownerReferences": owner.map(|owner| [owner])},
            "spec": {
                "accessModes": ["ReadOnlyMany"],
                "storageClassName": SERVED_DRIVER,
                // It takes no space, but a claim must ask for some.
                "resources": {"requests": {"storage": "1"}},
            },
        });
        let claim = match self.connection.post(&collection(self.namespace), &claim).await {
            Err(error) if error.reason() == "AlreadyExists" => self.connection.get(&self.url(), JSON).await?,
            created => created.with_context(|| format!("cannot create the claim {name}"))?,
        };
        let is_served = claim["spec"]["storageClassName"] == SERVED_DRIVER;
        ensure!(is_served, "the volume {name} exists, and is not a served one; choose another name");
        let other = claim["metadata"]["annotations"][SOURCE].as_str().unwrap_or(source);
        ensure!(
            other == source || owner.is_some(),
            "the volume {name} is served from {}; choose another name, or remove it with `gaggle volume rm {name}`",
            crate::text::printable(other)
        );
        Ok(())
    }

    /// Answers the cluster's requests. Ends only if the node keeps refusing, as after the claim was deleted.
    pub async fn serve(&self, host: &OsStr, files: impl Files, report: impl Fn(Link)) -> Result<Infallible> {
        let server = Arc::new(Server::new(files, host));
        let report = &report;
        let sockets = (0..SOCKETS).map(|index| {
            Box::pin(self.keep_socket(&server, move |link| {
                if index == 0 {
                    report(link);
                }
            }))
        });
        futures::future::select_all(sockets).await.0
    }

    async fn keep_socket(
        &self,
        server: &Arc<Server<impl Files>>,
        report: impl Fn(Link),
    ) -> Result<Infallible> {
        let url = format!("{}/source?local={}", self.url(), is_loopback(self.connection.address()));
        let mut news = Some(Link::Opened);
        let mut since = Instant::now();
        let mut is_lost = false;
        let mut pause = FIRST_RETRY_AFTER;
        loop {
            match self.connection.socket(&url, PROTOCOL).await {
                Ok(socket) => {
                    news.take().or(is_lost.then_some(Link::Restored)).map(&report);
                    // What matters is whether the next attempt to connect fails.
                    _ = answer_requests(socket, server).await;
                    since = Instant::now();
                    is_lost = false;
                    pause = FIRST_RETRY_AFTER;
                }
                Err(_) if since.elapsed() < PATIENCE => {}
                Err(error) if error.is_not_found() => bail!("the volume {} was deleted", self.name),
                Err(RequestError::Refused(status)) if status.code < 500 && status.code != 429 => {
                    return Err(RequestError::Refused(status)).context("cannot serve the files any longer");
                }
                Err(error) if !std::mem::replace(&mut is_lost, true) => report(Link::Lost(error.to_string())),
                Err(_) => {}
            }
            sleep(pause).await;
            pause = RETRY_AFTER.min(2 * pause);
        }
    }
}

fn is_loopback(address: &str) -> bool {
    let is_own = |host: &str| {
        host == "localhost"
            || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    };
    address.parse::<Uri>().is_ok_and(|uri| uri.host().is_some_and(is_own))
}

async fn answer_requests(mut socket: Socket, server: &Arc<Server<impl Files>>) -> Result<()> {
    while let Some(message) = timeout(SILENCE, socket.next()).await? {
        let Message::Binary(bytes) = message? else { continue };
        let request = decode(&bytes)?;
        let server = server.clone();
        let (sender, answer) = tokio::sync::oneshot::channel();
        // Not in the runtime's pool, whose threads the process would wait for after Ctrl-C.
        std::thread::Builder::new().spawn(move || drop(sender.send(encode(&server.answer(request)))))?;
        timeout(SILENCE, socket.send(Message::Binary(answer.await??.into()))).await??;
    }
    Ok(())
}
