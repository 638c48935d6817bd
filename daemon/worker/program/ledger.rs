//! The leases that the worker holds, and when each thread acts on them. It does no I/O.
//!
//! A lease waits, runs, is finished, is being committed, and has ended. It is forgotten once the leader knows that.

use crate::container::Condition;
use crate::list::Task;
use crate::protocol::{Ask, Begun, Ended, Lease, Reply};
use crate::record::Entry;
use crate::socket::PATIENCE;
use crate::sys;
use std::collections::VecDeque;
use std::mem;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

/// Once the running task is this old, other workers get the waiting ones.
const GIVE_BACK_AGE: Duration = Duration::from_millis(200);
/// The leader starts more workers by the age of running tasks, so it hears early of one that has begun.
const YOUNG: Duration = Duration::from_millis(500);
const YOUNG_INTERVAL: Duration = Duration::from_millis(250);
const INTERVAL: Duration = Duration::from_secs(1);
/// Between requests for tasks that bring none.
const STARVED_INTERVAL: Duration = Duration::from_millis(100);
const COMMIT_AGE: Duration = Duration::from_millis(500);
/// Logs that wait for a commit take memory from the tasks.
const MAX_BACKLOG_BYTES: usize = 4 << 20;
/// How long after a request its answer permits writing to the volume.
const TRUST: Duration = Duration::from_secs(2);
/// What a slow answer still gives, or an overloaded leader would let nothing be committed.
const LATE_TRUST: Duration = Duration::from_millis(500);

pub struct Ledger {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    waiting: VecDeque<(Lease, Task)>,
    running: Option<Running>,
    finished: Vec<Finished>,
    committing: Vec<Ended>,
    ended: Vec<Ended>,
    /// Of `finished` and `committing`.
    backlog_bytes: usize,
    /// What the leader has not heard of: the number of attempts, and their time.
    recent: u32,
    recent_micros: u64,
    has_given_back: bool,
    /// The last request for tasks has brought none.
    is_starved: bool,
    /// A failure that the leader counts is not committed yet.
    is_paused: bool,
    /// Set once no further task is to start.
    exit_code: Option<i32>,
    round: u32,
    /// Each answer covers all leases that are held. This clock goes on while the machine is suspended.
    trusted_until: SystemTime,
}

struct Running {
    lease: Lease,
    since: Instant,
    is_cancelled: bool,
}

struct Finished {
    lease: Lease,
    at: Instant,
    entry: Entry,
}

impl State {
    fn is_trusted(&self) -> bool {
        self.trusted_until.duration_since(SystemTime::now()).is_ok_and(|left| left <= TRUST)
    }

    fn is_cancelled(&self) -> bool {
        self.running.as_ref().is_none_or(|running| running.is_cancelled)
    }

    fn is_congested(&self) -> bool {
        self.backlog_bytes > MAX_BACKLOG_BYTES
    }

    fn wants_tasks(&self) -> bool {
        let is_held_up = self.is_paused || self.is_congested();
        self.running.is_none() && self.waiting.is_empty() && self.exit_code.is_none() && !is_held_up
    }

    fn holding(&self) -> Vec<Lease> {
        let committing = self.committing.iter().map(|ended| ended.lease);
        let finished = self.finished.iter().map(|finished| finished.lease);
        let running = self.running.iter().map(|running| running.lease);
        committing
            .chain(finished)
            .chain(running)
            .chain(self.waiting.iter().map(|(lease, _)| *lease))
            .collect()
    }

    fn give_back(&mut self) {
        self.has_given_back |= !self.waiting.is_empty();
        self.waiting.clear();
    }

    fn leave(&mut self) {
        self.exit_code.get_or_insert(0);
        self.give_back();
    }

    fn cancel(&mut self) {
        if let Some(running) = &mut self.running {
            running.is_cancelled = true;
            sys::raise_sigchld();
        }
    }

    fn revoke(&mut self, revoked: &[Lease]) {
        self.waiting.retain(|(lease, _)| !revoked.contains(lease));
        self.committing.retain(|ended| !revoked.contains(&ended.lease));
        let dropped = self.finished.extract_if(.., |finished| revoked.contains(&finished.lease));
        self.backlog_bytes -= dropped.map(|finished| finished.entry.bytes()).sum::<usize>();
        self.is_paused &= !(self.finished.is_empty() && self.committing.is_empty());
        if self.running.as_ref().is_some_and(|running| revoked.contains(&running.lease)) {
            self.cancel();
        }
    }

    /// The time from one request to the next.
    fn interval(&self, age: Option<Duration>) -> Duration {
        let is_over = self.exit_code.is_some() && self.holding().is_empty();
        if is_over || self.has_given_back || !self.ended.is_empty() {
            Duration::ZERO
        } else if self.wants_tasks() {
            if self.is_starved { STARVED_INTERVAL } else { Duration::ZERO }
        } else if age.is_none_or(|age| age < YOUNG) {
            YOUNG_INTERVAL
        } else {
            INTERVAL
        }
    }
}

impl Ledger {
    pub const fn new() -> Self {
        let state = State {
            waiting: VecDeque::new(),
            running: None,
            finished: Vec::new(),
            committing: Vec::new(),
            ended: Vec::new(),
            backlog_bytes: 0,
            recent: 0,
            recent_micros: 0,
            has_given_back: false,
            is_starved: false,
            is_paused: false,
            exit_code: None,
            round: 0,
            trusted_until: SystemTime::UNIX_EPOCH,
        };
        Self { state: Mutex::new(state), changed: Condvar::new() }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait<'a>(&self, state: MutexGuard<'a, State>, timeout: Duration) -> MutexGuard<'a, State> {
        self.changed.wait_timeout(state, timeout).unwrap_or_else(PoisonError::into_inner).0
    }

    /// Waits for a task, which then counts as running.
    pub fn begin(&self) -> (Lease, Task) {
        let mut state = self.lock();
        loop {
            if let Some((lease, task)) = state.waiting.pop_front() {
                state.running = Some(Running { lease, since: Instant::now(), is_cancelled: false });
                return (lease, task);
            }
            state = self.wait(state, Duration::MAX);
        }
    }

    /// Whether the running task must end without a record. SIGCHLD announces that.
    pub fn is_cancelled(&self) -> bool {
        self.lock().is_cancelled()
    }

    /// Waits until the running task may write to the volume. `false` if it is cancelled.
    pub fn confirm(&self) -> bool {
        let mut state = self.lock();
        while !state.is_cancelled() && !state.is_trusted() {
            state = self.wait(state, Duration::MAX);
        }
        !state.is_cancelled()
    }

    /// Ends the running task.
    pub fn finish(&self, entry: Option<Entry>, condition: Condition, counts_failures: bool) {
        let mut state = self.lock();
        let Some(Running { lease, since, is_cancelled }) = state.running.take() else { return };
        if let Some(entry) = entry.filter(|_| !is_cancelled) {
            if counts_failures && entry.failure.is_some() {
                state.is_paused = true;
                state.give_back();
            }
            state.recent += 1;
            state.recent_micros += since.elapsed().as_micros() as u64;
            state.backlog_bytes += entry.bytes();
            state.finished.push(Finished { lease, at: Instant::now(), entry });
        }
        if condition == Condition::Spent {
            state.leave();
        }
        // Otherwise the other threads' timers are still right, and waking them would cost each task two switches.
        if state.waiting.is_empty() || state.finished.len() == 1 || state.is_congested() {
            self.changed.notify_all();
        }
    }

    /// The node has told the worker to stop.
    pub fn stop(&self) {
        let mut state = self.lock();
        state.exit_code = Some(crate::STOPPED);
        state.give_back();
        state.cancel();
        self.changed.notify_all();
    }

    /// Waits until a request is due. `answered` is when the last one that got an answer was sent.
    pub fn next_ask(&self, answered: Instant) -> Ask {
        let mut state = self.lock();
        loop {
            let age = state.running.as_ref().map(|running| running.since.elapsed());
            let patience = GIVE_BACK_AGE.saturating_sub(age.unwrap_or_default());
            if patience.is_zero() {
                state.give_back();
            }
            let left = state.interval(age).saturating_sub(answered.elapsed());
            if left.is_zero() {
                state.has_given_back = false;
                return Ask {
                    holding: state.holding(),
                    ended: state.ended.clone(),
                    wants_tasks: state.wants_tasks(),
                    finished: state.recent,
                    finished_micros: state.recent_micros,
                    running: state.running.as_ref().map(|running| Begun {
                        lease: running.lease,
                        micros: running.since.elapsed().as_micros() as u64,
                    }),
                };
            }
            let timeout = if state.waiting.is_empty() { left } else { left.min(patience) };
            state = self.wait(state, timeout);
        }
    }

    /// Takes in the answer to `ask`, with the tasks of its leases. Returns the exit code once nothing is left to do or report.
    pub fn settle(&self, ask: &Ask, sent: SystemTime, reply: &Reply, tasks: Vec<Task>) -> Option<i32> {
        let mut state = self.lock();
        let now = SystemTime::now();
        // An older answer has waited in the socket while the pod was frozen.
        if now < sent + PATIENCE {
            state.trusted_until = (sent + TRUST).max(now + LATE_TRUST);
        }
        state.ended.drain(..ask.ended.len());
        state.recent -= ask.finished;
        state.recent_micros -= ask.finished_micros;
        state.round = reply.round;
        state.is_starved = reply.leases.is_empty() && (ask.wants_tasks || state.is_starved);
        state.waiting.extend(reply.leases.iter().copied().zip(tasks));
        state.revoke(&reply.revoked);
        if reply.is_dismissed || state.exit_code.is_some() {
            state.leave();
        }
        self.changed.notify_all();
        state.exit_code.filter(|_| ask.holding.is_empty() && reply.leases.is_empty())
    }

    /// Waits until a commit is due and permitted. Returns its entries and the round.
    pub fn next_commit(&self) -> (Vec<Entry>, u32) {
        let mut state = self.lock();
        loop {
            let is_urgent =
                state.is_starved || state.is_paused || state.exit_code.is_some() || state.is_congested();
            let delay = if is_urgent { Duration::ZERO } else { COMMIT_AGE };
            let oldest = state.finished.first().filter(|_| state.is_trusted());
            let left = oldest.map_or(Duration::MAX, |oldest| delay.saturating_sub(oldest.at.elapsed()));
            if left.is_zero() {
                break;
            }
            state = self.wait(state, left);
        }
        let split = |Finished { lease, entry, .. }| {
            (Ended { lease, failure: entry.failure, peak_bytes: entry.peak_bytes }, entry)
        };
        let (committing, entries) = mem::take(&mut state.finished).into_iter().map(split).unzip();
        state.committing = committing;
        (entries, state.round)
    }

    /// These entries of [`Self::next_commit`] are durable.
    pub fn committed(&self, entries: &[Entry]) {
        let mut state = self.lock();
        let committed = mem::take(&mut state.committing);
        state.ended.extend(committed);
        state.is_paused &= !state.finished.is_empty();
        state.backlog_bytes -= entries.iter().map(Entry::bytes).sum::<usize>();
        self.changed.notify_all();
    }
}
