//! How close the cluster is to its limits on disks, files and pieces, and the warnings of that.

use crate::Storage;
use crate::disk::{Reserve, for_others};
use crate::storage::blocking;
use futures::future::join_all;
use gaggle_base::health::{Fullness, Gauge};
use gaggle_sched::state::Key;
use gaggle_sched::storage::{
    ARTIFACTS, Error, LOGS, MAX_VOLUME_BYTES, MAX_VOLUME_FILES, Measure, NodeId, PIECE_BYTES, Records,
    Survey, Volume,
};
use indicatif::{HumanBytes, HumanCount};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// While all disks are emptier than this, garbage counts as used. Telling it apart means reading every file's record.
const EXACT_FROM_PERCENT: u64 = 60;
const NAMED_USERS: usize = 3;
const REMEDY: &str = "Free some with `gaggle volume results --prune` or `gaggle volume rm`";

struct NodeDisk {
    id: NodeId,
    name: String,
    takes_copies: bool,
    /// A task on it waits for room.
    is_short: bool,
    /// The limit is what its copies take, and the free space outside its owner's reserve.
    bytes: Gauge,
}

/// In bytes of files. Each has two copies, on different nodes.
fn total(disks: &[NodeDisk]) -> Gauge {
    let disks = Vec::from_iter(disks.iter().filter(|disk| disk.takes_copies).map(|disk| disk.bytes));
    let used: u64 = disks.iter().map(|disk| disk.used).sum();
    let free: u64 = disks.iter().map(|disk| disk.free()).sum();
    if disks.len() < 2 {
        return Gauge { used, limit: used + free };
    }
    let largest = disks.iter().map(|disk| disk.free()).max().unwrap_or(0);
    Gauge { used: used / 2, limit: used / 2 + (free / 2).min(free - largest) }
}

/// Leaves garbage and deleted volumes out of what is used. They give way to a write.
fn count_live_bytes(records: Records, disks: &mut [NodeDisk]) -> Result<(), Error> {
    let volumes = Survey::of(records)?.0.into_iter().filter(|(handle, _)| records.volume(handle).is_some());
    let mut live: HashMap<NodeId, u64> = HashMap::new();
    for (hash, size) in volumes.flat_map(|(_, pieces)| pieces).collect::<HashMap<_, _>>() {
        for holder in records.holders(hash).unwrap_or_default() {
            *live.entry(holder).or_default() += u64::from(size);
        }
    }
    for NodeDisk { id, bytes, .. } in disks {
        bytes.used = live.get(id).copied().unwrap_or(0).min(bytes.used);
    }
    Ok(())
}

/// A user of one namespace is not told the names in others.
fn largest_users(records: Records, measure: Measure, namespace: Option<&str>) -> String {
    let mut users: BTreeMap<String, u64> = BTreeMap::new();
    for (volume, usage) in records.holdings() {
        let name = match (&volume.claim, volume.handle.as_str()) {
            (Some(claim), _) if namespace.is_none_or(|own| own == claim.namespace) => {
                format!("{}/{}", claim.namespace, claim.name)
            }
            (None, LOGS) => "the logs of finished pods".to_owned(),
            (None, ARTIFACTS) => "workflow artifacts".to_owned(),
            (None, handle) if namespace.is_none() => handle.to_owned(),
            _ => "other namespaces".to_owned(),
        };
        *users.entry(name).or_default() += measure.of(usage);
    }
    let mut users = Vec::from_iter(users.into_iter().filter(|(_, amount)| *amount > 0));
    users.sort_by_key(|(_, amount)| Reverse(*amount));
    let named = users.iter().take(NAMED_USERS).map(|(name, amount)| match measure {
        Measure::Bytes => format!("{name} ({})", HumanBytes(*amount)),
        Measure::Files => format!("{name} ({})", HumanCount(*amount)),
        _ => format!("{name} (about {})", HumanCount(*amount)),
    });
    let named = Vec::from_iter(named).join(", ");
    if named.is_empty() { named } else { format!(" The largest users: {named}.") }
}

fn in_bytes(gauge: Gauge) -> String {
    format!("{}% full ({} of {})", gauge.percent(), HumanBytes(gauge.used), HumanBytes(gauge.limit))
}

fn assess(records: Records, disks: &[NodeDisk], claim: Option<&Key>) -> Fullness {
    let limits = records.limits();
    let raising = limits.remedy.map(|remedy| format!(". {remedy}")).unwrap_or_default();
    let mut fullness = Fullness {
        bytes: disks.iter().any(|disk| disk.takes_copies).then(|| total(disks)),
        files: Gauge { used: records.file_count() as u64, limit: limits.files as u64 },
        pieces: Gauge { used: records.piece_count() as u64, limit: limits.pieces as u64 },
        // Removing files cannot relieve a disk that stores none.
        is_task_waiting: disks.iter().any(|disk| disk.is_short && disk.bytes.used > 0),
        ..Fullness::default()
    };
    let users = |measure| largest_users(records, measure, claim.map(|claim| claim.namespace.as_str()));
    if let Some(share) = fullness.bytes.filter(|bytes| bytes.is_crowded()).map(in_bytes) {
        let users = users(Measure::Bytes);
        fullness
            .warnings
            .push(format!("the disks for shared volumes are {share}.{users} {REMEDY}, or add a disk"));
    }
    let full = disks.iter().filter(|disk| disk.bytes.free() < u64::from(PIECE_BYTES));
    fullness.warnings.extend(full.map(|disk| {
        format!(
            "the disk of node {} is full, so its pods cannot write to shared volumes; free space on it",
            disk.name
        )
    }));
    for (gauge, measure, noun) in
        [(fullness.files, Measure::Files, "files"), (fullness.pieces, Measure::Pieces, "pieces")]
    {
        fullness.warnings.extend(gauge.is_crowded().then(|| {
            let [used, limit] = [gauge.used, gauge.limit].map(HumanCount);
            let percent = gauge.percent();
            format!(
                "the cluster has {percent}% of its limit of {noun} ({used} of {limit}).{} {REMEDY}{raising}",
                users(measure)
            )
        }));
    }
    if let Some((claim, volume)) = claim.and_then(|claim| Some((claim, records.volume_of_claim(claim)?))) {
        add_volume(&mut fullness, records, &claim.name, &volume);
    }
    fullness
}

/// Adds the limits of a volume and its namespace. That of files replaces the cluster's if it is nearer.
fn add_volume(fullness: &mut Fullness, records: Records, name: &str, volume: &Volume) {
    let [bytes, files] = [Measure::Bytes, Measure::Files].map(|measure| {
        let used = measure.of(records.tree(&volume.handle).usage());
        Gauge { used, limit: records.allowance(&volume.handle, measure, 0).unwrap_or(0).saturating_add(used) }
    });
    let raising = match bytes.limit < volume.capacity {
        true => format!("have the namespace's {MAX_VOLUME_BYTES} raised"),
        false => "raise the claim's storage request".to_owned(),
    };
    let bytes = Gauge { limit: bytes.limit.min(volume.capacity), ..bytes };
    fullness.volume = Some(bytes);
    if bytes.is_crowded() {
        fullness.warnings.push(format!("the volume {name} is {}. {REMEDY}, or {raising}", in_bytes(bytes)));
    }
    if files.free() < fullness.files.free() {
        fullness.files = files;
        fullness.warnings.extend(files.is_crowded().then(|| {
            let [used, limit] = [files.used, files.limit].map(HumanCount);
            format!(
                "the volume {name} has {used} of the {limit} files that its namespace allows it. {REMEDY}, or have the \
                 namespace's {MAX_VOLUME_FILES} raised"
            )
        }));
    }
}

impl Storage {
    /// With a claim, it is for the users of that claim.
    pub(crate) async fn fullness(&self, claim: Option<Key>) -> Result<Fullness, Error> {
        let volume = claim.as_ref().and_then(|claim| self.read(|records| records.volume_of_claim(claim)));
        let spares = volume.is_some_and(|volume| self.reserve_for(&volume.handle) == Reserve::OwnerAndOthers);
        let peers = self.config.cluster.peers();
        let asked = peers.into_iter().filter(|peer| peer.is_reachable()).map(async |peer| {
            let status = self.recent_status(peer.id, ANSWER_WITHIN).await?;
            let used = status.stored_bytes;
            let capacity = used + status.free_bytes;
            // Cached inputs are evicted by this gauge, which must happen before the volume's writes are refused.
            let limit = if spares { (capacity - for_others(capacity)).max(used) } else { capacity };
            let bytes = Gauge { used, limit };
            Some(NodeDisk {
                id: peer.id,
                name: peer.name,
                takes_copies: peer.takes_copies,
                is_short: status.is_short,
                bytes,
            })
        });
        let answers = join_all(asked).await;
        // The missing node may be the one with room.
        let mut disks: Vec<_> = answers.into_iter().collect::<Option<_>>().unwrap_or_default();
        let snapshot = self.snapshot();
        blocking(move || {
            if disks.iter().any(|disk| disk.bytes.percent() >= EXACT_FROM_PERCENT) {
                count_live_bytes(Records(&snapshot), &mut disks)?;
            }
            Ok(assess(Records(&snapshot), &disks, claim.as_ref()))
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_sched::storage::Snapshot;

    /// From each node's used and free gigabytes.
    fn disks(sizes: &[(u64, u64)]) -> Vec<NodeDisk> {
        let disk = |(id, (used, free)): (u64, &(u64, u64))| NodeDisk {
            id: NodeId(id),
            name: format!("d{id}"),
            takes_copies: true,
            is_short: false,
            bytes: Gauge { used: used << 30, limit: (used + free) << 30 },
        };
        (1..).zip(sizes).map(disk).collect()
    }

    #[test]
    fn room_counts_only_as_far_as_a_second_node_has_it_too() {
        let gigabytes = |sizes| [total(&disks(sizes)).used >> 30, total(&disks(sizes)).limit >> 30];
        assert_eq!(gigabytes(&[(4, 6)]), [4, 10]);
        assert_eq!(gigabytes(&[(4, 6), (4, 6), (4, 6)]), [6, 15]);
        assert_eq!(gigabytes(&[(8, 1000), (4, 1), (4, 1)]), [8, 10]);
    }

    #[test]
    fn warnings_begin_at_four_fifths_and_name_a_full_disk() {
        let warnings = |sizes| assess(Records(&Snapshot::default()), &disks(sizes), None).warnings.join("\n");
        assert_eq!(warnings(&[]), "");
        assert_eq!(warnings(&[(79, 21), (79, 21)]), "");
        assert!(
            warnings(&[(80, 20), (80, 20)]).contains("are 80% full (80.00 GiB of 100.00 GiB). Free some")
        );
        assert!(warnings(&[(1, 50), (0, 0), (1, 50)]).starts_with("the disk of node d2 is full"));
    }
}
