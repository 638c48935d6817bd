//! Following one Workflow or Job until it ends.

use super::tracker::Followed;
use super::waiting::Waiting;
use crate::cluster::{Api, is_transient, status};
use crate::plan::Pods;
use anyhow::{Context, Result};
use gaggle_client_base::connection::JSON;
use gaggle_client_base::follow;
use gaggle_client_base::outage::PATIENCE;
use gaggle_client_base::query::Query;
use gaggle_client_base::workflow::POLL;
use k8s_openapi::api::core::v1::Pod;
use serde::Deserialize;
use std::collections::HashSet;
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

const EXPLAIN_EVERY: Duration = Duration::from_secs(1);
const SHORTEST_PAUSE: Duration = Duration::from_millis(40);

pub(crate) struct Follower<'a> {
    pub api: Api<'a>,
    pub followed: Followed<'a>,
    /// The label that has the submission's name on each of its pods.
    pub label: &'static str,
}

impl Follower<'_> {
    /// Returns the object, which `ended` gives once it has finished. `why_no_pod` names a reason such as a full quota.
    pub(crate) async fn run<T>(
        &self,
        ended: impl AsyncFn() -> Result<Option<T>>,
        why_no_pod: impl AsyncFn() -> Result<Option<String>>,
    ) -> Result<T> {
        let pod_ended = &Notify::new();
        let polling = async {
            let mut waiting = Waiting::new(self.api, self.followed);
            let mut answered = Instant::now();
            let mut explained = Instant::now();
            let mut pause = POLL;
            loop {
                if self.followed.submission.pods == Pods::Queue {
                    // It most likely ends just after a worker has.
                    sleep(SHORTEST_PAUSE).await;
                    let longer = EXPLAIN_EVERY.min(2 * pause + SHORTEST_PAUSE);
                    pause = timeout(pause, pod_ended.notified()).await.map_or(longer, |()| Duration::ZERO);
                } else {
                    sleep(POLL).await;
                }
                match ended().await {
                    Ok(Some(object)) => return Ok(object),
                    Ok(None) => answered = Instant::now(),
                    Err(error) if is_transient(&error) && answered.elapsed() < PATIENCE => continue,
                    // A workflow that was submitted just as quorum was lost appears when that returns.
                    Err(_) if !self.api.has_quorum().await? => {}
                    Err(error) => return Err(error),
                }
                if explained.elapsed() >= EXPLAIN_EVERY {
                    explained = Instant::now();
                    // The next look reports a daemon that is gone.
                    _ = waiting.explain(&why_no_pod).await;
                }
            }
        };
        let ended = tokio::select! {
            biased;
            never = self.watch_pods(pod_ended) => match never {},
            ended = polling => ended,
        };
        let name = self.followed.submission.name();
        ended.with_context(|| format!("lost track of {name}; repeat the command to continue"))
    }

    async fn watch_pods(&self, pod_ended: &Notify) -> Infallible {
        loop {
            _ = self.list_and_watch(pod_ended).await;
            sleep(EXPLAIN_EVERY).await;
        }
    }

    async fn list_and_watch(&self, pod_ended: &Notify) -> Result<Infallible> {
        let connection = &self.api.client.connection;
        let tracker = self.followed.tracker;
        let path = self.api.collection::<Pod>();
        let query = Query::default()
            .with("labelSelector", format!("{}={}", self.label, self.followed.submission.name()));
        let mut listed = HashSet::new();
        let version = follow::scan(connection, &path, &query, JSON, |pod| {
            let pod = Pod::deserialize(pod)?;
            tracker.borrow_mut().observe(&pod, Instant::now());
            listed.extend(pod.metadata.uid);
            Ok(())
        })
        .await?;
        tracker.borrow_mut().forget_missing(&listed);
        follow::watch(connection, &path, &query, JSON, version, |seen| {
            let pod = Pod::deserialize(seen.value())?;
            tracker.borrow_mut().observe(&pod, Instant::now());
            if status::has_ended(&pod) {
                pod_ended.notify_one();
            }
            Ok(ControlFlow::Continue(()))
        })
        .await
    }
}
