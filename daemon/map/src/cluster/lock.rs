//! A lock among the commands of a namespace, which is a Lease.

use super::api::{reason, unique_name};
use anyhow::{Context, Result};
use axum::http::Method;
use gaggle_client_base::connection::JSON;
use gaggle_client_base::workflow::Client;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{DeleteOptions, Preconditions};
use serde_json::json;
use std::time::{Duration, Instant};

const RETRY_AFTER: Duration = Duration::from_millis(100);
/// A holder keeps it for much less. Timed on the waiter's clock, since the clocks of two computers may differ.
pub(crate) const ABANDONED_AFTER: Duration = Duration::from_secs(30);

pub(crate) struct Lock<'a> {
    client: &'a Client,
    name: &'static str,
    holder: String,
}

/// The UID of the Lease that is waited for, and since when.
type Awaited = Option<(Option<String>, Instant)>;

impl<'a> Lock<'a> {
    pub(crate) fn new(client: &'a Client, name: &'static str) -> Self {
        Self { client, name, holder: unique_name("map") }
    }

    /// Calls `waiting` after each attempt that finds another holder.
    pub(crate) async fn acquire(&self, mut waiting: impl FnMut()) -> Result<()> {
        let mut lease = Lease::default();
        lease.metadata.name = Some(self.name.into());
        lease.spec.get_or_insert_default().holder_identity = Some(self.holder.clone());
        let mut awaited = None;
        loop {
            let created = self.client.connection.post(&self.collection(), &json!(lease)).await;
            let created = created.map(drop).context("cannot create a Lease");
            if reason(&created) != Some("AlreadyExists") {
                return created;
            }
            if let Some(found) = self.find().await? {
                waiting();
                self.wait_for(found, &mut awaited).await?;
            }
        }
    }

    /// Also after an [`Self::acquire`] that was interrupted.
    pub(crate) async fn release(&self) -> Result<()> {
        let is_own =
            |lease: &Lease| lease.spec.iter().any(|spec| spec.holder_identity.as_ref() == Some(&self.holder));
        let Some(lease) = self.find().await?.filter(is_own) else { return Ok(()) };
        self.delete(lease).await
    }

    /// Returns once whoever holds it now has released it.
    pub(crate) async fn await_release(&self) -> Result<()> {
        let mut awaited: Awaited = None;
        while let Some(found) = self.find().await?
            && awaited.as_ref().is_none_or(|(uid, _)| *uid == found.metadata.uid)
        {
            self.wait_for(found, &mut awaited).await?;
        }
        Ok(())
    }

    async fn wait_for(&self, found: Lease, awaited: &mut Awaited) -> Result<()> {
        awaited.take_if(|(uid, _)| *uid != found.metadata.uid);
        let (_, since) = awaited.get_or_insert_with(|| (found.metadata.uid.clone(), Instant::now()));
        if since.elapsed() > ABANDONED_AFTER {
            self.delete(found).await?;
        }
        tokio::time::sleep(RETRY_AFTER).await;
        Ok(())
    }

    fn collection(&self) -> String {
        format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases", self.client.namespace)
    }

    async fn find(&self) -> Result<Option<Lease>> {
        match self.client.connection.get(&format!("{}/{}", self.collection(), self.name), JSON).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => Ok(Some(serde_json::from_value(
                found.with_context(|| format!("cannot read the Lease {}", self.name))?,
            )?)),
        }
    }

    /// Leaves a later Lease of that name alone.
    async fn delete(&self, lease: Lease) -> Result<()> {
        let preconditions = Some(Preconditions { uid: lease.metadata.uid, resource_version: None });
        let options = json!(DeleteOptions { preconditions, ..Default::default() });
        let path = format!("{}/{}", self.collection(), self.name);
        match self.client.connection.write(Method::DELETE, &path, JSON, &options).await {
            Err(error) if error.is_not_found() || error.reason() == "Conflict" => Ok(()),
            deleted => deleted.map(drop).with_context(|| format!("cannot delete the Lease {}", self.name)),
        }
    }
}
