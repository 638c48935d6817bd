//! The stored results that a run can rely on.
//!
//! A marker in a shared volume is not enough: a pod fails after its command has succeeded if its files could not be stored.

use super::batch::journal::{End, Failure};
use super::batch::store::{Batches, Found};
use super::inputs::Source;
use super::plan::{Plan, Reduce, Task};
use super::preflight::has_quorum;
use super::store::{Seal, Store, Stored};
use super::volumes::Volumes;
use super::workflow::{self, State};
use crate::connection::RequestError;
use anyhow::Result;
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_client_base::workflow::{Client, WORKFLOWS};
use gaggle_workflow::record::Phase;
use std::cell::{Ref, RefCell};
use std::collections::{HashMap, HashSet};
use std::rc::Rc;
use std::time::Duration;

/// Requests at a time.
const PARALLEL: usize = 8;

/// How a task of a batch ended: its run time, or its last failure.
pub type Outcome = Result<Duration, Failure>;
/// By workflow and key.
pub type Outcomes = HashMap<String, HashMap<String, Outcome>>;

pub struct Cache<'a> {
    client: &'a Client,
    plan: &'a Plan,
    volumes: &'a Volumes<'a>,
    pub store: Store<'a>,
    pub batches: Batches<'a>,
    results: RefCell<HashMap<String, Rc<Stored>>>,
    /// Results of other clusters in the output directory. They were downloaded later than any of this cluster, and so
    /// come first.
    adopted: RefCell<HashMap<String, Rc<Stored>>>,
    outcomes: RefCell<Outcomes>,
    /// Keys of tasks whose input in a volume changed before their result was accepted.
    outdated: RefCell<HashSet<String>>,
    /// Keys whose broken seal was reported.
    damaged: RefCell<HashSet<String>>,
}

impl<'a> Cache<'a> {
    pub fn new(client: &'a Client, plan: &'a Plan, volumes: &'a Volumes<'a>, store: Store<'a>) -> Self {
        Self {
            client,
            plan,
            volumes,
            batches: store.batches(plan),
            store,
            results: RefCell::default(),
            adopted: RefCell::default(),
            outcomes: RefCell::default(),
            outdated: RefCell::default(),
            damaged: RefCell::default(),
        }
    }

    pub fn get(&self, key: &str) -> Option<Rc<Stored>> {
        self.adopted.borrow().get(key).or(self.results.borrow().get(key)).cloned()
    }

    pub fn adopt(&self, stored: Stored) {
        self.adopted.borrow_mut().insert(stored.key.clone(), stored.into());
    }

    pub fn result_of(&self, task: &Task) -> Option<Rc<Stored>> {
        task.keys().find_map(|key| self.get(key))
    }

    pub fn is_outdated(&self, key: &str) -> bool {
        self.outdated.borrow().contains(key)
    }

    /// The reduce step, if `workflow` produces the results that are missing.
    pub fn reduce(&self, workflow: &str) -> Option<Reduce> {
        let results = self.results.borrow();
        let adopted = self.adopted.borrow();
        let find = |task: &Task| task.keys().find_map(|key| adopted.get(key).or(results.get(key)));
        let mut reduce = self.plan.reduce(|task| match find(task) {
            Some(stored) => (&stored.key, &stored.workflow),
            None => (&task.key, workflow),
        })?;
        let used = self.plan.tasks.iter().filter_map(find);
        let elsewhere = used.filter(|stored| stored.packed.is_some() || stored.local.is_some());
        reduce.elsewhere = elsewhere.map(|stored| (stored.key.clone(), stored.clone())).collect();
        // The list then differs from that of a run with another output directory.
        if !adopted.is_empty() {
            reduce.list.clone_from(&reduce.key);
        }
        Some(reduce)
    }

    pub fn outcomes(&self) -> Ref<'_, Outcomes> {
        self.outcomes.borrow()
    }

    /// Takes in what the journals of batches have gained. Adds the keys that have succeeded to `succeeded`.
    pub async fn read_journals(&self, succeeded: &mut Vec<String>) -> Result<()> {
        let take = |Found { workflow, mtime_ns, record }| {
            let Some(task) = self.plan.task(&record.key) else { return };
            let outcome = match record.end {
                End::Packed { suffix, content } => {
                    let stored = Stored::from_journal(task, &workflow, mtime_ns, &suffix, content);
                    self.results.borrow_mut().entry(record.key.clone()).or_insert(stored.into());
                    Ok(record.took)
                }
                End::Stored => Ok(record.took),
                End::Failed(failure) => Err(failure),
            };
            let is_ok = outcome.is_ok();
            let earlier =
                self.outcomes.borrow_mut().entry(workflow).or_default().insert(record.key.clone(), outcome);
            // A journal may repeat a line.
            succeeded.extend((is_ok && !matches!(earlier, Some(Ok(_)))).then_some(record.key));
        };
        self.batches.read_new(take).await
    }

    /// The result of the reduce step over the present results.
    pub fn reduced(&self) -> Option<Rc<Stored>> {
        self.get(&self.reduce("")?.key)
    }

    /// Takes in what the volume has gained.
    pub async fn refresh(&self) -> Result<()> {
        self.admit(self.store.list(|key| self.plan.task(key).is_some() && self.get(key).is_none()).await?)
            .await?;
        self.read_journals(&mut Vec::new()).await?;
        match self.reduce("").filter(|reduce| self.get(&reduce.key).is_none()) {
            Some(reduce) => self.admit(Vec::from_iter(self.store.get(&reduce.key).await?)).await,
            None => Ok(()),
        }
    }

    /// Takes in the results of tasks of `workflow` that have succeeded.
    pub async fn collect(&self, keys: &[&str], workflow: &str) -> Result<()> {
        let unpacked = keys.iter().filter(|key| self.get(key).is_none_or(|stored| stored.packed.is_none()));
        stream::iter(unpacked)
            .map(Ok)
            .try_for_each_concurrent(PARALLEL, |key| self.collect_one(key, workflow))
            .await
    }

    async fn collect_one(&self, key: &str, workflow: &str) -> Result<()> {
        match self
            .store
            .get(key)
            .await?
            .filter(|stored| stored.workflow == workflow && stored.seal() != Seal::Broken)
        {
            Some(stored) => self.accept(stored, true).await,
            None => Ok(()),
        }
    }

    /// Removes results from the volume.
    pub async fn discard(&self, keys: Vec<&str>) -> Result<()> {
        self.batches.discard(&keys.iter().copied().collect()).await?;
        let present = keys.into_iter().filter(|key| {
            self.results.borrow_mut().remove(*key).is_some_and(|stored| stored.packed.is_none())
        });
        stream::iter(present).map(Ok).try_for_each_concurrent(PARALLEL, |key| self.store.discard(key)).await
    }

    async fn admit(&self, found: Vec<Stored>) -> Result<()> {
        let can_write = !self.store.is_shared() || has_quorum(self.client).await?;
        let mut workflows = HashMap::new();
        let mut accepted = Vec::new();
        for stored in found {
            if stored.seal() == Seal::Broken {
                let name =
                    self.plan.task(&stored.key).map_or("--reduce".into(), |task| task.item.to_string());
                if self.damaged.borrow_mut().insert(stored.key.clone()) {
                    eprintln!(
                        "Warning: the stored result of {name} was changed in the volume, and is not used"
                    );
                }
                continue;
            }
            if self.store.is_shared()
                && stored.seal() == Seal::Missing
                && !workflows.contains_key(&stored.workflow)
            {
                workflows.insert(stored.workflow.clone(), self.states(&stored.workflow).await?);
            }
            let state = workflows.get(&stored.workflow).and_then(|states| states.get(&stored.key));
            match state.filter(|_| stored.seal() == Seal::Missing).map(|state| state.phase) {
                None | Some(Phase::Succeeded) => accepted.push(stored),
                Some(phase) if phase.is_failure() && can_write => self.store.discard(&stored.key).await?,
                Some(_) => {}
            }
        }
        stream::iter(accepted)
            .map(Ok)
            .try_for_each_concurrent(PARALLEL, |stored| self.accept(stored, can_write))
            .await
    }

    /// Empty if the workflow was deleted.
    async fn states(&self, name: &str) -> Result<HashMap<String, State>> {
        match self.client.get(WORKFLOWS, name).await {
            Err(error) if error.downcast_ref().is_some_and(RequestError::is_not_found) => Ok(HashMap::new()),
            workflow => Ok(workflow::states(&workflow?)),
        }
    }

    async fn accept(&self, stored: Stored, can_write: bool) -> Result<()> {
        if stored.seal() == Seal::Missing && can_write {
            if self.has_input_changed(&stored.key).await? {
                self.outdated.borrow_mut().insert(stored.key.clone());
                return self.store.discard(&stored.key).await;
            }
            self.store.seal(&stored).await?;
        }
        self.results.borrow_mut().insert(stored.key.clone(), stored.into());
        Ok(())
    }

    /// A task reads a file in a volume where it is, so that file may no longer be the one in its key.
    async fn has_input_changed(&self, key: &str) -> Result<bool> {
        let input = self.plan.task(key).and_then(|task| task.item.input.as_deref());
        let Some(Source::Volume(file)) = input.map(|input| &input.source) else { return Ok(false) };
        let path = self.volumes.root(&file.volume)?.join(&file.path);
        Ok(path.versions(&path.list(0).await?).await?.first() != Some(&file.content))
    }
}
