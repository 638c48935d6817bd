//! Carries out the requests of `http`, `resource` and `data` templates on the leader. A new leader repeats open ones.

mod data;
mod http;
mod resource;
mod slots;

use crate::state::ApiState;
use axum::Router;
use gaggle_base::network::PodNetwork;
use gaggle_base::web::{Client, Loopback, Origin, Waiting};
use gaggle_common::panics::contain_async;
use gaggle_common::tasks;
use gaggle_model::value::text;
use gaggle_sched::scheduler::Lead;
use gaggle_sched::state::{Key, Object, Store, Write};
use gaggle_workflow::action;
use gaggle_workflow::names::WORKFLOWS;
use gaggle_workflow::record::{Kind, NODES, Node};
use gaggle_workflow::task::{self, Report};
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use slots::Slots;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// What the requests of workflows are carried out with.
#[derive(Clone)]
pub struct Executor {
    state: ApiState,
    api: Router,
    network: Option<Arc<dyn PodNetwork>>,
    loopback: Loopback,
    slots: Arc<Slots>,
}

impl Executor {
    /// Without a pod network there are no Service names and no NetworkPolicies.
    pub fn new(state: ApiState, api: Router, network: Option<Arc<dyn PodNetwork>>) -> Self {
        Self { state, api, network, loopback: Loopback::Refused, slots: Arc::default() }
    }

    /// Sets whether `http` and `data` templates may reach this machine's loopback.
    pub fn with_loopback(self, loopback: Loopback) -> Self {
        Self { loopback, ..self }
    }

    /// Runs until the sender of `lead` is gone.
    pub async fn run(self, mut lead: watch::Receiver<Option<Lead>>) {
        while lead.wait_for(Option::is_some).await.is_ok() {
            tokio::select! {
                () = self.execute_all() => return,
                _ = lead.wait_for(Option::is_none) => {}
            }
        }
    }

    async fn execute_all(&self) {
        let state = &self.state;
        let (mut running, mut seen, mut changed) = (HashMap::new(), None, state.view.subscribe());
        loop {
            changed.mark_unchanged();
            let records: Vec<(Key, Option<Arc<Object>>)> = state.view.read(|store| {
                let keys: Vec<Key> = match seen.replace(store.seen()).map(|seen| store.changes_since(seen)) {
                    Some(Ok(changes)) => changes
                        .iter()
                        .map(|change| &change.key)
                        .filter(|key| key.resource == NODES)
                        .cloned()
                        .collect(),
                    _ => {
                        store.list(&NODES, None).map(|(key, _)| key).chain(running.keys().cloned()).collect()
                    }
                };
                keys.into_iter().map(|key| (key.clone(), store.get(&key).cloned())).collect()
            });
            for (key, record) in records {
                match record.filter(|record| {
                    record.value().get("request").is_some() && record.value().get("report").is_none()
                }) {
                    Some(record) => {
                        let work = self.clone().execute(key.clone(), record);
                        running.entry(key).or_insert_with(|| {
                            AbortOnDropHandle::new(tasks::spawn("workflow request", work))
                        });
                    }
                    None => _ = running.remove(&key),
                }
            }
            if changed.changed().await.is_err() {
                return;
            }
        }
    }

    async fn execute(self, key: Key, record: Arc<Object>) {
        let Some(node) = record.typed::<Node>() else { return };
        let Some(request) = &node.request else { return };
        let state = &self.state;
        let owners = &record.value()["metadata"]["ownerReferences"];
        let workflow = Key::new(WORKFLOWS, &key.namespace, text(&owners[0], "/name"));
        let waiting = Waiting::default();
        let run = async {
            if node.kind == Kind::Http {
                let _slot = self.slots.take(&workflow, &waiting).await;
                http::run(self.client(&key)?, request).await
            } else if node.kind == Kind::Data {
                let _slot = self.slots.take(&workflow, &waiting).await;
                data::run(&state.view, &key.namespace, self.client(&key)?, request, &waiting).await
            } else {
                state.view.read(|store| resource::check_account(store, &workflow, request))?;
                let id = format!("{}.{}", key.name, node.started);
                let api = self.api.clone();
                resource::Call { state, api, namespace: &key.namespace, request, owners, id }.run().await
            }
        };
        let ended = tokio::select! {
            ended = contain_async(&key.name, run) => ended,
            never = self.explain_waits(&key, &waiting) => match never {},
        };
        let report = match ended {
            Ok(report) => report,
            Err(panic) => {
                super::report_panic(state, &workflow, "workflow-executor", &panic).await;
                Err(format!("internal error: {panic}"))
            }
        };
        let report = report.unwrap_or_else(|why| Report { error: Some(why), ..Report::default() });
        self.commit(|store| action::report(store, &key, report.clone())).await;
    }

    /// A client that reaches what the step's pod would reach, if it had one on this node.
    fn client(&self, key: &Key) -> Result<Client, String> {
        let labels = self.state.view.read(|store| task::request_labels(store, key));
        let labels = Some(labels.ok_or("the workflow's records are incomplete: resubmit it")?);
        let pod = Pod {
            metadata: ObjectMeta { namespace: Some(key.namespace.clone()), labels, ..ObjectMeta::default() },
            spec: Some(PodSpec { node_name: Some(self.state.node.clone()), ..PodSpec::default() }),
            status: None,
        };
        let reach = self.network.clone().and_then(|network| network.reach(pod.into()));
        Ok(Client::new(Origin::Workflow(reach)).with_loopback(self.loopback))
    }

    /// Keeps the node's message equal to the reason why its request waits.
    async fn explain_waits(&self, key: &Key, waiting: &Waiting) -> std::convert::Infallible {
        let mut reason = waiting.subscribe();
        loop {
            let message = reason.borrow_and_update().clone();
            self.commit(|store| task::explain_wait(store, key, message.clone())).await;
            // The sender outlives this call.
            _ = reason.changed().await;
        }
    }

    /// Proposes a write until none is needed.
    async fn commit(&self, write: impl Fn(&Store) -> Option<Write>) {
        while let Some(write) = self.state.view.read(&write) {
            if !matches!(self.state.propose.propose(write.into()).await, Ok(Ok(_))) {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }
}
