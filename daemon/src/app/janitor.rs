//! The leader's upkeep of the volumes of `gaggle map`. It is a client of the API, as `gaggle volume results` is.

use crate::consensus::Consensus;
use gaggle_client_base::Place;
use gaggle_client_base::connection::Connection;
use gaggle_map::Janitor;
use gaggle_sched::state::{Object, Resource, View};
use gaggle_sched::storage::{Clock, FAIL_WHEN_FULL, Records};
use std::collections::HashSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

/// Between two rounds while files change. After a long round it is longer, which bounds the CPU share.
const PAUSE: Duration = Duration::from_secs(10);
const PAUSE_PER_ROUND: u32 = 10;
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// Results also grow old, and disks fill, while no file changes.
const IDLE_PAUSE: Duration = Duration::from_secs(60);

/// Returns only if a round panics.
pub(crate) async fn tend_forever(
    view: View,
    consensus: Consensus,
    data_dir: PathBuf,
    stop_api: CancellationToken,
) {
    let place = Place { data_dir: Some(data_dir), kubeconfig: None };
    let mut janitor = Janitor::default();
    let mut last: Option<(Clock, Instant)> = None;
    let mut problems = HashSet::new();
    let mut pause = PAUSE;
    loop {
        tokio::time::sleep(std::mem::replace(&mut pause, PAUSE)).await;
        if consensus.lead.borrow().is_none() {
            continue;
        }
        let clock = view.read(|store| {
            let records = Records(store.objects());
            records
                .volumes()
                .any(|volume| records.tree(&volume.handle).usage().files > 0)
                .then(|| records.clock())
        });
        let is_due = |clock: &Clock| {
            last.as_ref().is_none_or(|(then, at)| then != clock || at.elapsed() > IDLE_PAUSE)
                || has_tasks(&view)
        };
        let Some(clock) = clock.filter(is_due) else { continue };
        let began = Instant::now();
        last = Some((clock, began));
        let now = match start_round(std::mem::take(&mut janitor), place.clone()) {
            Ok(ended) => {
                let Ok((used, problems)) = ended.await else { return };
                janitor = used;
                problems
            }
            Err(error) => [format!("cannot start the upkeep of map's volumes: {error}")].into(),
        };
        // The daemon is stopping, so a failed request is no problem to report.
        if stop_api.is_cancelled() {
            return std::future::pending().await;
        }
        now.difference(&problems).for_each(|problem| tracing::warn!("{problem}"));
        problems = now;
        pause = (began.elapsed() * PAUSE_PER_ROUND).clamp(PAUSE, MAX_PAUSE);
    }
}

/// A task that waits for room changes no file.
fn has_tasks(view: &View) -> bool {
    let is_task = |pod: &Object| {
        !pod.is_finished() && pod.head()["metadata"]["annotations"].get(FAIL_WHEN_FULL).is_some()
    };
    view.read(|store| store.list(&Resource::fixed("pods"), None).any(|(_, pod)| is_task(pod)))
}

/// On a thread of its own, since the futures of a client are not `Send`. It ends when the receiver is dropped.
fn start_round(
    mut janitor: Janitor,
    place: Place,
) -> std::io::Result<oneshot::Receiver<(Janitor, HashSet<String>)>> {
    let (mut sender, ended) = oneshot::channel();
    let work = move || {
        let problems = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime.block_on(async {
                tokio::select! {
                    problems = round(&mut janitor, &place) => problems,
                    () = sender.closed() => HashSet::new(),
                }
            }),
            Err(error) => [format!("cannot start the upkeep of map's volumes: {error}")].into(),
        };
        _ = sender.send((janitor, problems));
    };
    std::thread::Builder::new().name("map upkeep".into()).spawn(work).map(|_| ended)
}

/// Returns what has failed.
async fn round(janitor: &mut Janitor, place: &Place) -> HashSet<String> {
    let volumes = match async { janitor.tend(&Connection::open(place).await?).await }.await {
        Ok(volumes) => volumes,
        Err(error) => return [format!("cannot look for old results and cached inputs: {error:#}")].into(),
    };
    let mut problems = HashSet::new();
    for volume in volumes {
        match volume.outcome {
            Ok((pruned, evicted)) => tracing::info!(
                claim = volume.claim,
                ?pruned,
                ?evicted,
                "removed old results or cached inputs"
            ),
            Err(error) => {
                _ = problems.insert(format!(
                    "cannot remove old results or cached inputs from {}: {error:#}",
                    volume.claim
                ))
            }
        }
    }
    problems
}
