//! Usage, limits and missing copies of volumes, for `gaggle status` and `gaggle volume ls`.

use crate::connection::{Connection, JSON, RequestError};
use gaggle_base::health::StorageReport;
use indicatif::HumanBytes;

/// `None` if the daemon is too old to say, or the user may not ask.
pub async fn fetch_health(connection: &Connection) -> anyhow::Result<Option<StorageReport>> {
    match connection.get("/gaggle/v1/storage", JSON).await {
        Err(RequestError::Refused(status)) if matches!(status.code, 403 | 404) => Ok(None),
        answer => Ok(serde_json::from_value(answer?)?),
    }
}

pub fn storage_problems(StorageReport { health, fullness }: &StorageReport) -> Vec<String> {
    let volumes = health.volumes.iter().map(|volume| {
        (format!("volume {}", if volume.claim.is_empty() { &volume.volume } else { &volume.claim }), volume)
    });
    let internal = [("logs of finished pods", &health.logs), ("workflow artifacts", &health.artifacts)];
    let mut problems = fullness.warnings.clone();
    for (name, volume) in volumes.chain(internal.map(|(name, volume)| (name.to_owned(), volume))) {
        let absent = volume.absent_holders.iter().cloned().collect::<Vec<_>>().join(", ");
        for (bytes, fault, otherwise) in [
            (
                volume.unavailable_bytes,
                "cannot be read",
                "its nodes have left the cluster; rejoin one if its disk is intact",
            ),
            (
                volume.single_copy_bytes,
                "lacks a second copy",
                "it is copied once another node has room for it",
            ),
        ] {
            let remedy = if absent.is_empty() { otherwise.to_owned() } else { format!("switch on {absent}") };
            let hint = if volume.claim.is_empty() { "" } else { " (`gaggle volume check` names the files)" };
            problems.extend(
                (bytes > 0).then(|| format!("{name}: {} {fault}; {remedy}{hint}", HumanBytes(bytes))),
            );
        }
    }
    problems
}
