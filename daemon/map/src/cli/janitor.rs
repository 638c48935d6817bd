//! What the leader does for all volumes of `gaggle map`: it applies their rules, and shrinks their caches when room is short.

use crate::plan::retention::{Amount, Selection};
use crate::store::MapVolume;
use anyhow::{Context, Result};
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_client_base::duration;
use gaggle_client_base::json::items;
use gaggle_client_base::volume::claims;
use gaggle_client_base::workflow::Client;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde::Deserialize;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// The annotation of a claim with the age, such as `90d`, at which its results are pruned.
pub const KEEP_RESULTS: &str = "gaggle.dev/keep-results";
/// Applying a rule lists all results. It is done ten times in the time that they are kept, but at least this often.
const MAX_RULE_INTERVAL: Duration = Duration::from_secs(3600);

/// What was done to a volume.
#[non_exhaustive]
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
        let all = Client::on(connection.clone(), None)?;
        let list = connection.get("/api/v1/persistentvolumeclaims", JSON).await?;
        let mut applied = HashMap::new();
        let mut tended = Vec::new();
        for claim in items(&list["items"]) {
            let metadata = PersistentVolumeClaim::deserialize(claim)?.metadata;
            let client = all.within(metadata.namespace.as_deref().unwrap_or_default());
            let name = metadata.name.unwrap_or_default();
            let claim = format!("{}/{name}", client.namespace);
            let rule = metadata.annotations.and_then(|mut annotations| annotations.remove(KEEP_RESULTS));
            let mut last = self.applied.get(&claim).copied();
            let outcome = tend(MapVolume::new(&client, &name), rule.as_deref(), &mut last).await;
            applied.extend(last.map(|last| (claim.clone(), last)));
            match &outcome {
                Ok(amounts) if *amounts == Default::default() => {}
                Err(error) if claims::is_not_shared(error) => {}
                _ => tended.push(Tended { claim, outcome }),
            }
        }
        self.applied = applied;
        Ok(tended)
    }
}

async fn tend(
    volume: MapVolume<'_>,
    rule: Option<&str>,
    applied: &mut Option<Instant>,
) -> Result<(Amount, Amount)> {
    let is_used = volume.is_used_by_map().await?;
    let fullness = if is_used { volume.fullness().await? } else { None };
    let excess = fullness.map(|fullness| Amount::excess(&fullness, 0)).unwrap_or_default();
    let evicted = volume.evict(excess).await?;
    let Some(rule) = rule else { return Ok((Amount::default(), evicted)) };
    let age = duration::parse_with_unit(rule)
        .with_context(|| format!("cannot use its annotation {KEEP_RESULTS}"))?;
    if applied.is_some_and(|at| at.elapsed() < MAX_RULE_INTERVAL.min(age / 10)) {
        return Ok((Amount::default(), evicted));
    }
    *applied = Some(Instant::now());
    let runs = volume.runs(&Selection { older_than: Some(age), ..Selection::default() }).await?;
    Ok((volume.prune(&runs, &|_| ()).await?.removed, evicted))
}
