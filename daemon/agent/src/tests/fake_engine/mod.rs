//! The loop with an engine in memory: what must hold whatever an engine is.

mod admission;
mod confinement;
mod hooks;
mod identities;
mod images;
mod network;
mod ownership;
mod pods;
mod pressure;
mod starts;
mod volumes;
mod workers;
mod yielding;

use super::group::{Group, NODE, NoPeers, within};
use crate::engine::Engine;
use crate::engine::fake::FakeEngine;
use crate::shell::Connector;
use crate::{Agent, AgentConfig, ImagePeers};
use futures::FutureExt;
use gaggle_base::boottime::boottime_ms;
use gaggle_sched::confinement::Confinement;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::sync::watch;

struct Bench {
    confinement: Confinement,
    group: Group,
    engine: FakeEngine,
    agent: Agent,
    current: watch::Sender<bool>,
    heard: watch::Sender<u64>,
    dir: tempfile::TempDir,
    storage: Arc<volumes::FakeStorage>,
}

fn bench_with(peers: Arc<dyn ImagePeers>) -> Bench {
    bench_as(Confinement::Unconfined, peers)
}

fn bench_as(confinement: Confinement, peers: Arc<dyn ImagePeers>) -> Bench {
    let (group, engine) = (Group::default(), FakeEngine::default());
    engine.add_image("app:1");
    let dir = tempfile::tempdir().unwrap();
    let ((current, _), (heard, _)) = (watch::channel(true), watch::channel(boottime_ms()));
    let storage = Arc::new(volumes::FakeStorage::new());
    let dependencies = group.dependencies(current.subscribe(), heard.subscribe(), peers);
    let agent = start(&engine, &dir, dependencies, storage.clone(), confinement);
    Bench { confinement, group, engine, agent, current, heard, dir, storage }
}

fn bench() -> Bench {
    bench_with(Arc::new(NoPeers))
}

fn start(
    engine: &FakeEngine,
    dir: &tempfile::TempDir,
    dependencies: crate::Dependencies,
    storage: Arc<volumes::FakeStorage>,
    confinement: Confinement,
) -> Agent {
    let config = AgentConfig { confinement, ..super::group::config("lab", dir.path()) };
    let engine = engine.clone();
    let connector: Connector = Arc::new(move || {
        let engine = engine.clone();
        async move {
            engine.ping().await?;
            Ok(Arc::new(engine) as Arc<dyn Engine>)
        }
        .boxed()
    });
    Agent::start_with(config, crate::Dependencies { storage: Some(storage), ..dependencies }, connector)
}

impl Bench {
    fn restart(&mut self) {
        self.restart_with(|usual| usual);
    }

    fn restart_with(&mut self, change: impl FnOnce(crate::Dependencies) -> crate::Dependencies) {
        let usual =
            self.group.dependencies(self.current.subscribe(), self.heard.subscribe(), Arc::new(NoPeers));
        self.agent = start(&self.engine, &self.dir, change(usual), self.storage.clone(), self.confinement);
    }

    async fn until_engine(&self, what: &str, wanted: impl Fn(&FakeEngine) -> bool) {
        within(what, async {
            while !wanted(&self.engine) {
                tokio::task::yield_now().await;
            }
        })
        .await;
    }
}

fn one(image: &str) -> Value {
    json!({"containers": [{"name": "main", "image": image}]})
}

/// A pod of `app:1` with this restart policy.
fn with_policy(policy: &str) -> Value {
    let mut spec = one("app:1");
    spec["restartPolicy"] = json!(policy);
    spec
}

fn reason(status: &Value) -> &Value {
    &status["containerStatuses"][0]["state"]["waiting"]["reason"]
}

fn identity(image: &str) -> Value {
    let mut spec = one(image);
    spec["terminationGracePeriodSeconds"] = json!(30);
    spec
}

impl Bench {
    /// A pod of which at most one may run in the whole cluster.
    fn single(&self, name: &str) {
        self.group.pod(name, identity("app:1"));
        self.group.change(name, |pod| {
            pod["metadata"]["annotations"] = json!({"gaggle.dev/at-most-once": "true"});
        });
    }

    fn runs(&self, name: &str) -> bool {
        let ids = self.engine.ids(name, "main");
        let state = self.engine.state();
        ids.iter().any(|id| matches!(state.containers[id].state, crate::engine::RunState::Running { .. }))
    }

    fn starts(&self, name: &str) -> usize {
        let start = format!("start gaggle_main_{name}_");
        self.engine.state().calls.iter().filter(|call| call.starts_with(&start)).count()
    }
}
