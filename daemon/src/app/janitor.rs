//! The leader's upkeep of the volumes of `gaggle map`. It is a client of the API, as `gaggle volume results` is.

use crate::flock::Flock;
use gaggle_client::connection::Connection;
use gaggle_client::{Janitor, Place};
use gaggle_sched::state::View;
use gaggle_sched::storage::{Clock, Records};
use std::collections::HashSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// Between two rounds while files change. After a long round it is longer, which bounds the CPU share.
const PAUSE: Duration = Duration::from_secs(10);
const PAUSE_PER_ROUND: u32 = 10;
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// Results also grow old, and disks fill, while no file changes.
const IDLE_PAUSE: Duration = Duration::from_secs(60);

/// On a thread of its own, since the futures of a client are not `Send`.
pub fn spawn(view: View, flock: Flock, data_dir: PathBuf) -> std::io::Result<()> {
    let runtime = Handle::current();
    let place = Place { data_dir: Some(data_dir), kubeconfig: None };
    let mut janitor = Janitor::default();
    let mut last: Option<(Clock, Instant)> = None;
    let mut problems = HashSet::new();
    let mut pause = PAUSE;
    let rounds = move || loop {
        std::thread::sleep(std::mem::replace(&mut pause, PAUSE));
        let clock = view.read(|store| {
            let records = Records(store.objects());
            records
                .volumes()
                .any(|volume| records.tree(&volume.handle).usage().files > 0)
                .then(|| records.clock())
        });
        let is_due =
            |clock: &Clock| last.as_ref().is_none_or(|(then, at)| then != clock || at.elapsed() > IDLE_PAUSE);
        let Some(clock) = clock.filter(|clock| flock.lead.borrow().is_some() && is_due(clock)) else {
            continue;
        };
        let began = Instant::now();
        last = Some((clock, began));
        let now = runtime.block_on(round(&mut janitor, &place));
        now.difference(&problems).for_each(|problem| tracing::warn!("{problem}"));
        problems = now;
        pause = (began.elapsed() * PAUSE_PER_ROUND).clamp(PAUSE, MAX_PAUSE);
    };
    std::thread::Builder::new().name("map upkeep".into()).spawn::<_, ()>(rounds).map(drop)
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
