//! Lets a dataset pass through disks that cannot hold it. Each pod's inputs are uploaded once there is room for them, and
//! those of pods that have ended are evicted.

use super::pins::Pins;
use crate::plan::window::{self, Portion};
use crate::run::Run;
use crate::runner::tracker::{Stage, Tracker};
use crate::store::{Gate, MapVolume};
use async_trait::async_trait;
use gaggle_base::health::Fullness;
use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const ASK_EVERY: Duration = Duration::from_millis(500);
/// Others use the disks too.
const ROOM_KNOWN_FOR: Duration = Duration::from_secs(10);
/// A pod that can run does so this soon after the last one.
const START_WITHIN: Duration = Duration::from_secs(10);
/// A long run lets others evict its finished inputs this often.
const RELEASE_EVERY: Duration = Duration::from_secs(60);
const SHORT: &str = "the disks or the volume cannot hold all inputs, so these are uploaded as tasks finish, and older ones are removed";

pub(crate) struct Pace<'a> {
    run: &'a Run<'a>,
    pins: &'a Pins<'a>,
    submission: String,
    /// In the order of the upload.
    portions: RefCell<Vec<Portion>>,
    /// How many of them have passed.
    passed: Cell<usize>,
    /// The inputs before this index are stored.
    pub stored: Cell<usize>,
    /// The keys of the pods, or parts of the task list, that have ended. `None` unless the submission is followed.
    ended: RefCell<Option<HashSet<String>>>,
    /// How many of those the pin no longer has, and since when.
    released: Cell<(usize, Instant)>,
    /// The bytes that may pass without another look, and until when.
    credit: Cell<(u64, Instant)>,
    /// When a pod was last seen at work. `None` unless the submission is followed.
    active: Cell<Option<Instant>>,
    has_explained: Cell<bool>,
}

impl<'a> Pace<'a> {
    pub(crate) fn new(run: &'a Run<'a>, pins: &'a Pins<'a>, submission: &str) -> Self {
        Self {
            run,
            pins,
            submission: submission.to_owned(),
            portions: RefCell::default(),
            passed: Cell::new(0),
            stored: Cell::new(0),
            ended: RefCell::default(),
            released: Cell::new((0, Instant::now())),
            credit: Cell::new((0, Instant::now())),
            active: Cell::new(None),
            has_explained: Cell::new(false),
        }
    }

    pub(crate) fn set_portions(&self, portions: Vec<Portion>) {
        self.portions.replace(portions);
    }

    /// Only while this runs does the upload wait for pods.
    pub(crate) async fn follow(&self, tracker: &RefCell<Tracker>) -> Infallible {
        self.ended.replace(Some(HashSet::new()));
        self.active.set(Some(Instant::now()));
        loop {
            if let Some(ended) = &mut *self.ended.borrow_mut() {
                let Tracker { attempts, tally, .. } = &mut *tracker.borrow_mut();
                ended.extend(tally.iter_mut().flat_map(|tally| tally.ended.drain(..)));
                let new = attempts.iter().filter(|(key, attempt)| {
                    matches!(attempt.stage, Stage::Succeeded(_) | Stage::Failed)
                        && tally.is_none()
                        && !ended.contains(*key)
                });
                let new: Vec<_> = new.map(|(key, _)| key.clone()).collect();
                ended.extend(new);
                if attempts
                    .values()
                    .any(|attempt| matches!(attempt.stage, Stage::Starting(_) | Stage::Running(_)))
                {
                    self.active.set(Some(Instant::now()));
                }
            }
            if self.released.get().1.elapsed() > RELEASE_EVERY {
                self.release().await;
            }
            sleep(ASK_EVERY).await;
        }
    }

    async fn release(&self) {
        let ended = self.ended.borrow().clone().unwrap_or_default();
        let (before, _) = self.released.get();
        let is_released =
            ended.len() == before || self.pins.release_inputs(&self.submission, &ended).await.is_ok();
        self.released.set((if is_released { ended.len() } else { before }, Instant::now()));
    }

    fn ended_count(&self) -> usize {
        self.ended.borrow().as_ref().map_or(0, HashSet::len)
    }

    fn load(&self) -> window::Load {
        let passed = &self.portions.borrow()[..self.passed.get()];
        window::Load::of(passed, self.stored.get(), self.ended.borrow().as_ref())
    }

    /// Returns whether anything was freed.
    async fn evict(&self, volume: MapVolume<'_>, fullness: &Fullness, upcoming: u64) -> bool {
        self.release().await;
        volume.evict_excess(fullness, upcoming).await.unwrap_or_else(|error| {
            self.explain(|| self.run.events.warn(format!("{error:#}")));
            false
        })
    }

    fn explain(&self, say: impl FnOnce()) {
        if !self.has_explained.replace(true) {
            say();
        }
    }

    async fn make_room(&self, volume: MapVolume<'_>, bytes: u64) {
        let (credit, until) = self.credit.get();
        if credit >= bytes && Instant::now() < until {
            return self.credit.set((credit - bytes, until));
        }
        // What eviction has last been tried after: the number of pods that had ended, and the time.
        let mut tried: Option<(usize, Instant)> = None;
        loop {
            // Before the room is read, so that an input that is stored meanwhile counts twice rather than not at all.
            let load = self.load();
            let fullness = volume.fullness().await.unwrap_or_default();
            let spare = window::spare(&fullness, load);
            if spare >= bytes {
                return self.credit.set((spare - bytes, Instant::now() + ROOM_KNOWN_FOR));
            }
            let ended = self.ended_count();
            if tried.is_none_or(|(then, at)| then != ended || at.elapsed() > ROOM_KNOWN_FOR) {
                tried = Some((ended, Instant::now()));
                if self.evict(volume, &fullness, load.unstored + bytes).await {
                    continue;
                }
            }
            if !window::must_wait(&fullness, load, bytes) {
                return self.credit.set((0, Instant::now()));
            }
            self.explain(|| self.run.events.note(SHORT));
            sleep(ASK_EVERY).await;
        }
    }
}

#[async_trait(?Send)]
impl Gate for Pace<'_> {
    async fn pass(&self, input: usize) {
        let Some(volume) = self.run.volume.store.map_volume() else { return };
        let next = || {
            self.portions
                .borrow()
                .get(self.passed.get())
                .filter(|it| it.inputs.start <= input)
                .map(|it| it.bytes)
        };
        while let Some(bytes) = next() {
            if bytes > 0 {
                self.make_room(volume, bytes).await;
            }
            self.passed.set(self.passed.get() + 1);
        }
    }

    async fn relieve(&self, bytes: u64) -> bool {
        let Some(volume) = self.run.volume.store.map_volume() else { return false };
        self.credit.set((0, Instant::now()));
        loop {
            let before = self.ended_count();
            let Ok(fullness) = volume.fullness().await else { return false };
            // One full disk may be the cause, while the sum looks fine.
            let upcoming = fullness.bytes.map_or(0, |gauge| gauge.free()).max(bytes);
            if self.evict(volume, &fullness, upcoming).await {
                return true;
            }
            // Later pods whose inputs were there already free room too.
            let is_hopeful =
                || self.load().running > 0 || self.active.get().is_some_and(|at| at.elapsed() < START_WITHIN);
            let asked = Instant::now();
            while self.ended_count() == before && asked.elapsed() < ROOM_KNOWN_FOR {
                if !is_hopeful() {
                    return false;
                }
                self.explain(|| self.run.events.note(SHORT));
                sleep(ASK_EVERY).await;
            }
            // Also if this evicts nothing: another upload of this run may have been faster.
            if self.ended_count() != before {
                self.evict(volume, &fullness, upcoming).await;
                return true;
            }
        }
    }
}
