//! Start-up of what makes this node a member: transport, gossip, documents, Raft and the leader's loops.

use super::Setup;

use crate::app::watches::{derived, runner_inputs};
use crate::app::{Milestone, notes, progress, revocations, workflows};
use crate::consensus::{self, Consensus, ConsensusConfig, OfflineDocuments, Threads};
use crate::invitation::Host;
use crate::rekey::notices::Notices;
use crate::rekey::{Rekey, set_aside, watch_other_keys};
use crate::remote::data_port::DataPort;
use anyhow::Context;
use gaggle_api::tokens::{AdminToken, Revocations, SigningKey, TokenKeeper};
use gaggle_common::tasks::{spawn, spawn_forever, supervised};
use gaggle_gossip::intent::{Intent, KubernetesLists};
use gaggle_gossip::membership::{Membership, MembershipConfig};
use gaggle_gossip::transport::{Transport, TransportConfig};
use gaggle_sched::controller::{Note, Settings};
use gaggle_sched::runner;
use gaggle_sched::state::View;
use std::sync::Arc;
use tokio::sync::{Notify, mpsc, watch};

/// Events that wait to be stored. More are dropped, since the log has them too.
const EVENTS_WAITING: usize = 64;

pub(crate) struct Cluster {
    pub threads: Threads,
    pub transport: Transport,
    pub data_port: DataPort,
    pub membership: Membership,
    pub intent: Intent,
    pub view: View,
    pub consensus: Consensus,
    pub tokens: Arc<TokenKeeper>,
    pub rekey: Rekey,
    pub key_problems: watch::Receiver<Vec<String>>,
    /// Names the writes that were not committed after a missed rekey.
    pub set_aside: watch::Receiver<Vec<String>>,
    pub events: mpsc::Sender<Note>,
}

impl Cluster {
    /// Also returns the receiving end of `events`.
    pub(super) async fn start(setup: &Setup<'_>) -> anyhow::Result<(Self, mpsc::Receiver<Note>)> {
        let Setup { options, dir, key, started_ms, report, .. } = *setup;
        let threads = Threads::start()?;
        let notices = Notices::read(&options.data_dir)?;
        let transport = start_transport(setup, &threads)?;
        transport.publish_rekey_notices(notices.to_bytes());
        let seed = key.derive("data port authority");
        let data_port =
            DataPort::start(transport.clone(), &seed, options.listen.ip(), options.data_port).await?;
        tracing::info!(peer = %transport.local(), "node key loaded");
        report(Milestone::Step(format!("starting node {} in cluster {}", options.name, key.cluster_id())));
        let membership = Membership::start(transport.clone(), started_ms, MembershipConfig::lan());
        let membership = threads.runtimes.gossip.spawn(supervised("membership start", membership)).await??;

        let intent = open_documents(setup, &transport)?;
        let view = View::default();
        let (events, waiting_events) = mpsc::channel(EVENTS_WAITING);
        let config = ConsensusConfig {
            raft: dir.path("raft"),
            view: dir.path("view"),
            promise_file: dir.path("word"),
            kind: options.kind,
            autonomy: options.autonomy.map(|autonomy| autonomy.0),
            voters: options.voters.0,
            notes: events.clone(),
        };
        let consensus = Consensus::start(
            threads.runtimes.clone(),
            config,
            transport.clone(),
            membership.clone(),
            view.clone(),
            intent.clone(),
        );
        let consensus = threads.runtimes.consensus.spawn(supervised("consensus start", consensus));
        let consensus = progress::while_loading(consensus, report).await??;

        let revoked = Revocations::default();
        // Before the first request, so that a revocation holds over a restart, with or without quorum.
        revocations::heed(&intent, &revoked).await;
        spawn_forever("token revocations", revocations::heed_forever(intent.clone(), revoked.clone()));
        let tokens = Arc::new(TokenKeeper::new(
            AdminToken::of(key).known(),
            SigningKey::of(key),
            view.clone(),
            revoked,
        ));
        let rekey = Rekey::start(options.data_dir.clone(), transport.clone());
        let (problems, key_problems) = watch::channel(Vec::new());
        let named = options.peers.iter().map(ToString::to_string).collect();
        spawn("other keys", watch_other_keys(rekey.clone(), named, consensus.status.clone(), problems));
        let (listed, set_aside) = watch::channel(Vec::new());
        let state = (view.clone(), intent.clone());
        spawn(
            "set-aside writes",
            set_aside::list(options.data_dir.clone(), state, consensus.status.clone(), listed),
        );
        let cluster = Self {
            threads,
            transport,
            data_port,
            membership,
            intent,
            view,
            consensus,
            tokens,
            rekey,
            key_problems,
            set_aside,
            events,
        };
        Ok((cluster, waiting_events))
    }

    /// Starts the replication of documents, and returns the API's access to them.
    pub(super) fn start_documents(&self) -> OfflineDocuments {
        let Self { transport, intent, view, consensus, .. } = self;
        let (keeper, exchange) = consensus::exchange(transport.clone(), intent.clone());
        let hurry = Arc::new(Notify::new());
        spawn_forever("document exchange", exchange);
        spawn_forever(
            "document updates",
            consensus::apply_forever(view.clone(), intent.clone(), hurry.clone()),
        );
        spawn_forever("document compaction", consensus::compact_forever(intent.clone()));
        spawn_forever("document rewriting", consensus::rewrite_forever(intent.clone()));
        let quorum = derived(consensus.status.clone(), |status| status.quorum);
        OfflineDocuments::new(intent.clone(), keeper, view.clone(), quorum, hurry)
    }

    pub(super) fn spawn_tasks(
        &self,
        setup: &Setup<'_>,
        authority_pem: Arc<str>,
        events: mpsc::Receiver<Note>,
    ) {
        let Self { transport, membership, intent, view, consensus, .. } = self;
        let Consensus { propose, status, lead, paused, .. } = consensus;
        spawn_forever(
            "evicted peers",
            consensus::refuse_forever(view.clone(), transport.clone(), status.clone()),
        );
        if let Some(invitees) = transport.take_invitees() {
            let host = Host {
                key: setup.key.clone(),
                kind: setup.options.kind,
                data_dir: setup.options.data_dir.clone(),
                view: view.clone(),
                consensus: consensus.clone(),
                counting: Default::default(),
            };
            spawn("invitations", host.serve(invitees));
        }
        let record = (setup.node(), setup.dir.path("evicted.json"));
        let evictions = consensus::bring_forever(
            view.clone(),
            propose.clone(),
            membership.members(),
            status.clone(),
            record,
        );
        spawn_forever("eviction records", evictions);
        let adopt = consensus::adopt_forever(
            view.clone(),
            intent.clone(),
            propose.clone(),
            lead.clone(),
            paused.clone(),
        );
        spawn_forever("offline writes", adopt);
        let restate = consensus::restate_forever(view.clone(), intent.clone(), propose.clone(), lead.clone());
        spawn_forever("history of Secrets", restate);
        spawn_forever(
            "cluster events",
            notes::store_forever(view.clone(), propose.clone(), events, setup.node()),
        );

        let inputs = runner_inputs(
            consensus,
            membership,
            Settings { authority_pem, signer: Some(self.tokens.clone()) },
        );
        let more = || workflows::controllers().into_iter().chain(gaggle_network::controllers()).collect();
        spawn_forever(
            "controllers",
            runner::run(view.clone(), propose.clone(), inputs, paused.clone(), more),
        );
    }
}

fn start_transport(setup: &Setup<'_>, threads: &Threads) -> anyhow::Result<Transport> {
    let Setup { options, dir, key, .. } = *setup;
    let config = TransportConfig {
        listen: vec![options.listen],
        peers: options.peers.iter().map(ToString::to_string).collect(),
        remembered: dir.remembered().peers,
        mdns: !setup.options.is_private,
    };
    let _on_its_thread = threads.runtimes.gossip.enter();
    Transport::start(config, key, dir.node_key()?).with_context(|| {
        format!("cannot listen for other nodes on {} (choose another address with --listen)", options.listen)
    })
}

fn open_documents(setup: &Setup<'_>, transport: &Transport) -> anyhow::Result<Intent> {
    let actor = transport.local().to_string();
    let (intent, damaged) =
        Intent::open_or_begin_anew(&setup.dir.path("intent.redb"), &actor, KubernetesLists)?;
    if let Some(aside) = damaged {
        let aside = aside.display();
        (setup.report)(Milestone::Problem(format!(
            "the object database is damaged and was set aside in {aside}; fetching it from the other \
             nodes. Writes that reached no other node are lost"
        )));
    }
    Ok(intent)
}
