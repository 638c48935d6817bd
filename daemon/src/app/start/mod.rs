//! Start-up: each subsystem is started by a module of its own, and this one gives the order.

mod api;
mod cluster;
mod workloads;

use super::facts::Offer;
use super::power::Power;
use super::{Daemon, Milestone, storage};
use crate::guard::{Guard, agent_dir};
use crate::node::datadir::DataDir;
use crate::node::keys;
use crate::node::options::NodeKind;
use crate::node::options::UpOptions;
use crate::node::owner;
use cluster::Cluster;
use gaggle_gossip::identity::ClusterKey;
use gaggle_sched::confinement::CONFINED_LABEL;
use gaggle_sched::controller::node::GUEST_LABEL;
use gaggle_sched::storage::DEFAULT_MEMORY_CAP_LABEL;
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::sync::watch;
use workloads::Workloads;

const CONFINED: &str =
    "this node is confined: it refuses pods that would touch this machine (--confine=false allows them)";

/// What every subsystem starts from.
struct Setup<'a> {
    options: &'a UpOptions,
    dir: &'a DataDir,
    key: &'a ClusterKey,
    /// See [`crate::node::keys::label`].
    label: &'a str,
    started_ms: u64,
    report: &'a (dyn Fn(Milestone) + Sync),
}

impl Setup<'_> {
    fn node(&self) -> String {
        self.options.name.to_string()
    }
}

impl Daemon {
    pub(super) async fn start(
        options: UpOptions,
        dir: DataDir,
        key: ClusterKey,
        guard: Guard,
        report: &(dyn Fn(Milestone) + Sync),
    ) -> anyhow::Result<Self> {
        let started_ms = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_millis() as u64);
        let label = &keys::label(&options.data_dir, &key)?;
        let setup = Setup { options: &options, dir: &dir, key: &key, label, started_ms, report };

        // Bind what can fail before other nodes hear of this one.
        let endpoint = api::Endpoint::bind(&setup)?;
        let (cluster, events) = Cluster::start(&setup).await?;
        let workloads = Workloads::start(&setup, &cluster, &endpoint, &guard).await?;
        let api = endpoint.serve(&setup, &cluster, &workloads)?;
        workloads.spawn_tasks(&setup, &cluster);
        let tending = super::janitor::tend_forever(
            cluster.view.clone(),
            cluster.consensus.clone(),
            options.data_dir.clone(),
            api.stop.clone(),
        );
        gaggle_common::tasks::spawn_forever("map upkeep", tending);
        cluster.spawn_tasks(&setup, api.certificate.authority().certificate_pem().into(), events);

        let mut offer = Offer::new(&options, started_ms, api.port);
        offer.labels.extend(storage::labels(|problem| report(Milestone::Problem(problem))));
        let runs_workers = gaggle_agent::can_run_workers(&agent_dir(&options.data_dir));
        offer.labels.entry(gaggle_worker::NODE_LABEL.into()).or_insert(runs_workers.to_string());
        offer.labels.extend((options.kind == NodeKind::Guest).then(|| (GUEST_LABEL.into(), "true".into())));
        offer
            .labels
            .extend(options.memory.is_none().then(|| (DEFAULT_MEMORY_CAP_LABEL.into(), "true".into())));
        if options.confinement.is_confined() {
            offer.labels.insert(CONFINED_LABEL.into(), "true".into());
            report(Milestone::Step(CONFINED.into()));
        }
        let owner = owner::watch();
        let power =
            Power::watch(setup.node(), cluster.view.clone(), owner.clone(), workloads.availability.clone());
        Ok(Self {
            options,
            dir: dir.into(),
            guard: Some(guard),
            _threads: cluster.threads,
            transport: cluster.transport,
            membership: cluster.membership,
            view: cluster.view,
            intent: cluster.intent,
            consensus: cluster.consensus,
            rekey: cluster.rekey,
            key_problems: cluster.key_problems,
            agent: workloads.agent,
            storage: workloads.storage,
            network: workloads.network,
            owner,
            power,
            availability: workloads.availability,
            sleep_request: watch::Sender::default(),
            offer: watch::Sender::new(offer),
            certificate: api.certificate,
            leave: api.leave,
            stop_writes: api.leaving,
            stop_api: api.stop,
            api: api.task,
        })
    }
}
