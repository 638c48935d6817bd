//! Start-up of what runs pods: the pod network, storage, the agent, and their services to other nodes.

use super::Setup;
use super::api::Endpoint;
use super::cluster::Cluster;
use crate::app::watches::derived;
use crate::app::{Milestone, network, notes, sharing, sleep, storage};
use crate::control;
use crate::guard::{Guard, agent_dir};
use crate::remote::{self, ClusterImages, ClusterPods, ClusterQueues};
use axum::Router;
use gaggle_agent::engine::{Caps, Processes};
use gaggle_agent::{Agent, AgentConfig, ApiPlace};
use gaggle_common::tasks::spawn_forever;
use std::sync::Arc;
use tokio::sync::watch;

pub(crate) struct Workloads {
    pub network: network::Service,
    pub storage: storage::Service,
    pub agent: Agent,
    pub images: ClusterImages,
    pub pods: Arc<ClusterPods>,
    pub availability: watch::Receiver<sharing::Availability>,
    /// For volumes, artifacts, pausing and usage.
    pub routes: Router,
}

impl Workloads {
    pub(super) async fn start(
        setup: &Setup<'_>,
        cluster: &Cluster,
        api: &Endpoint,
        guard: &Guard,
    ) -> anyhow::Result<Self> {
        let Setup { options, dir, .. } = *setup;
        let Cluster { transport, data_port, membership, view, consensus, events, .. } = cluster;
        let node = setup.node();
        let peer = transport.local().to_string();

        let own = (transport.local(), api.address);
        let network = if options.is_private {
            network::Service::absent()
        } else {
            let events = events.clone();
            network::Service::start(options, own, view, membership, data_port, events).await?
        };
        if network.network.as_ref().is_none_or(|network| network.outage().is_some()) {
            let problems = network.problems.borrow().clone();
            problems.into_iter().for_each(|problem| (setup.report)(Milestone::Problem(problem)));
        }
        let nodes = storage::Nodes::new(view, membership, consensus, data_port);
        let (store, mounts) = storage::start(nodes, consensus, (&node, &peer), dir, events.clone())?;

        let images = ClusterImages {
            transport: transport.clone(),
            membership: membership.clone(),
            data_port: data_port.clone(),
        };
        let pause = control::pause::PauseState::load(node.clone(), dir.path("pause.json"));
        let queues = Arc::new(ClusterQueues::start(view, transport, consensus, store.clone())?);
        let dependencies = gaggle_agent::Dependencies {
            view: view.clone(),
            current: derived(consensus.status.clone(), |status| status.current),
            heard: guard.pass_on(consensus.led.clone()).await,
            propose: consensus.propose_for_agent(),
            peers: Arc::new(images.clone()),
            tokens: cluster.tokens.clone(),
            storage: Some(mounts.clone()),
            queues: Some(queues.clone()),
            network: network.network.as_ref().map(gaggle_network::Network::pods),
        };
        let agent = Agent::start(agent_config(setup, api), dependencies);
        agent.identify(peer);
        agent.set_workflow_loopback(options.workflow_loopback);
        let policy = (options.share, options.sleep_after.is_some());
        let availability = sharing::watch(policy, pause.pause.subscribe(), agent.clone()).await;
        images.serve(agent.clone())?;

        let pods = Arc::new(ClusterPods {
            node,
            agent: agent.clone(),
            transport: transport.clone(),
            membership: membership.clone(),
        });
        let routes = gaggle_storage::routes(store.clone())
            .merge(gaggle_api::argo::artifact_routes(view.clone(), mounts.clone()))
            .merge(control::pause::routes(pause))
            .merge(control::tasks::routes(queues.reader.clone()))
            .merge(control::totals::routes(view.clone(), pods.clone()));
        let storage = storage::Service::new(store, mounts, pods.clone());
        Ok(Self { network, storage, agent, images, pods, availability, routes })
    }

    pub(super) fn spawn_tasks(&self, setup: &Setup<'_>, cluster: &Cluster) {
        let Cluster { transport, view, consensus, .. } = cluster;
        let agent = &self.agent;
        spawn_forever("log server", remote::serve_logs(transport.clone(), agent.clone()));
        spawn_forever("stream server", remote::serve_streams(transport.clone(), agent.clone()));
        spawn_forever("usage server", remote::serve_usage(transport.clone(), agent.clone()));
        spawn_forever("totals server", remote::serve_totals(transport.clone(), agent.clone()));
        spawn_forever("waking for pods", sleep::wake_neighbours_forever(view.clone(), setup.node()));
        let store = self.storage.store.clone();
        spawn_forever(
            "waking for data",
            sleep::wake_for_data_forever(view.clone(), consensus.clone(), store, setup.node()),
        );
        if let Some(events) = agent.take_notes() {
            spawn_forever(
                "pod events",
                notes::store_forever(view.clone(), consensus.propose.clone(), events, setup.node()),
            );
        }
    }
}

fn agent_config(setup: &Setup<'_>, api: &Endpoint) -> AgentConfig {
    let authority_pem = api.certificate.authority().certificate_pem().into();
    AgentConfig {
        caps: Some(Caps {
            cluster: setup.label.to_owned(),
            cpu_millis: setup.options.cpu.map(|cpu| cpu.0),
            memory_bytes: setup.options.memory.map(|memory| memory.0),
        }),
        processes: if setup.options.caps_processes { Processes::Capped } else { Processes::Unlimited },
        confinement: setup.options.confinement,
        is_personal: setup.options.is_private,
        node: setup.node(),
        cluster: setup.label.to_owned(),
        docker_host: Some(setup.options.docker_host.to_string()),
        dir: agent_dir(&setup.options.data_dir),
        dns: Vec::new(),
        dns_search: Vec::new(),
        api: Some(ApiPlace { listens: api.address, authority_pem }),
    }
}
