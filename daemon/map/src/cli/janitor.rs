//! What the leader does for all volumes of `gaggle map`: it applies their rules, and shrinks their caches when room is short.

use crate::plan::retention::{Amount, Selection};
use crate::store::MapVolume;
use anyhow::{Context, Result};
use gaggle_base::health::{Gauge, Health};
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_client_base::duration;
use gaggle_client_base::json::{items, text};
use gaggle_client_base::workflow::Client;
use gaggle_sched::scheduler::quantity;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde::Deserialize;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// The annotation of a claim with the age, such as `90d`, at which its results are pruned.
pub const KEEP_RESULTS: &str = "gaggle.dev/keep-results";
/// Applying a rule lists all results. It is done ten times in the time that they are kept, but at least this often.
const MAX_RULE_INTERVAL: Duration = Duration::from_secs(3600);

/// What was done to a volume.
pub struct Tended {
    /// `NAMESPACE/NAME`.
    pub claim: String,
    /// The results that were pruned, and the cached files that were evicted.
    pub outcome: Result<(Amount, Amount)>,
}

/// Remembers when each rule was last applied.
#[derive(Default)]
pub struct Janitor {
    applied: HashMap<String, Instant>,
}

impl Janitor {
    /// One round over all namespaces, which needs the administrator's access. Returns the volumes that changed or failed.
    pub async fn tend(&mut self, connection: &Connection) -> Result<Vec<Tended>> {
        let Health { mut volumes, mut fullness, .. } =
            serde_json::from_value(connection.get("/gaggle/v1/storage", JSON).await?)?;
        let list = connection.get("/api/v1/persistentvolumeclaims", JSON).await?;
        let mut claims = HashMap::new();
        for claim in items(&list["items"]) {
            let metadata = &claim["metadata"];
            claims.insert(format!("{}/{}", text(&metadata["namespace"]), text(&metadata["name"])), claim);
        }
        self.applied.retain(|claim, _| claims.contains_key(claim));
        volumes.sort_by_key(|volume| Reverse(volume.bytes));
        let mut tended = Vec::new();
        for volume in volumes {
            let Some(claim) = claims.get(&volume.claim) else { continue };
            let PersistentVolumeClaim { metadata, status, .. } = PersistentVolumeClaim::deserialize(*claim)?;
            let size = status.and_then(|status| quantity::units(&status.capacity?.get("storage")?.0).ok());
            fullness.volume =
                size.and_then(|size| Some(Gauge { used: volume.bytes, limit: size.try_into().ok()? }));
            let is_short = Amount::excess(&fullness, 0) != Amount::default();
            let rule = metadata.annotations.and_then(|mut annotations| annotations.remove(KEEP_RESULTS));
            let client = Client::on(connection.clone(), metadata.namespace)?;
            let name = metadata.name.unwrap_or_default();
            let files = MapVolume::new(&client, &name);
            let outcome = async {
                let evicted = if is_short { evict(files).await? } else { Amount::default() };
                let Some(rule) = rule else { return Ok((Amount::default(), evicted)) };
                Ok((self.apply(&rule, files, &volume.claim).await?, evicted))
            };
            let outcome = outcome.await;
            if !outcome.as_ref().is_ok_and(|amounts| *amounts == Default::default()) {
                tended.push(Tended { claim: volume.claim, outcome });
            }
        }
        Ok(tended)
    }

    async fn apply(&mut self, rule: &str, volume: MapVolume<'_>, claim: &str) -> Result<Amount> {
        let age = duration::parse_with_unit(rule)
            .with_context(|| format!("cannot use its annotation {KEEP_RESULTS}"))?;
        if self.applied.get(claim).is_some_and(|at| at.elapsed() < MAX_RULE_INTERVAL.min(age / 10)) {
            return Ok(Amount::default());
        }
        let runs = volume.runs(&Selection { older_than: Some(age), ..Selection::default() }).await?;
        let pruned = volume.prune(&runs, &|_| ()).await?;
        self.applied.insert(claim.to_owned(), Instant::now());
        Ok(pruned.removed)
    }
}

/// It asks again how much, since the volumes before this one may have made room.
async fn evict(volume: MapVolume<'_>) -> Result<Amount> {
    let fullness = if volume.is_used_by_map().await? { Some(volume.fullness().await?) } else { None };
    volume.evict(fullness.map(|fullness| Amount::excess(&fullness, 0)).unwrap_or_default()).await
}
