//! The Lease that lets one command of a namespace at a time check for related workflows and submit its own.

use super::workflow::unique_name;
use crate::connection::{JSON, RequestError};
use anyhow::{Context, Result};
use axum::http::Method;
use gaggle_client_base::workflow::Client;
use k8s_openapi::api::coordination::v1::Lease;
use serde_json::json;
use std::cell::Cell;
use std::time::{Duration, Instant};

const NAME: &str = "gaggle-map-submit";
const RETRY_AFTER: Duration = Duration::from_millis(100);
const EXPLAIN_AFTER: Duration = Duration::from_secs(2);
/// A holder makes only a few requests. Timed on the waiter's clock, since the clocks of two computers may differ.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);

pub struct Lock<'a> {
    client: &'a Client,
    holder: String,
    /// From just before the Lease is created until it is deleted.
    may_hold: Cell<bool>,
}

impl<'a> Lock<'a> {
    pub fn new(client: &'a Client) -> Self {
        Self { client, holder: unique_name("map"), may_hold: Cell::new(false) }
    }

    pub async fn acquire(&self) -> Result<()> {
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": NAME}, "spec": {"holderIdentity": self.holder},
        });
        let mut explain_at = Some(Instant::now() + EXPLAIN_AFTER);
        let mut other: Option<(Option<String>, Instant)> = None;
        self.may_hold.set(true);
        loop {
            match self.client.connection.write(Method::POST, &self.collection(), JSON, &lease).await {
                Ok(_) => return Ok(()),
                Err(error) if error.reason() == "AlreadyExists" => {}
                Err(error) if error.reason() == "Forbidden" => {
                    self.may_hold.set(false);
                    eprintln!(
                        "Warning: do not start this command twice at once, since it has no lock: {error}"
                    );
                    return Ok(());
                }
                Err(error) => return Err(error).with_context(|| format!("cannot create the Lease {NAME}")),
            }
            let Some(found) = self.get().await? else { continue };
            other.take_if(|(uid, _)| *uid != found.metadata.uid);
            let (_, since) = other.get_or_insert_with(|| (found.metadata.uid.clone(), Instant::now()));
            if since.elapsed() > ABANDONED_AFTER {
                self.delete(&found).await?;
            }
            if explain_at.take_if(|at| Instant::now() > *at).is_some() {
                eprintln!("waiting for another gaggle map, which is submitting its tasks");
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    /// Also after an [`acquire`](Self::acquire) that was interrupted.
    pub async fn release(&self) {
        if !self.may_hold.get() {
            return;
        }
        let is_own = |lease: &Lease| {
            lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_ref()) == Some(&self.holder)
        };
        let released = async {
            match self.get().await?.filter(is_own) {
                Some(lease) => self.delete(&lease).await,
                None => Ok(()),
            }
        };
        match released.await {
            Ok(()) => self.may_hold.set(false),
            Err(error) => {
                eprintln!("Warning: the next gaggle map waits {} s: {error:#}", ABANDONED_AFTER.as_secs())
            }
        }
    }

    fn collection(&self) -> String {
        format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases", self.client.namespace)
    }

    async fn get(&self) -> Result<Option<Lease>> {
        match self.client.connection.get(&format!("{}/{NAME}", self.collection()), JSON).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => {
                Ok(serde_json::from_value(found.with_context(|| format!("cannot read the Lease {NAME}"))?)?)
            }
        }
    }

    /// Leaves a later Lease of that name alone.
    async fn delete(&self, lease: &Lease) -> Result<()> {
        let path = format!("{}/{NAME}", self.collection());
        let options = json!({"preconditions": {"uid": lease.metadata.uid}});
        match self.client.connection.write(Method::DELETE, &path, JSON, &options).await {
            Err(RequestError::Refused(status)) if matches!(status.code, 404 | 409) => Ok(()),
            deleted => deleted.map(drop).with_context(|| format!("cannot delete the Lease {NAME}")),
        }
    }
}
