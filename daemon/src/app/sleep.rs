//! `--sleep-after`: asking the leader for leave to suspend, suspending, and waking neighbours.
//!
//! A node that suspends first switches off as at a shutdown, so it does not count toward quorum. After the resume the
//! daemon starts again. [`gaggle_sched::scheduler::sleep`] decides who sleeps and who wakes.

use super::sharing::Availability;
use super::signals::StopSignals;
use super::{Milestone, facts};
use crate::consensus::Consensus;
use anyhow::{Context, ensure};
use gaggle_base::boottime::boottime_ms;
use gaggle_common::ticks;
use gaggle_sched::controller::notes;
use gaggle_sched::scheduler::sleep::{self, Sleep, WakeAddress};
use gaggle_sched::state::{Key, Propose, View};
use gaggle_storage::Storage;
use nix::ifaddrs::getifaddrs;
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

const LOOK_EVERY: Duration = Duration::from_secs(1);
const PACKET_EVERY: Duration = Duration::from_secs(3);
/// The check for data that only sleeping nodes hold reads every file's record.
const DATA_EVERY: Duration = Duration::from_secs(15);
/// A second that took this long was a suspend.
const SUSPENDED_MS: u64 = 3000;
const SUSPENDS_WITHIN: Duration = Duration::from_secs(60);
const WAKE_PORT: u16 = 9;

/// The daemon has stopped for a suspend, which is over: start it again.
#[derive(Debug, thiserror::Error)]
#[error("awake; rejoining the cluster")]
pub(crate) struct Resumed;

pub(crate) struct Sleeper {
    after: Option<Duration>,
    node: String,
    view: View,
    storage: Arc<Storage>,
    availability: watch::Receiver<Availability>,
    /// The node's request, which it publishes as a label.
    request: watch::Sender<Option<WakeAddress>>,
}

impl super::Daemon {
    pub(super) fn sleeper(&self) -> Sleeper {
        Sleeper {
            after: self.options.sleep_after,
            node: self.options.name.to_string(),
            view: self.view.clone(),
            storage: self.storage.store.clone(),
            availability: self.availability.clone(),
            request: self.sleep_request.clone(),
        }
    }
}

impl Sleeper {
    /// Returns when the node is to suspend.
    pub(super) async fn until_due(self, report: impl Fn(Milestone)) {
        let Some(after) = self.after else { return std::future::pending().await };
        let mut reported = String::new();
        loop {
            let Err(error) = self.try_once(after).await else { return };
            self.request.send_if_modified(|request| request.take().is_some());
            let problem = format!("this node does not suspend: {error:#}");
            if !error.is::<Needed>() && std::mem::replace(&mut reported, problem.clone()) != problem {
                report(Milestone::Problem(problem));
            }
        }
    }

    async fn try_once(&self, after: Duration) -> anyhow::Result<()> {
        let due = Instant::now() + after;
        self.idle_until(|| Instant::now() >= due).await?;
        self.request.send_replace(Some(enable_wake_on_lan(&self.addresses()).await?));
        self.idle_until(|| self.is_granted()).await?;
        let handed_over = self.storage.hand_over(&|line| tracing::info!("{line}")).await;
        handed_over.context("it holds the last copy of some volume data")?;
        self.idle_until(|| true).await?;
        ensure!(self.is_granted(), Needed);
        Ok(())
    }

    async fn idle_until(&self, is_over: impl Fn() -> bool) -> Result<(), Needed> {
        loop {
            sleep(LOOK_EVERY).await;
            let Availability { is_owner_present, sharing, .. } = *self.availability.borrow();
            // An owner who has taken the node back may have work of their own running on it.
            if is_owner_present
                || !sharing.runs_pods()
                || !self.view.read(|store| sleep::is_unneeded(store, &self.node))
            {
                return Err(Needed);
            } else if is_over() {
                return Ok(());
            }
        }
    }

    fn is_granted(&self) -> bool {
        let key = Key::new(facts::nodes(), "", &self.node);
        self.view.read(|store| store.get(&key).and_then(|node| Sleep::of(node))) == Some(Sleep::Asleep)
    }

    fn addresses(&self) -> Vec<Ipv4Addr> {
        let node = self.view.read(|store| store.get_as::<k8s_openapi::api::core::v1::Node>("", &self.node));
        let addresses =
            node.iter().flat_map(|node| &node.status).flat_map(|status| status.addresses.iter().flatten());
        addresses.filter_map(|address| address.address.parse().ok()).collect()
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the node is needed")]
struct Needed;

/// Enables it on the first interface with one of these addresses that supports it.
async fn enable_wake_on_lan(addresses: &[Ipv4Addr]) -> anyhow::Result<WakeAddress> {
    let candidates = || {
        let all: Vec<_> = getifaddrs().ok()?.collect();
        let found = all.iter().filter_map(|interface| {
            let address = interface.address?.as_sockaddr_in()?.ip();
            let prefix = interface.netmask?.as_sockaddr_in()?.ip().to_bits().count_ones();
            let mut same = all.iter().filter(|other| other.interface_name == interface.interface_name);
            let mac = same.find_map(|other| other.address?.as_link_addr()?.addr())?;
            addresses
                .contains(&address)
                .then(|| (interface.interface_name.clone(), WakeAddress { mac, address, prefix }))
        });
        Some(found.collect::<Vec<_>>())
    };
    let mut failure = anyhow::anyhow!("it has no Ethernet interface with an IPv4 address");
    for (interface, wake) in candidates().unwrap_or_default() {
        match run("ethtool", &["-s", &interface, "wol", "g"]).await {
            Ok(()) => return Ok(wake),
            Err(error) => failure = error,
        }
    }
    Err(failure.context("it could not be woken. Wake-on-LAN needs root, ethtool and a wired interface"))
}

async fn run(program: &str, arguments: &[&str]) -> anyhow::Result<()> {
    let output = tokio::process::Command::new(program).args(arguments).output().await;
    let output = output.with_context(|| format!("cannot run {program}"))?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} {}: {}", arguments.join(" "), said.trim());
    Ok(())
}

/// Suspends the machine. Returns [`Resumed`] when it runs again, and `Ok` if a signal stops the daemon meanwhile.
pub(super) async fn suspend(mut signals: StopSignals, report: &impl Fn(Milestone)) -> anyhow::Result<()> {
    let suspended = async {
        let mut last = boottime_ms();
        // As root, systemctl would override the locks of programs that prevent a suspend.
        run("systemctl", &["suspend", "--check-inhibitors=yes"]).await?;
        let deadline = Instant::now() + SUSPENDS_WITHIN;
        while boottime_ms() - std::mem::replace(&mut last, boottime_ms()) < SUSPENDED_MS {
            ensure!(
                Instant::now() < deadline,
                "the system did not suspend; see journalctl -u systemd-suspend"
            );
            sleep(LOOK_EVERY).await;
        }
        Ok(())
    };
    tokio::select! {
        biased;
        () = signals.recv() => return Ok(()),
        outcome = suspended => if let Err(error) = outcome {
            report(Milestone::Problem(format!("cannot suspend: {error:#}")));
        },
    }
    Err(Resumed.into())
}

/// Sends magic packets to the neighbours that the leader wants awake.
pub(crate) async fn wake_neighbours_forever(view: View, me: String) {
    loop {
        ticks::tick(PACKET_EVERY).await;
        let waking: Vec<_> = view.read(|store| {
            let nodes = store.list(&facts::nodes(), None);
            let waking = nodes.filter(|(key, node)| key.name != me && Sleep::of(node) == Some(Sleep::Waking));
            waking.filter_map(|(_, node)| WakeAddress::of(node)).collect()
        });
        for wake in waking {
            if let Err(error) = send_magic_packet(&wake) {
                tracing::warn!(%error, address = %wake.address, "cannot send a Wake-on-LAN packet");
            }
        }
    }
}

/// Does nothing on another network.
fn send_magic_packet(wake: &WakeAddress) -> std::io::Result<()> {
    let mut own = getifaddrs()?.filter_map(|interface| Some(interface.address?.as_sockaddr_in()?.ip()));
    let Some(from) = own.find(|address| wake.is_neighbour(*address)) else { return Ok(()) };
    let socket = UdpSocket::bind((from, 0))?;
    socket.set_broadcast(true)?;
    socket.send_to(&[vec![0xff; 6], wake.mac.repeat(16)].concat(), (wake.broadcast(), WAKE_PORT)).map(drop)
}

/// On the leader: wakes nodes that hold volume data which no reachable node has.
pub(crate) async fn wake_for_data_forever(
    view: View,
    consensus: Consensus,
    storage: Arc<Storage>,
    me: String,
) {
    loop {
        sleep(DATA_EVERY).await;
        let any_asleep =
            view.read(|store| store.list(&facts::nodes(), None).any(|(_, node)| Sleep::of(node).is_some()));
        if !any_asleep || consensus.lead.borrow().is_none() {
            continue;
        }
        let holders: BTreeSet<BTreeSet<String>> = storage.holders_of_unavailable().await.unwrap_or_default();
        for nodes in holders {
            let now = super::now();
            let txns = view.read(|store| {
                let plan =
                    sleep::wake_one_of(store, &nodes, "it holds data that no reachable node has", &now);
                [plan.writes, notes::record(store, &plan.events, &now, &me)].concat()
            });
            for txn in txns {
                // The next round makes up for a failure.
                _ = consensus.propose.propose(txn).await;
            }
        }
    }
}
