//! Connection to the engine and its initial listing, retried until it responds.

use super::reports::{Listing, Report};
use super::work::Executor;
use crate::engine::{Engine, EngineError, PAUSE_IMAGE, RunState};
use crate::planner::ImageIndex;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Makes a connection to the engine.
pub(crate) type Connector =
    Arc<dyn Fn() -> BoxFuture<'static, Result<Arc<dyn Engine>, EngineError>> + Send + Sync>;

/// An engine restarts in about a second. The upper bound limits polling of one that is not installed.
const FIRST_WAIT: Duration = Duration::from_millis(200);
const LONGEST_WAIT: Duration = Duration::from_secs(5);

pub(super) async fn link(
    connect: Connector,
    executor_for: impl Fn(Arc<dyn Engine>) -> Executor,
    reports: mpsc::Sender<Report>,
) {
    let mut wait = FIRST_WAIT;
    loop {
        match list(&connect, &executor_for).await {
            Ok(listing) => {
                let _ = reports.send(Report::Linked(Box::new(listing))).await;
                return;
            }
            Err(error) => {
                if reports.send(Report::Unreachable(error)).await.is_err() {
                    return;
                }
            }
        }
        tokio::time::sleep(wait).await;
        wait = (wait * 2).min(LONGEST_WAIT);
    }
}

async fn list(
    connect: &Connector,
    executor_for: &impl Fn(Arc<dyn Engine>) -> Executor,
) -> Result<Listing, EngineError> {
    let engine = connect().await?;
    let facts = engine.facts().await?;
    let mut images = engine.images().await?;
    if ImageIndex::new(&images).find(PAUSE_IMAGE).is_none() {
        engine.import_pause_image(&facts.arch).await?;
        images = engine.images().await?;
    }
    let executor = executor_for(engine.clone());
    executor.reset_placeholders().await?;
    let owner = &executor.owner;
    let mut containers = Vec::new();
    for mut found in engine.list(&owner.labels()).await? {
        executor.reattach(&mut found).await?;
        containers.extend(executor.restore_placeholder(&found));
        let Some(mut observed) = owner.recognise(found) else { continue };
        if let RunState::Exited(exit) = observed.state.clone() {
            observed.message = executor.last_words(&observed, &exit, executor.pod_dir(&observed.pod)).await;
        }
        containers.push(observed);
    }
    let frozen = engine.frozen(&owner.labels()).await?;
    Ok(Listing { engine, facts, containers, images, frozen })
}
