//! The volumes that hold inputs of the form `VOLUME:PATH`: shared volumes on gaggle, and claims on Kubernetes.

use super::kubernetes::{ClaimPath, Helper};
use super::location::Location;
use crate::volume::Remote;
use anyhow::{Result, bail};
use gaggle_client_base::workflow::Client;
use std::collections::BTreeSet;

pub enum Volumes<'a> {
    Shared(&'a Client),
    Claims(&'a Helper<'a>),
    /// With the reason.
    Unavailable(String),
}

impl<'a> Volumes<'a> {
    /// Must come once, before [`Self::root`].
    pub async fn open(&self, names: BTreeSet<&str>) -> Result<()> {
        match self {
            Self::Claims(helper) if !names.is_empty() => helper.start(names).await.map(drop),
            _ => Ok(()),
        }
    }

    pub fn root(&self, name: &str) -> Result<Location<'a>> {
        Ok(match self {
            Self::Shared(client) => {
                Location::Shared(Remote::parse(&client.connection, &client.namespace, name.as_ref())?)
            }
            Self::Claims(helper) => Location::Claim(ClaimPath::root(helper, name)),
            Self::Unavailable(why) => bail!("{why}"),
        })
    }
}
