//! Usage, limits and missing copies of volumes, for `gaggle status` and `gaggle volume ls`.

use gaggle_base::health::Health;
use gaggle_client_base::connection::{Connection, JSON, RequestError};
use indicatif::HumanBytes;

const MAX_LINES_ALIKE: usize = 3;
const UNTIL_ROOM: &str = "it is copied once another node has room for it";

/// `None` if the user may not ask.
pub(crate) async fn fetch_health(connection: &Connection) -> anyhow::Result<Option<Health>> {
    match connection.get("/gaggle/v1/storage", JSON).await {
        Err(RequestError::Refused(status)) if status.code == 403 => Ok(None),
        answer => Ok(serde_json::from_value(answer?)?),
    }
}

pub(crate) fn storage_problems(health: &Health) -> Vec<String> {
    let volumes = health.volumes.iter().map(|volume| {
        (format!("volume {}", if volume.claim.is_empty() { &volume.volume } else { &volume.claim }), volume)
    });
    let internal = [("logs of finished pods", &health.logs), ("workflow artifacts", &health.artifacts)];
    let mut problems = health.fullness.warnings.clone();
    let all = Vec::from_iter(volumes.chain(internal.map(|(name, volume)| (name.to_owned(), volume))));
    // With one host, every volume waits for the same thing.
    let waiting = all.iter().filter(|(_, it)| it.single_copy_bytes > 0 && it.absent_holders.is_empty());
    let waiting = Vec::from_iter(waiting.map(|(_, volume)| volume.single_copy_bytes));
    let is_summed = waiting.len() > MAX_LINES_ALIKE;
    problems.extend(is_summed.then(|| {
        let bytes = HumanBytes(waiting.iter().sum());
        format!("{} volumes: {bytes} lacks a second copy; {UNTIL_ROOM}", waiting.len())
    }));
    for (name, volume) in all {
        let absent = volume.absent_holders.iter().cloned().collect::<Vec<_>>().join(", ");
        for (bytes, fault, otherwise) in [
            (
                volume.unavailable_bytes,
                "cannot be read",
                "its nodes have left the cluster; rejoin one if its disk is intact",
            ),
            (
                if is_summed && absent.is_empty() { 0 } else { volume.single_copy_bytes },
                "lacks a second copy",
                UNTIL_ROOM,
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

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_base::health::VolumeHealth;

    #[test]
    fn many_volumes_that_wait_for_a_second_node_share_a_line() {
        let problems = |count| {
            let volumes = (0..count).map(|_| VolumeHealth { single_copy_bytes: 1024, ..Default::default() });
            storage_problems(&Health { volumes: volumes.collect(), ..Health::default() })
        };
        assert_eq!(problems(3).len(), 3);
        assert_eq!(problems(30), [format!("30 volumes: 30.00 KiB lacks a second copy; {UNTIL_ROOM}")]);
    }
}
