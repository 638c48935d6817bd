//! Running tasks while the inputs of later ones are hashed.
//!
//! The items that are ready form a wave, which is a session of its own. Waves have no task in common, and run side by side.
//! The session of the whole plan comes afterwards. It finds their results, and runs the reduce step.

use super::board::Board;
use super::rescue::Stranded;
use super::setting::Setting;
use super::steps::{INTERRUPTED, Session};
use crate::event::{Activity, Counts, Event, Events};
use crate::inputs::hashing::Hashing;
use crate::output::clashes;
use crate::plan::{Command, Files, History, Image, Item, Plan};
use crate::spec::{Mode, Policy};
use anyhow::Result;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use gaggle_client_base::failure::{Killed, Signal};
use gaggle_client_base::workflow::POLL;
use std::collections::HashSet;

use std::time::Duration;
use tokio::time::{Instant, interval};
use tokio_util::sync::CancellationToken;

/// Each later wave waits until the time since the start has doubled, so hours of hashing give about a dozen.
const FIRST_AFTER: Duration = Duration::from_secs(2);

/// What a session leaves to the next, as waves do to that of the whole plan.
#[derive(Default)]
pub(crate) struct Earlier {
    pub history: History,
    /// See [`Results::outdated`](crate::plan::Results::outdated).
    pub outdated: HashSet<String>,
}

enum Step {
    Hashed,
    Tick,
    /// See [`HeadStart::wave`].
    Ended(Option<Box<Earlier>>),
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

impl HeadStart<'_> {
    /// `None` if the run needs all its keys first: its limits would hold for each wave, `--force` discards all results
    /// before any task, those of other clusters are adopted in one step, and a file in the way is judged before any upload.
    fn min_bytes(&self) -> Option<u64> {
        let Setting { spec, backend, receipts, .. } = self.setting;
        let is_plain = matches!(
            spec.policy,
            Policy { mode: Mode::Follow, force: false, parallel: None, max_fails: None, .. }
        ) && !spec.resources.sizes_memory;
        let mut steps = self.items.iter().map(Some).chain(self.command.reduce.is_some().then_some(None));
        let is_clear = |item| {
            clashes::obstacles(&spec.output, receipts, item, &clashes::expected(self.command, item))
                .is_empty()
        };
        backend
            .head_start_bytes
            .filter(|_| is_plain && !spec.sources.in_place && !receipts.has_foreign() && steps.all(is_clear))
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
        // The items before this are in waves.
        let mut next = 0;
        // Whether further waves may start.
        let mut is_open = true;
        let mut failure = None;
        loop {
            let is_worthwhile =
                next > 0 || hashing.left > 0 && self.bytes.saturating_sub(hashing.bytes) >= min_bytes;
            is_open &= is_worthwhile && next < items.len() && failure.is_none();
            if !is_open && waves.is_empty() {
                return failure.map_or(Ok(earlier), Err);
            }
            let step = tokio::select! {
                biased;
                () = interrupt() => Err(Killed(Signal::Interrupt).into()),
                Some(ended) = waves.next() => Result::map(ended, |wave: Option<_>| Step::Ended(wave.map(Box::new))),
                _ = ticks.tick() => Ok(Step::Tick),
                hashed = hashing.step(), if hashing.left > 0 && failure.is_none() => hashed.map(|()| Step::Hashed),
            };
            match step {
                Ok(Step::Hashed) if next == 0 => events.send(Event::Counted(1)),
                Ok(Step::Hashed) => {}
                Ok(Step::Ended(Some(wave))) => {
                    is_open &= wave.history.stop.is_none();
                    earlier.add(*wave);
                }
                Ok(Step::Ended(None)) => is_open = false,
                Ok(Step::Tick) => {
                    // One upload at a time brings the first results soonest.
                    let is_due =
                        is_open && (began.elapsed() >= due || hashing.left == 0) && !board.is_uploading();
                    let ready = if is_due { hashing.ready(&items[next..]) } else { 0 };
                    if ready > 0 && next == 0 {
                        drop(shown.take());
                        events.note("starting the first tasks while the remaining files are hashed");
                        shown = Some(events.begin(Activity::Following(Duration::ZERO)));
                    }
                    if ready > 0 {
                        waves.push(self.wave(hashing.files(), &items[next..next + ready], board, cancel));
                        next += ready;
                        due = 2 * began.elapsed();
                    }
                    if next > 0 {
                        events.send(Event::Tasks(board.sum(items.len() - next)));
                    }
                }
                Err(error) => {
                    if error.is::<Killed>() {
                        // A second Ctrl-C does not wait for the waves to stop.
                        if failure.is_some() || next == 0 {
                            return Err(error);
                        }
                        events.note(INTERRUPTED);
                    }
                    failure.get_or_insert(error);
                    cancel.cancel();
                }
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
                    match session.run_tasks().await {
                        // What is left is for the session of the whole plan.
                        Err(error) if error.is::<Stranded>() => Ok(true),
                        ended => ended.map(|_| true),
                    }
                };
                match cancel.run_until_cancelled(work).await.transpose()? {
                    Some(false) => return Ok(None),
                    Some(true) => {}
                    None => session.stop().await?,
                }
                // What is missing after an error here is downloaded at the end.
                _ = session.deliverer.catch_up().await;
                let done = session.cache.results.borrow().deliveries().len();
                board.end(index, Counts { total: items.len(), done, failed: items.len() - done });
                Ok(Some(Earlier::take_from(session)))
            });
            ended.await
        }
    }
}

impl Earlier {
    pub(super) fn take_from(session: &Session<'_>) -> Self {
        let outdated = std::mem::take(&mut session.cache.results.borrow_mut().outdated);
        Self { history: session.history.take(), outdated }
    }

    fn add(&mut self, mut wave: Self) {
        wave.history.stop = wave.history.stop.or(self.history.stop.take());
        self.history.merge(wave.history);
        self.outdated.extend(wave.outdated);
    }
}
