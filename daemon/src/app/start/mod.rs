//! Opens the stored state and wires the daemon's parts together.

use super::facts::Offer;
use super::unused::MarkUsed;
use super::watches::{derived, lasting_quorum, runner_inputs};
use super::{
    Daemon, Milestone, MoreOptions, gossip_thread, network, notes, revocations, sharing, sleep, storage,
    workflows,
};
use crate::agent::engine::Caps;
use crate::agent::{Agent, AgentConfig, ApiPlace};
use crate::api::{self, ApiState};
use crate::control::{self, ControlState};
use crate::datadir::{DataDir, write_atomically};
use crate::flock::{self, Flock, FlockConfig, FlockDocuments};
use crate::guard::{Guard, agent_dir};
use crate::kubeconfig;
use crate::options::{UpOptions, admin_kubeconfig};
use crate::owner;
use crate::pki::{Authority, ServerCertificate};
use crate::remote::data_port::DataPort;
use crate::remote::{self, ClusterImages, FlockPods};
use crate::tokens::{AdminToken, Revocations, SigningKey, TokenKeeper};
use anyhow::Context;
use gaggle_gossip::identity::ClusterKey;
use gaggle_gossip::intent::{Intent, KubernetesLists};
use gaggle_gossip::membership::{Membership, MembershipConfig};
use gaggle_gossip::transport::{Transport, TransportConfig};
use gaggle_sched::controller::Settings;
use gaggle_sched::controller::token::SignTokens;
use gaggle_sched::runner;
use gaggle_sched::state::View;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;

/// Events about the electorate that wait to be stored; more are dropped, since the log has them too.
const NOTES_WAITING: usize = 64;

impl Daemon {
    pub(super) async fn start(
        options: UpOptions,
        more: MoreOptions,
        dir: DataDir,
        key: ClusterKey,
        guard: Guard,
        report: Arc<impl Fn(Milestone) + Send + Sync + 'static>,
    ) -> anyhow::Result<Self> {
        let name = options.name.as_str().to_owned();
        let started_ms = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_millis() as u64);

        // Bind what can fail before anything is told to others.
        let listener = std::net::TcpListener::bind(options.api_listen)
            .and_then(|listener| listener.set_nonblocking(true).map(|()| listener))
            .and_then(tokio::net::TcpListener::from_std)
            .with_context(|| {
                format!("the API cannot listen on {} (choose another with --api-listen)", options.api_listen)
            })?;
        let api_port = listener.local_addr()?.port();
        let certificate = Arc::new(ServerCertificate::new(
            Authority::from_seed(&key.derive("api authority"))?,
            &name,
            &[],
        )?);
        let (admin, cluster) = (AdminToken::of(&key), key.cluster_id());

        let remembered = dir.remembered();
        let gossip_thread = gossip_thread::GossipThread::start()?;
        let on_gossip_thread = gossip_thread.runtime.enter();
        let transport = Transport::start(
            TransportConfig {
                listen: vec![options.listen],
                peers: options.peers.iter().map(ToString::to_string).collect(),
                remembered: remembered.peers,
                mdns: true,
            },
            &key,
            dir.node_key()?,
        )
        .with_context(|| {
            format!(
                "cannot listen for other nodes on {} (choose another address with --listen)",
                options.listen
            )
        })?;
        drop(on_gossip_thread);
        let seed = key.derive("data port authority");
        let data_port =
            DataPort::start(transport.clone(), &seed, options.listen.ip(), more.data_port).await?;
        tracing::info!(peer = %transport.local(), "node key loaded");
        report(Milestone::Step(format!("starting node {name} in cluster {}", key.cluster_id())));
        let membership = Membership::start(transport.clone(), started_ms, MembershipConfig::lan());
        let membership = gossip_thread.runtime.spawn(membership).await??;

        let me = transport.local().to_string();
        let (intent, damaged) = Intent::open_or_begin_anew(&dir.path("intent.redb"), &me, KubernetesLists)?;
        if let Some(aside) = damaged {
            let aside = aside.display();
            report(Milestone::Problem(format!(
                "the object database is damaged and was set aside in {aside}; fetching it from the other \
                 nodes. Writes that reached no other node are lost"
            )));
        }
        let view = View::default();
        let (notes_tx, flock_notes) = mpsc::channel(NOTES_WAITING);
        let flock_config = FlockConfig {
            raft: dir.path("raft"),
            view: dir.path("view"),
            word: dir.path("word"),
            started_ms,
            autonomy: options.autonomy.map(|autonomy| autonomy.0),
            voters: options.voters.0,
            notes: notes_tx.clone(),
        };
        let (net, gossip) = (transport.clone(), membership.clone());
        let flock = Flock::start(flock_config, net, gossip, view.clone(), intent.clone()).await?;

        let revoked = Revocations::default();
        // Before the first request: what was revoked stays so over a restart, with or without a group.
        revocations::heed(&intent, &revoked).await;
        let signing = SigningKey::of(&key);
        let tokens = Arc::new(TokenKeeper::new(admin.known(), signing, view.clone(), revoked.clone()));
        let signer: Arc<dyn SignTokens> = tokens.clone();
        let authority_pem: Arc<str> = certificate.authority().certificate_pem().into();
        let images = ClusterImages {
            transport: transport.clone(),
            membership: membership.clone(),
            data_port: data_port.clone(),
        };
        let agent_config = AgentConfig {
            node: name.clone(),
            cluster: key.cluster_id(),
            docker_host: Some(options.docker_host.to_string()),
            dir: agent_dir(&options.data_dir),
            dns: Vec::new(),
            dns_search: Vec::new(),
            api: Some(ApiPlace { listens: listener.local_addr()?, authority_pem: authority_pem.clone() }),
        };
        let own = (transport.local(), listener.local_addr()?);
        let network =
            network::Service::start(&options, own, &view, &membership, &data_port, notes_tx.clone()).await?;
        if network.network.is_none() {
            network.problems.borrow().iter().for_each(|problem| report(Milestone::Problem(problem.clone())));
        }
        let nodes = storage::Nodes::new(&view, &membership, &flock, &data_port);
        let (store, mounts) = storage::start(nodes, &flock, (&name, &me), &dir, notes_tx)?;
        let caps = Caps {
            cluster: key.cluster_id(),
            cpu_millis: options.cpu.map(|cpu| cpu.0),
            memory_bytes: options.memory.map(|memory| memory.0),
        };
        let pause = control::pause::PauseState::load(name.clone(), dir.path("pause.json"));
        let agent = Agent::start_with_network(
            (agent_config, Some(caps)),
            view.clone(),
            (derived(flock.status.clone(), |status| status.current), guard.pass_on(flock.led.clone()).await),
            flock.propose_for_agent(),
            Arc::new(images.clone()),
            tokens.clone(),
            (Some(mounts.clone()), network.network.as_ref().map(gaggle_network::Network::pods)),
        );
        agent.identify(me.clone());
        let policy = (more.share, more.sleep_after.is_some());
        let availability = sharing::watch(policy, pause.pause.subscribe(), agent.clone()).await;

        let (keeper, exchange) = flock::exchange(transport.clone(), intent.clone());
        let hurry = Arc::new(Notify::new());
        let documents = Arc::new(FlockDocuments::new(
            intent.clone(),
            keeper,
            view.clone(),
            derived(flock.status.clone(), |status| status.quorum),
            hurry.clone(),
        ));
        let pods = Arc::new(FlockPods {
            node: name.clone(),
            agent: agent.clone(),
            transport: transport.clone(),
            membership: membership.clone(),
        });
        let artifacts = gaggle_api::argo::artifact_routes(view.clone(), mounts.clone());
        let storage = storage::Service::new(store, mounts, pods.clone());
        let (leave_tx, leave) = mpsc::channel(1);
        let own = control::routes(ControlState {
            cluster: key.cluster_id(),
            node: name.clone(),
            flock: flock.status.clone(),
            members: membership.members(),
            view: view.clone(),
            agent: agent.clone(),
            propose: flock.propose.clone(),
            leave: leave_tx,
            recover: flock.clone(),
        });
        let own = own.merge(gaggle_storage::routes(storage.store.clone())).merge(artifacts);
        let own = own
            .merge(control::pause::routes(pause))
            .merge(control::totals::routes(view.clone(), pods.clone()));
        let own = own.merge(control::peer_routes(remote::checkup::Checkup::start(
            transport.clone(),
            membership.members(),
            data_port.port(),
        )));
        images.serve(agent.clone())?;
        let own = own
            .layer(axum::Extension(images))
            .layer(axum::Extension(control::Problems(network.problems.clone())));
        let state = ApiState {
            view: view.clone(),
            kinds: api::kinds::Kinds::new(view.clone()),
            propose: Arc::new(MarkUsed::new(flock.propose.clone(), &options.data_dir)),
            documents,
            usages: pods.clone(),
            pods: storage.logs.clone(),
            tokens,
            node: name.clone(),
            quorum: lasting_quorum(flock.status.clone()),
        };
        let stop_api = CancellationToken::new();
        let group = flock.status.clone();
        let router =
            api::router_with(state.clone(), own, move |page| control::measure(&group.borrow(), page));
        tokio::task::spawn_blocking(api::schema::warm);
        tokio::spawn(api::autoscale::autoscale_forever(
            state.clone(),
            flock.lead.clone(),
            flock.paused.clone(),
        ));
        let router = workflows::start(
            state,
            router,
            flock.lead.clone(),
            options.api_listen.ip(),
            certificate.tls_config(),
            stop_api.clone(),
        );
        let api = tokio::spawn(api::serve(listener, certificate.tls_config(), router, stop_api.clone()));

        let server = format!("https://127.0.0.1:{api_port}");
        let admin = kubeconfig::render(&certificate, &admin, &server, &cluster);
        write_atomically(&admin_kubeconfig(&options.data_dir), admin.as_bytes())?;

        tokio::spawn(remote::serve_logs(transport.clone(), agent.clone()));
        tokio::spawn(remote::serve_streams(transport.clone(), agent.clone()));
        tokio::spawn(remote::serve_images(transport.clone(), agent.clone()));
        tokio::spawn(remote::serve_usage(transport.clone(), agent.clone()));
        tokio::spawn(remote::serve_totals(transport.clone(), agent.clone()));
        tokio::spawn(sleep::wake_neighbours_forever(view.clone(), name.clone()));
        tokio::spawn(sleep::wake_for_data_forever(
            view.clone(),
            flock.clone(),
            storage.store.clone(),
            name.clone(),
        ));
        tokio::spawn(flock::refuse_forever(view.clone(), transport.clone(), flock.status.clone()));
        tokio::spawn(flock::bring_forever(
            view.clone(),
            flock.propose.clone(),
            membership.members(),
            flock.status.clone(),
            (name.clone(), dir.path("evicted.json")),
        ));
        tokio::spawn(exchange);
        tokio::spawn(flock::apply_forever(view.clone(), intent.clone(), hurry));
        tokio::spawn(flock::compact_forever(intent.clone()));
        tokio::spawn(revocations::heed_forever(intent.clone(), revoked));
        tokio::spawn(flock::adopt_pausable(
            view.clone(),
            intent.clone(),
            flock.propose.clone(),
            flock.lead.clone(),
            flock.paused.clone(),
        ));
        for notes in agent.take_notes().into_iter().chain([flock_notes]) {
            tokio::spawn(notes::store_forever(view.clone(), flock.propose.clone(), notes, name.clone()));
        }
        tokio::spawn(runner::run_pausable(
            view.clone(),
            flock.propose.clone(),
            runner_inputs(&flock, &membership, Settings { authority_pem, signer: Some(signer) }),
            flock.paused.clone(),
            || workflows::controllers().into_iter().chain(gaggle_network::controllers()).collect(),
        ));

        let offer = watch::Sender::new(Offer::new(&options, started_ms, api_port));
        offer.send_modify(|offer| {
            offer.labels.extend([storage::label(|problem| report(Milestone::Problem(problem)))])
        });
        Ok(Self {
            options,
            dir,
            guard: Some(guard),
            _gossip_thread: gossip_thread,
            transport,
            membership,
            view,
            intent,
            flock,
            agent,
            storage,
            network,
            owner: owner::watch(owner::Sources::default()),
            sleep_after: more.sleep_after,
            availability,
            sleep_request: watch::Sender::default(),
            offer,
            certificate,
            api_port,
            leave,
            stop_api,
            api,
        })
    }
}
