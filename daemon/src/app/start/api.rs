//! Start-up of the API server, and of the leader's loops that write through it.

use super::Setup;
use super::cluster::Cluster;
use super::workloads::Workloads;
use crate::app::unused::MarkUsed;
use crate::app::watches::{derived, lasting_quorum};
use crate::app::{Milestone, workflows};
use crate::control::{self, ControlState, LeaveRequest};
use crate::invitation::invitee::Receipt;
use crate::node::datadir::{remove_if_present, write_atomically};
use crate::node::firewall;
use crate::node::kubeconfig;
use crate::node::options::NodeKind;
use crate::node::options::admin_kubeconfig;
use crate::node::pki::{Authority, ServerCertificate};
use crate::remote::checkup::Checkup;
use anyhow::Context;
use axum::{Extension, Router};
use gaggle_api::ApiState;
use gaggle_api::tokens::AdminToken;
use gaggle_common::tasks;
use gaggle_sched::confinement::Confinement;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// The API's port and certificate, before anything is served.
pub(crate) struct Endpoint {
    listener: TcpListener,
    pub address: SocketAddr,
    pub certificate: Arc<ServerCertificate>,
}

pub(crate) struct Server {
    pub port: u16,
    pub certificate: Arc<ServerCertificate>,
    pub leave: mpsc::Receiver<LeaveRequest>,
    /// Ends writes.
    pub leaving: CancellationToken,
    pub stop: CancellationToken,
    pub task: JoinHandle<()>,
}

impl Endpoint {
    pub(super) fn bind(setup: &Setup<'_>) -> anyhow::Result<Self> {
        let wanted = setup.options.api_listen;
        let listener = std::net::TcpListener::bind(wanted)
            .and_then(|listener| listener.set_nonblocking(true).map(|()| listener))
            .and_then(TcpListener::from_std)
            .with_context(|| {
                format!("the API cannot listen on {wanted} (choose another with --api-listen)")
            })?;
        let authority = Authority::of_api(setup.key)?;
        let certificate = Arc::new(ServerCertificate::new(authority, &setup.node(), &[])?);
        Ok(Self { address: listener.local_addr()?, listener, certificate })
    }

    /// Starts to serve, and writes the administrator's kubeconfig.
    pub(super) fn serve(
        self,
        setup: &Setup<'_>,
        cluster: &Cluster,
        workloads: &Workloads,
    ) -> anyhow::Result<Server> {
        let Self { listener, address, certificate } = self;
        let Cluster { view, consensus, .. } = cluster;
        let data_dir = &setup.options.data_dir;
        let state = ApiState {
            view: view.clone(),
            kinds: gaggle_model::kinds::Kinds::new(view.clone()),
            propose: Arc::new(MarkUsed::new(consensus.propose.clone(), data_dir)),
            documents: Arc::new(cluster.start_documents()),
            images: Arc::new(workloads.agent.clone()),
            usages: workloads.pods.clone(),
            pods: workloads.storage.logs.clone(),
            tokens: cluster.tokens.clone(),
            node: setup.node(),
            quorum: lasting_quorum(consensus.status.clone()),
        };
        let (leave_sender, leave) = mpsc::channel(1);
        let own = own_routes(setup, cluster, workloads, address, leave_sender);
        let status = consensus.status.clone();
        let majority =
            gaggle_api::MajorityConnected(derived(consensus.status.clone(), |status| status.gathered));
        let leaving = CancellationToken::new();
        let router =
            gaggle_api::router(state.clone(), own, move |page| control::measure(&status.borrow(), page))
                .layer(Extension(majority))
                .layer(axum::middleware::from_fn_with_state(leaving.clone(), control::refuse_writes));
        tokio::task::spawn_blocking(gaggle_model::schema::warm);

        let autoscalers = gaggle_api::autoscale::autoscale_forever(
            state.clone(),
            consensus.lead.clone(),
            consensus.paused.clone(),
        );
        tasks::spawn_forever("autoscalers", autoscalers);
        let stop = CancellationToken::new();
        let router = workflows::start(
            state,
            router,
            consensus.lead.clone(),
            workloads.network.network.as_ref().map(gaggle_network::Network::pods),
            setup.options.workflow_loopback,
            ((!setup.options.is_private).then_some(address.ip()), certificate.tls_config()),
            stop.clone(),
        );

        let url = format!("https://127.0.0.1:{}", address.port());
        let admin =
            kubeconfig::render(&certificate, &AdminToken::of(setup.key), &url, &setup.key.cluster_id());
        write_atomically(&admin_kubeconfig(data_dir), admin.as_bytes())?;
        let file = gaggle_client_base::choice::account_kubeconfig(data_dir);
        match Receipt::read(data_dir)?.and_then(|receipt| receipt.account) {
            Some(account) if setup.options.kind == NodeKind::Guest => {
                let text = kubeconfig::render_account(&certificate, &account, &url, &setup.key.cluster_id());
                write_atomically(&file, text.as_bytes())?;
                let name = account.name;
                (setup.report)(Milestone::Step(format!(
                    "commands on this machine use the account and namespace {name}"
                )));
            }
            _ => remove_if_present(&file)?,
        }
        let task = tasks::spawn(
            "API server",
            gaggle_api::serve(listener, certificate.tls_config(), router, stop.clone()),
        );
        Ok(Server { port: address.port(), certificate, leave, leaving, stop, task })
    }
}

/// The routes that are not Kubernetes'.
fn own_routes(
    setup: &Setup<'_>,
    cluster: &Cluster,
    workloads: &Workloads,
    api: SocketAddr,
    leave: mpsc::Sender<LeaveRequest>,
) -> Router {
    let Cluster { transport, data_port, membership, view, consensus, .. } = cluster;
    let state = ControlState {
        cluster: setup.key.cluster_id(),
        node: setup.node(),
        consensus: consensus.status.clone(),
        members: membership.members(),
        view: view.clone(),
        agent: workloads.agent.clone(),
        propose: consensus.propose.clone(),
        leave,
        recover: consensus.clone(),
    };
    let tcp_ports = firewall::tcp_ports(setup.options.listen, data_port.port(), api);
    let problems = vec![
        workloads.network.problems.clone(),
        firewall::watch(tcp_ports.clone()),
        cluster.key_problems.clone(),
        cluster.set_aside.clone(),
    ];
    let routes = control::routes(state)
        .merge(workloads.routes.clone())
        .merge(cluster.rekey.routes())
        .merge(control::path_check::routes(workloads.network.network.as_ref()))
        .merge(control::peer_routes(Checkup::start(
            transport.clone(),
            membership.members(),
            data_port.port(),
        )))
        .layer(Extension(workloads.images.clone()))
        .layer(Extension(control::NetworkStatus { tcp_ports, transport: transport.clone(), problems }));
    match setup.options.confinement {
        Confinement::Confined => routes.route_layer(axum::middleware::from_fn(control::owner_only)),
        Confinement::Unconfined => routes,
    }
}
