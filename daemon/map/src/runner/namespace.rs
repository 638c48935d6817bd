//! The lock, which is a Lease, and the Secrets, served claims and logs of submissions.

use super::interface::Namespace;
use crate::cluster::{ABANDONED_AFTER, Api, Lock, reason};
use crate::manifest::job::CONTAINER;
use crate::plan::Submission;
use anyhow::{Context, Result};
use async_trait::async_trait;
use axum::http::Method;
use futures::TryStreamExt;
use gaggle_client_base::query::Query;
use gaggle_client_base::volume::serve::{Link, NamedFile, NamedFiles};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{DeleteOptions, OwnerReference};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::{Duration, Instant};

const NAME: &str = "gaggle-map-submit";
const EXPLAIN_AFTER: Duration = Duration::from_secs(2);
const MAX_BYTES_PER_LINE: usize = 100 << 10;
/// The node that has a log may be off.
const LOG_WITHIN: Duration = Duration::from_secs(20);

pub(crate) struct ApiNamespace<'a> {
    api: Api<'a>,
    lock: Lock<'a>,
    /// From just before the Lease is created until it is deleted.
    may_hold: Cell<bool>,
}

impl<'a> ApiNamespace<'a> {
    pub(crate) fn new(api: Api<'a>) -> Self {
        Self { api, lock: Lock::new(api.client, NAME), may_hold: Cell::new(false) }
    }
}

#[async_trait(?Send)]
impl Namespace for ApiNamespace<'_> {
    async fn lock(&self) -> Result<()> {
        let mut explain_at = Some(Instant::now() + EXPLAIN_AFTER);
        let waiting = || {
            if explain_at.take_if(|at| Instant::now() > *at).is_some() {
                self.api.events.note("waiting for another gaggle map, which is submitting its tasks");
            }
        };
        self.may_hold.set(true);
        let acquired = self.lock.acquire(waiting).await;
        if let (Some("Forbidden"), Err(error)) = (reason(&acquired), &acquired) {
            self.may_hold.set(false);
            anyhow::bail!(
                "without its lock, two commands could write the same results: {}. Ask an administrator for the role `edit`, \
                 or for the right to get, create and delete Leases",
                error.root_cause()
            );
        }
        // The waves of a head start share this lock, and another may have released it meanwhile.
        self.may_hold.set(true);
        acquired
    }

    async fn unlock(&self) {
        if !self.may_hold.get() {
            return;
        }
        let seconds = ABANDONED_AFTER.as_secs();
        match self.lock.release().await {
            Ok(()) => self.may_hold.set(false),
            Err(error) => self.api.events.warn(format!("the next gaggle map waits {seconds} s: {error:#}")),
        }
    }

    async fn log(&self, pod: &str, lines: usize) -> Result<Vec<u8>> {
        let query = Query::default().with("container", CONTAINER).with("tailLines", lines.to_string());
        let query = query.with("limitBytes", (lines * MAX_BYTES_PER_LINE).to_string());
        let path = query.on(&format!("{}/{pod}/log", self.api.collection::<Pod>()));
        let read = async {
            let log = self.api.client.connection.stream(Method::GET, &path, "*/*").await?;
            Ok(log.map_ok(Vec::from).try_concat().await?)
        };
        tokio::time::timeout(LOG_WITHIN, read).await.context("its node does not answer")?
    }

    async fn create_secret(&self, owner: &Submission, files: &BTreeMap<String, ByteString>) -> Result<()> {
        create_secret(self.api, &owner.object, files.clone()).await
    }

    async fn delete_secret(&self, name: &str) -> Result<()> {
        self.api.delete::<Secret>(name, DeleteOptions::default()).await
    }

    async fn serve(&self, owner: &Submission, files: Vec<NamedFile>) -> Result<Infallible> {
        let Api { spec, events, .. } = self.api;
        let claim = self.api.served(owner.name());
        claim.create(&format!("gaggle map on {}", spec.host.name.display()), Some(&owner.object)).await?;
        let report = |link| match link {
            Link::Opened => {}
            Link::Lost(why) => events.note(format!("waiting: the inputs cannot be served: {why}")),
            Link::Restored => events.note("serving the inputs again"),
        };
        claim.serve(&spec.host.name, NamedFiles::new(files), report).await
    }

    /// On a thread of its own, so that a file server that hangs holds up neither serving nor Ctrl-C.
    async fn have_changed(&self, sets: Vec<Vec<NamedFile>>) -> Result<Vec<bool>> {
        let host = self.api.spec.host.name.clone();
        let has_changed = move |files: &Vec<NamedFile>| files.iter().any(|file| file.has_changed(&host));
        let (sender, answer) = tokio::sync::oneshot::channel();
        std::thread::Builder::new()
            .spawn(move || drop(sender.send(sets.iter().map(has_changed).collect())))?;
        Ok(answer.await?)
    }

    async fn has_source(&self, name: &str) -> Result<bool> {
        self.api.served(name).has_source().await
    }

    async fn delete_served(&self, name: &str) -> Result<()> {
        self.api.delete::<PersistentVolumeClaim>(name, DeleteOptions::default()).await
    }
}

/// The Secret has its owner's name, and is deleted with it.
pub(super) async fn create_secret(
    api: Api<'_>,
    owner: &OwnerReference,
    files: BTreeMap<String, ByteString>,
) -> Result<()> {
    let mut secret = Secret { data: Some(files), ..Secret::default() };
    secret.metadata.name = Some(owner.name.clone());
    secret.metadata.owner_references = Some(vec![owner.clone()]);
    api.create_within_quota(&secret).await.map(drop).context("cannot store the Secret for --env and --secret")
}
