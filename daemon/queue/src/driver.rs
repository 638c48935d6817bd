//! Keeps one queue in step with its volume, its pods and its pool.

use crate::core::{self, Exit, Node, Surroundings, Uid};
use crate::run::{Readers, Run, avoided_by, locked};
use crate::volume::{Directory, Error, NODES, node_and_round};
use gaggle_sched::controller::DISRUPTION_TARGET;
use gaggle_sched::scheduler::outranked_since;
use gaggle_sched::state::{Key, Propose, Resource, Store};
use gaggle_worker::journal::{End, Record};
use gaggle_workflow::pool::{Demand, Pool, failure_of};
use gaggle_workflow::task::Report;
use k8s_openapi::api::core::v1::{Node as NodeObject, Pod};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const QUOTAS: Resource = Resource::fixed("resourcequotas");
const TICK: Duration = Duration::from_millis(100);
/// Nodes and the pods of others are looked at this often.
const SURVEY_EVERY: Duration = Duration::from_secs(1);
/// How long a new leader waits for running workers to say what they hold. One that is frozen cannot.
const HEARD_WITHIN: Duration = Duration::from_secs(5);
/// Bounds the leader's memory for one Workflow, and for the readers of inputs.
const MAX_TASKS: usize = 1_000_000;

pub(crate) struct Driver {
    pub key: Key,
    pub run: Arc<Run>,
    pub directory: Directory,
    pub propose: Arc<dyn Propose>,
    pub readers: Readers,
}

impl Driver {
    /// Returns once the pool has ended.
    pub(crate) async fn drive(mut self) {
        let mut is_open = false;
        let mut surveyed: Option<(Instant, Surroundings)> = None;
        let mut published = Instant::now();
        loop {
            let view = self.directory.view.clone();
            let Some(pool) = view.read(|store| self.pool(store)) else { return };
            let outcome = self.catch_up(&pool, &mut is_open).await;
            let surroundings = match surveyed.take().filter(|(at, _)| at.elapsed() < SURVEY_EVERY) {
                Some(recent) => recent,
                None => (Instant::now(), view.read(|store| self.survey(store, &pool))),
            };
            let surroundings = surveyed.insert(surroundings).1.clone();
            let (mut demand, report) = self.review(surroundings, &pool, outcome.as_ref().err());
            self.run.changed.notify_waiters();
            // What is not known yet would look like nothing done, and no work left.
            if !is_open {
                demand = Demand { message: demand.message, total: demand.total, ..pool.demand.clone() };
            }
            let write = view.read(|store| {
                let pool = self.pool(store).filter(|pool| !pool.has_report)?;
                let is_due =
                    report.is_some() || core::is_due(&demand, &pool.demand, pool.open, published.elapsed());
                is_due.then(|| Pool::update(store, &self.key, demand, report))?
            });
            // After a conflict or an outage, the next round decides again.
            if let Some(write) = write
                && matches!(self.propose.propose(write.into()).await, Ok(Ok(_)))
            {
                published = Instant::now();
            }
            match outcome {
                Ok(()) => _ = timeout(TICK, self.run.has_ended.notified()).await,
                Err(_) => sleep(SURVEY_EVERY).await,
            }
        }
    }

    fn pool(&self, store: &Store) -> Option<Pool> {
        Pool::of(store, &self.key).filter(|pool| pool.round == self.run.round)
    }

    fn review(
        &self,
        surroundings: Surroundings,
        pool: &Pool,
        error: Option<&Error>,
    ) -> (Demand, Option<Report>) {
        let mut queue = locked(&self.run.queue);
        let surroundings =
            Surroundings { is_suspended: pool.is_suspended || pool.has_report, ..surroundings };
        let demand = queue.review(surroundings, self.run.now());
        let message = error.map(ToString::to_string).or(demand.message);
        let demand = Demand { message, ..demand };
        let damage = error.filter(|error| matches!(error, Error::Damaged(_)));
        (
            demand,
            damage
                .map(|error| Report { error: Some(error.to_string()), ..Report::default() })
                .or(queue.report()),
        )
    }

    /// Takes in new parts and workers, and the workers that have ended. The journals are read only once the running workers have
    /// been heard, since until then they may have reported to the old leader.
    async fn catch_up(&mut self, pool: &Pool, is_open: &mut bool) -> Result<(), Error> {
        self.read_parts().await?;
        self.run.is_loaded.store(true, Ordering::SeqCst);
        let is_silent = self.directory.view.read(|store| self.add_workers(store, pool));
        if !*is_open && (!is_silent || self.run.began.elapsed() > HEARD_WITHIN) {
            pool.demand.running.iter().for_each(|running| locked(&self.run.queue).expect(running));
            for (node, round) in self.directory.writers().iter().filter_map(|name| node_and_round(name)) {
                self.read_journal(&node, round).await?;
            }
            locked(&self.run.queue).open();
            *is_open = true;
        }
        let workers = locked(&self.run.workers).clone();
        for (uid, (pod, node)) in workers {
            let Some(exit) = self.directory.view.read(|store| exit_of(store, &pod, &uid)) else { continue };
            // The volume refuses the writes of a pod that has ended, so the journal has all of them.
            if locked(&self.run.queue).may_have_unreported(&uid) {
                self.read_journal(&node, self.run.round.1).await?;
            }
            locked(&self.run.queue).remove_worker(&uid, exit, self.run.now());
            locked(&self.run.workers).remove(&uid);
        }
        Ok(())
    }

    async fn read_parts(&self) -> Result<(), Error> {
        if locked(&self.run.queue).has_all_parts() {
            return Ok(());
        }
        let mut new = self.directory.parts();
        new.retain(|index| locked(&self.run.queue).lacks_part(*index));
        for index in new {
            let Some(tasks) = self.directory.part(index).await? else { continue };
            let mut queue = locked(&self.run.queue);
            if queue.len() + tasks.len() > MAX_TASKS {
                return Err(Error::Damaged(gaggle_worker::paths::part(index)));
            }
            let mut inputs = locked(&self.run.inputs);
            let mut readers = locked(&self.readers);
            if readers.len() > MAX_TASKS {
                readers.clear();
            }
            let tasks = tasks.into_iter().map(|(mut task, input)| {
                task.home.reader = input.and_then(|input| readers.get(&input).cloned());
                inputs.extend(input.map(|input| ((index, task.offset), input)));
                task
            });
            queue.add_part(index, tasks.collect());
        }
        Ok(())
    }

    /// Failures count only in the round in which they happened, so a user's retry runs those tasks again.
    async fn read_journal(&mut self, node: &Node, round: u32) -> Result<(), Error> {
        let run = &self.run;
        let take = |record: Record| {
            if round == run.round.1 || !matches!(record.end, End::Failed(_)) {
                locked(&run.queue).add_record(&record, node, run.now());
            }
        };
        self.directory.read_journal(&gaggle_worker::paths::files_of(node, round), take).await
    }

    /// Returns whether one of them has yet to be heard.
    fn add_workers(&self, store: &Store, pool: &Pool) -> bool {
        let mut is_silent = false;
        for key in &pool.pods {
            let Some(pod) = store.get(key).filter(|pod| !pod.is_finished() && pod.node().is_some()) else {
                continue;
            };
            self.run.add_worker(key, pod);
            is_silent |= !locked(&self.run.queue).has_heard(&Uid::from(pod.uid()));
        }
        is_silent
    }

    fn survey(&self, store: &Store, pool: &Pool) -> Surroundings {
        let nodes_with = |wanted: &str| {
            let is_wanted = |node: Arc<NodeObject>| {
                let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
                conditions.any(|condition| condition.type_ == "Ready" && condition.status == wanted)
            };
            let nodes = store.list(&NODES, None).filter(|(_, node)| node.typed().is_some_and(is_wanted));
            nodes.map(|(key, _)| key.name.into()).collect()
        };
        let running = pool.pods.iter().find(|key| store.get(key).is_some_and(|pod| pod.node().is_some()));
        let rival = running.and_then(|pod| outranked_since(store, pod));
        Surroundings {
            ready: nodes_with("True"),
            silent: nodes_with("Unknown"),
            has_quota: store.list(&QUOTAS, Some(&self.key.namespace)).next().is_some(),
            avoided: store.get(&self.key).map(|workflow| avoided_by(workflow)).unwrap_or_default(),
            is_suspended: false,
            rival_age: rival.map(|since| gaggle_base::now().0.duration_since(since.0).unsigned_abs()),
        }
    }
}

/// `None` while the pod can still write.
fn exit_of(store: &Store, key: &Key, uid: &str) -> Option<Exit> {
    let Some(object) = store.get(key).filter(|pod| pod.uid() == uid) else { return Some(Exit::Blameless) };
    let pod = object.is_finished().then(|| object.typed::<Pod>())??;
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let is_disrupted =
        conditions.any(|condition| condition.type_ == DISRUPTION_TARGET && condition.status == "True");
    let has_failed = object.phase() == "Failed" && !is_disrupted && !object.is_terminating();
    Some(if has_failed { Exit::Failed(failure_of(object)) } else { Exit::Blameless })
}
