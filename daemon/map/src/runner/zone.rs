//! Stores the rules of the user's time zone in the namespace.

use crate::cluster::{Api, reason};
use crate::manifest::zone;
use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::ConfigMap;

pub(super) async fn provide(api: Api<'_>) -> Result<()> {
    let Some(zone) = &api.spec.program.zone else { return Ok(()) };
    let store = async || {
        // A full quota would also refuse one that exists.
        if api.get::<ConfigMap>(&zone::name(zone)).await?.is_some() {
            return Ok(());
        }
        match api.create(&zone::config_map(zone)).await {
            exists if reason(&exists) == Some("AlreadyExists") => Ok(()),
            created => created.map(drop),
        }
    };
    api.ride_out(store).await.with_context(|| {
        format!("cannot give the tasks the time zone {}; to run them in UTC, pass --env TZ=UTC", zone.name)
    })
}
