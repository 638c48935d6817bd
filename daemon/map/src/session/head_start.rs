//! Running tasks while the inputs of later ones are hashed.
//!
//! The items that are ready form a wave, which is a session of its own. Waves have no task in common, and run side by side.
//! The session of the whole plan comes afterwards. It finds their results, and runs the reduce step.

use super::setting::Setting;
use crate::event::{Activity, Counts, Event, Events, TaskProgress};
use crate::inputs::hashing::Hashing;
use crate::plan::{Command, Files, History, Image, Item, Plan};
use crate::spec::{Mode, Policy};
use anyhow::Result;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use gaggle_client_base::failure::{Killed, Signal};
use gaggle_client_base::workflow::POLL;
use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, interval};
use tokio_util::sync::CancellationToken;

/// Each later wave waits until the time since the start has doubled, so hours of hashing give about a dozen.
const FIRST_AFTER: Duration = Duration::from_secs(2);

/// What waves leave to the session of the whole plan.
#[derive(Default)]
pub(crate) struct Earlier {
    pub history: History,
    /// See [`Results::outdated`](crate::plan::Results::outdated).
    pub outdated: HashSet<String>,
}

pub(crate) struct HeadStart<'a> {
    pub setting: &'a Setting<'a>,
    pub events: &'a Events,
    pub command: &'a Command,
    pub image: &'a Image,
    pub items: &'a [Item],
    /// Of all files to hash.
    pub bytes: u64,
}

/// What one wave has last reported.
#[derive(Default)]
struct Wave {
    progress: TaskProgress,
    /// It has submitted its tasks and uploaded their inputs, or has ended.
    has_uploaded: bool,
}

#[derive(Clone, Default)]
struct Board(Arc<Mutex<Vec<Wave>>>);

impl Board {
    fn waves(&self) -> MutexGuard<'_, Vec<Wave>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a wave of so many tasks. Returns its index, and events that keep its progress off the screen.
    fn add(&self, tasks: usize, events: &Events) -> (usize, Events) {
        let index = self.waves().len();
        self.waves().push_mut(Wave::default()).progress.counts.total = tasks;
        let board = self.clone();
        let events = events.clone();
        let filter = move |event| match event {
            Event::Tasks(progress) => {
                board.waves()[index] = Wave { has_uploaded: progress.upload.is_none(), progress }
            }
            Event::Began(_) | Event::Counted(_) | Event::Ended => {}
            other => events.send(other),
        };
        (index, Events(Arc::new(filter)))
    }

    fn sum(&self, unhashed: usize) -> TaskProgress {
        let mut sum = TaskProgress::default();
        sum.counts.total = unhashed;
        for Wave { progress, .. } in &*self.waves() {
            sum.counts.total += progress.counts.total;
            sum.counts.done += progress.counts.done;
            sum.counts.failed += progress.counts.failed;
            sum.running += progress.running;
            sum.upload = progress.upload.or(sum.upload);
            if sum.slowest.is_empty() {
                sum.slowest.clone_from(&progress.slowest);
            }
        }
        sum
    }
}

impl HeadStart<'_> {
    /// `None` if the run needs all its keys first: its limits would hold for each wave, `--force` discards all results
    /// before any task, and those of other clusters are adopted in one step.
    fn min_bytes(&self) -> Option<u64> {
        let Setting { spec, backend, receipts, .. } = self.setting;
        let is_plain = matches!(
            spec.policy,
            Policy { mode: Mode::Follow, force: false, parallel: None, max_fails: None, .. }
        );
        backend
            .head_start_bytes
            .filter(|_| is_plain && !spec.sources.in_place && receipts.foreign.borrow().is_empty())
    }

    /// Returns once all waves have ended. Files may be left to hash. `interrupt` returns at each Ctrl-C.
    pub(crate) async fn run(
        &self,
        hashing: &mut Hashing,
        interrupt: &mut impl AsyncFnMut(),
    ) -> Result<Earlier> {
        let mut earlier = Earlier::default();
        let Some(min_bytes) = self.min_bytes() else { return Ok(earlier) };
        let Self { events, items, .. } = *self;
        let board = &Board::default();
        let cancel = &CancellationToken::new();
        let mut waves = FuturesUnordered::new();
        let mut shown =
            Some(events.begin(Activity::Counting { verb: "reading", noun: "files", total: hashing.left }));
        let began = Instant::now();
        let mut due = FIRST_AFTER;
        let mut ticks = interval(POLL);
        let mut next = 0;
        let mut is_open = true;
        let mut failure = None;
        loop {
            let is_worthwhile =
                next > 0 || hashing.left > 0 && self.bytes.saturating_sub(hashing.bytes) >= min_bytes;
            is_open &= is_worthwhile && next < items.len() && failure.is_none();
            if !is_open && waves.is_empty() {
                return failure.map_or(Ok(earlier), Err);
            }
            let stepped = tokio::select! {
                biased;
                () = interrupt() => match failure.is_none() && !waves.is_empty() {
                    true => {
                        events.note("interrupted; finished tasks are kept, so repeat the command to continue");
                        Err(Killed(Signal::Interrupt).into())
                    }
                    false => return Err(Killed(Signal::Interrupt).into()),
                },
                Some(ended) = waves.next() => Result::map(ended, |ended: Option<Earlier>| {
                    is_open &= ended.as_ref().is_some_and(|ended| ended.history.stop.is_none());
                    ended.into_iter().for_each(|ended| earlier.add(ended));
                }),
                _ = ticks.tick() => {
                    // One upload at a time brings the first results soonest.
                    let is_due = is_open && (began.elapsed() >= due || hashing.left == 0) && board.waves().iter().all(|wave| wave.has_uploaded);
                    let ready = if is_due { hashing.ready(&items[next..]) } else { 0 };
                    if ready > 0 {
                        if next == 0 {
                            shown.take();
                            events.note("starting the first tasks while the remaining files are hashed");
                            shown = Some(events.begin(Activity::Following(Duration::ZERO)));
                        }
                        waves.push(self.wave(hashing.files(), &items[next..next + ready], board, cancel));
                        next += ready;
                        due = 2 * began.elapsed();
                    }
                    if next > 0 {
                        events.send(Event::Tasks(board.sum(items.len() - next)));
                    }
                    Ok(())
                }
                hashed = hashing.step(), if hashing.left > 0 && failure.is_none() => {
                    events.send(Event::Counted(usize::from(next == 0)));
                    hashed
                }
            };
            if let Err(error) = stepped {
                failure.get_or_insert(error);
                cancel.cancel();
            }
        }
    }

    /// The future gives `None` if another command is at work on these tasks. Its submission may span several waves, so
    /// following that is left to the session of the whole plan.
    fn wave(
        &self,
        files: Result<Files>,
        items: &[Item],
        board: &Board,
        cancel: &CancellationToken,
    ) -> impl Future<Output = Result<Option<Earlier>>> {
        let (index, events) = board.add(items.len(), self.events);
        let mut command = self.command.clone();
        command.reduce = None;
        async move {
            let plan =
                Plan::new(&self.setting.spec.program, command, self.image.clone(), (items.to_vec(), files?));
            let ended = self.setting.with_session(&plan, &events, async |session| {
                let work = async {
                    if session.has_company().await? {
                        return Ok(false);
                    }
                    session.begin().await?;
                    session.run_tasks().await.map(|_| true)
                };
                match cancel.run_until_cancelled(work).await.transpose()? {
                    Some(false) => return Ok(None),
                    Some(true) => {}
                    None => session.stop().await?,
                }
                // What is missing after an error here is downloaded at the end.
                _ = session.deliverer.catch_up().await;
                let results = &mut *session.cache.results.borrow_mut();
                let wave = &mut board.waves()[index];
                let done = results.deliveries().len();
                *wave = Wave { has_uploaded: true, ..Wave::default() };
                wave.progress.counts = Counts { total: items.len(), done, failed: items.len() - done };
                Ok(Some(Earlier {
                    history: session.history.take(),
                    outdated: std::mem::take(&mut results.outdated),
                }))
            });
            ended.await
        }
    }
}

impl Earlier {
    fn add(&mut self, mut wave: Self) {
        wave.history.stop = wave.history.stop.or(self.history.stop.take());
        self.history.merge(wave.history);
        self.outdated.extend(wave.outdated);
    }
}
