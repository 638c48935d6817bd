//! The private node's process: the daemon, with ports only on loopback, and no pod network.

use super::directory::Directory;
use crate::app::{self, Milestone};
use crate::cli::doctor;
use crate::node::options::{DEFAULT_DOCKER_HOST, DEFAULT_MAX_PODS, UpOptions, Voters};
use anyhow::{Context, Result, anyhow};
use gaggle_client_base::Place;
use gaggle_gossip::identity::Strength;
use gaggle_map::Runs;
use nix::sys::signal::{Signal, raise};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// It is the same on every machine, since a home directory may be shared.
const NAME: &str = "local";
const READY_WITHIN: Duration = Duration::from_secs(120);
/// Longer than a pod's grace period.
const TASKS_END_WITHIN: Duration = Duration::from_secs(45);

/// A line on standard output, for the command that starts the node.
#[derive(Serialize, Deserialize)]
pub(super) enum Message {
    Warning(String),
    Ready,
    Failed(String),
}

impl Message {
    fn send(&self) {
        // The command reads only until the node is ready.
        _ = serde_json::to_string(self).map(|line| writeln!(std::io::stdout(), "{line}"));
    }
}

/// Runs until no command holds the directory.
pub(crate) async fn run(path: &Path) -> Result<()> {
    serve(path).await.inspect_err(|error| Message::Failed(format!("{error:#}")).send())
}

async fn serve(path: &Path) -> Result<()> {
    let directory = Directory::create(path)?;
    // The locks last until the process ends, so that no command finds it gone before it is.
    std::mem::forget(directory.lock_node()?);
    let options = options(path)?;
    doctor::connect_to_engine(&options).await.map_err(|why| anyhow!(why))?;
    let ready = Arc::new(Notify::new());
    let announce = ready.clone();
    let report = move |milestone| match milestone {
        // No other node ever joins.
        Milestone::MadePassphrase { .. } | Milestone::Stopped => {}
        Milestone::Ready { .. } => announce.notify_one(),
        Milestone::Step(line) | Milestone::Leaving(line) => tracing::info!("{line}"),
        Milestone::Problem(line) => {
            tracing::warn!("{line}");
            Message::Warning(line).send();
        }
    };
    tokio::select! {
        ended = app::run(options, report) => ended,
        Err(error) = attend(directory, &ready) => Err(error),
    }
}

fn options(path: &Path) -> Result<UpOptions> {
    let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let docker = std::env::var("DOCKER_HOST").ok().filter(|host| !host.is_empty());
    Ok(UpOptions {
        passphrase: None,
        strength: Strength::Checked,
        name: NAME.parse()?,
        data_dir: path.into(),
        docker_host: docker.as_deref().unwrap_or(DEFAULT_DOCKER_HOST).parse().context("DOCKER_HOST")?,
        listen: loopback,
        api_listen: loopback,
        peers: Vec::new(),
        labels: BTreeMap::new(),
        cpu: None,
        memory: None,
        max_pods: DEFAULT_MAX_PODS,
        voters: Voters(1),
        autonomy: None,
        data_port: Some(0),
        share: Default::default(),
        sleep_after: None,
        kind: Default::default(),
        confinement: Default::default(),
        workflow_loopback: Default::default(),
        replaces_passphrase: false,
        has_invitation: false,
        caps_processes: true,
        is_private: true,
    })
}

/// Tells the command when the node is ready, and stops the daemon after the last one.
///
/// No run outlasts its command. One that a power cut has left would otherwise take the CPUs from the next.
async fn attend(directory: Directory, ready: &Notify) -> Result<Infallible> {
    let late =
        || format!("it is not ready after {} s; see {}", READY_WITHIN.as_secs(), directory.log().display());
    tokio::time::timeout(READY_WITHIN, ready.notified()).await.with_context(late)?;
    let runs = Runs::open(&Place { data_dir: Some(directory.path().into()), kubeconfig: None }).await?;
    runs.stop().await.context("cannot stop the tasks of an earlier command")?;
    Message::Ready.send();

    let (sender, last_command) = oneshot::channel();
    // The runtime would wait for a blocking task of its own, also when the daemon ends for another cause.
    std::thread::spawn(move || sender.send(directory.await_last_command()));
    std::mem::forget(last_command.await??);
    let stopped = async { runs.stop().await.and(runs.await_end().await) };
    match tokio::time::timeout(TASKS_END_WITHIN, stopped).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!("cannot stop the tasks, so their containers are removed: {error:#}"),
        Err(_) => tracing::warn!("some tasks have not ended, so their containers are removed"),
    }
    raise(Signal::SIGTERM)?;
    std::future::pending().await
}
