//! Changing the cluster key of running nodes.
//!
//! 1. `gaggle rekey` leaves a [`Plan`] in its node's data directory.
//! 2. That node has each listed node store the key. Noise authenticates them by their own keys, which no former member has.
//! 3. It commits the key itself, tells the others to, and all restart with their pods running.
//! 4. A node that missed step 3 [follows](follow) the first node that it finds with the key.
//! 5. Each keeps a [notice](notices) for the nodes that were not listed. Those [stop](missed) when they get it, and
//!    [set aside](set_aside) what they accepted meanwhile.

mod follow;
pub(crate) mod missed;
pub(crate) mod notices;
mod plan;
pub(crate) mod set_aside;

pub(crate) use follow::watch_other_keys;
pub(crate) use plan::{Plan, Recipient};

use crate::node::datadir::peek_key;
use crate::node::keys;
use crate::remote;
use anyhow::{Context, anyhow, bail, ensure};
use axum::Router;
use axum::http::StatusCode;
use axum::routing::post;
use futures::future::join_all;
use gaggle_base::wire::{read_frame, write_frame};
use gaggle_common::tasks;
use gaggle_gossip::identity::ClusterKey;
use gaggle_gossip::transport::{OpenError, Transport};
use notices::Notices;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::{Mutex, Notify};
use tokio::time::timeout;

pub(crate) const PREPARE_PATH: &str = "/gaggle/v1/rekey/prepare";
pub(crate) const COMMIT_PATH: &str = "/gaggle/v1/rekey/commit";
const PROTOCOL: &str = "/gaggle/rekey/1";
const MAX_FRAME_BYTES: usize = 4096;
const PREPARE_WITHIN: Duration = Duration::from_secs(20);
/// Short, since the others are restarting meanwhile, and a node that misses it follows by itself.
const COMMIT_WITHIN: Duration = Duration::from_secs(1);
const SERVED_AT_ONCE: usize = 4;

/// The daemon has stopped in order to start again with the new key.
#[derive(Debug, thiserror::Error)]
#[error("the cluster's passphrase was changed; restarting with the new key")]
pub(crate) struct Rekeyed;

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Request {
    Prepare([u8; 32]),
    Commit([u8; 32]),
}

/// The notice comes second, since a node does not start with a key that it has a notice about.
fn commit_with_notice(dir: &Path, key: &ClusterKey) -> anyhow::Result<()> {
    // A node that missed the commit may get here days later.
    let at = keys::prepared_at(dir, key).unwrap_or_else(SystemTime::now);
    keys::commit(dir, key)?;
    if let Some(old) = peek_key(dir).filter(|old| old != key)
        && let Err(error) = Notices::update(dir, |notices| notices.add(&old, at))
    {
        tracing::warn!("cannot store the notice of the rekey: {error:#}");
    }
    Ok(())
}

/// One node's part in a rekey.
#[derive(Clone)]
pub(crate) struct Rekey {
    dir: PathBuf,
    transport: Transport,
    /// Held while a key is written.
    has_committed: Arc<Mutex<bool>>,
    restart: Arc<Notify>,
}

impl Rekey {
    /// Also answers other nodes, until the transport ends.
    pub(crate) fn start(dir: PathBuf, transport: Transport) -> Self {
        let rekey = Self { dir, transport, has_committed: Arc::default(), restart: Arc::default() };
        let server = rekey.clone();
        let serve = remote::serve(rekey.transport.clone(), PROTOCOL, SERVED_AT_ONCE, move |mut stream| {
            let server = server.clone();
            async move {
                let request = remote::request(&mut stream).await?;
                let stored = server.store(request).await.map_err(|error| format!("{error:#}"));
                let answered = write_frame(&mut stream, &stored).await;
                if let (Request::Commit(_), Ok(())) = (request, stored) {
                    server.restart.notify_one();
                }
                answered
            }
        });
        tasks::spawn("rekey server", serve);
        rekey
    }

    /// Returns once the node has committed a key, and must restart.
    pub(crate) async fn committed(&self) {
        self.restart.notified().await;
    }

    /// They take no arguments, so a token alone cannot choose a key or its recipients.
    pub(crate) fn routes(&self) -> Router {
        let answer = |done: anyhow::Result<()>| match done {
            Ok(()) => (StatusCode::OK, "{}".to_owned()),
            Err(error) => (StatusCode::CONFLICT, format!("{error:#}\n")),
        };
        let [preparing, committing] = [self.clone(), self.clone()];
        // In a task of its own, so that a client that hangs up does not stop it halfway.
        let commit = async move || {
            let committed = tokio::spawn(async move { committing.commit_all().await }).await;
            answer(committed.unwrap_or_else(|error| Err(error.into())))
        };
        Router::new()
            .route(PREPARE_PATH, post(async move || answer(preparing.prepare_all().await)))
            .route(COMMIT_PATH, post(commit))
    }

    async fn store(&self, request: Request) -> anyhow::Result<()> {
        let mut has_committed = self.has_committed.lock().await;
        ensure!(!*has_committed, "it is restarting with another new key");
        let dir = self.dir.clone();
        let (Request::Prepare(key) | Request::Commit(key)) = request;
        let key = ClusterKey::from_bytes(key);
        let write = move || {
            ensure!(!keys::is_former(&dir, &key)?, "it has had this key before");
            match request {
                Request::Prepare(_) => keys::prepare(&dir, &key),
                Request::Commit(_) => commit_with_notice(&dir, &key),
            }
        };
        tokio::task::spawn_blocking(write).await??;
        *has_committed = matches!(request, Request::Commit(_));
        Ok(())
    }

    fn plan(&self) -> anyhow::Result<Plan> {
        Plan::read(&self.dir)?.context("no rekey was begun on this node: run `sudo gaggle rekey` there")
    }

    async fn prepare_all(&self) -> anyhow::Result<()> {
        let plan = self.plan()?;
        let failures = self.ask_all(&plan, Request::Prepare(plan.key), PREPARE_WITHIN).await;
        ensure!(
            failures.is_empty(),
            "nothing was changed, since {}. See `gaggle status`, and try again",
            failures.join("; ")
        );
        Ok(())
    }

    /// This node commits first, so that it knows after a crash whether any node has.
    async fn commit_all(&self) -> anyhow::Result<()> {
        let plan = self.plan()?;
        self.store(Request::Commit(plan.key)).await?;
        for failure in self.ask_all(&plan, Request::Commit(plan.key), COMMIT_WITHIN).await {
            tracing::info!("{failure}; it takes the new key when it finds a node that has");
        }
        self.restart.notify_one();
        Ok(())
    }

    /// Returns the failures.
    async fn ask_all(&self, plan: &Plan, request: Request, within: Duration) -> Vec<String> {
        let me = self.transport.local().to_string();
        let asked = plan.recipients.iter().filter(|node| node.id != me).map(async |node| {
            let answer = timeout(within, self.ask(node, request)).await;
            let error = answer.unwrap_or_else(|_| Err(anyhow!("it does not answer"))).err()?;
            Some(format!("{} did not take the key ({error:#})", node.name))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    async fn ask(&self, node: &Recipient, request: Request) -> anyhow::Result<()> {
        let mut stream = match self.transport.open(node.id.parse()?, PROTOCOL).await {
            Err(OpenError::Unsupported { .. }) => bail!("it is still starting, or needs release 0.4"),
            opened => opened?,
        };
        write_frame(&mut stream, &request).await?;
        read_frame::<Result<(), String>>(&mut stream, MAX_FRAME_BYTES).await?.map_err(anyhow::Error::msg)
    }
}
