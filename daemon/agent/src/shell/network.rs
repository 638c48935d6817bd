//! Sandboxes in the pod network: they start without a Docker network and are attached by their label's address.

use super::placeholders::{Mark, Reservation, is_solo};
use super::state::Shell;
use super::work::Executor;
use crate::engine::{ContainerSpec, Engine, EngineError, Found, Network, ROUTED_ADDRESS, RunState};
use crate::files::network::open_gate;
use crate::identity::{self, pod_and_role};
use crate::planner::Action;
use crate::spec::{Desktop, names};
use gaggle_base::network::{API_SERVICE, CLUSTER_DOMAIN, DNS_ADDRESS, Resolver, in_subnet};
use k8s_openapi::api::core::v1::Pod;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The upstream servers behind systemd-resolved's stub.
const RESOLVED_UPSTREAM: &str = "/run/systemd/resolve/resolv.conf";
const CHECK_EVERY: Duration = Duration::from_secs(30);

fn address_of(labels: &BTreeMap<String, String>) -> Option<Ipv4Addr> {
    labels.get(ROUTED_ADDRESS)?.parse().ok()
}

impl Shell {
    /// The node as a pod sees it. A sandbox that is on Docker's bridge stays there, without Services.
    pub(super) fn desktop_for(&self, pod: &Pod, sandbox_ips: &[String]) -> Desktop {
        let mut desktop = self.desktop.clone();
        let Some(subnet) = self.inputs.network.as_ref().and_then(|network| *network.subnet().borrow()) else {
            return desktop;
        };
        let on_host = pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true));
        if on_host || sandbox_ips.iter().all(|ip| ip.parse().is_ok_and(|ip| in_subnet(subnet, ip))) {
            desktop.dns = vec![DNS_ADDRESS.to_string()];
            desktop.dns_search = vec![format!("svc.{CLUSTER_DOMAIN}"), CLUSTER_DOMAIN.to_owned()];
            if let Some(api) = &mut desktop.api
                && (api.listens.ip().is_unspecified()
                    || (api.listens.is_ipv4() && !api.listens.ip().is_loopback()))
            {
                api.listens = API_SERVICE;
            }
        }
        desktop
    }
}

/// Merges the node's current resolver settings into the containers that are about to start.
pub(crate) fn complete_resolvers(actions: &mut [Action], pod: &Pod, desktop: &Desktop) {
    for action in actions {
        let spec: &mut ContainerSpec = match action {
            Action::StartSandbox { spec } if spec.network == Network::Own => spec,
            Action::StartContainer { spec, .. } if spec.network == Network::Host => {
                spec.extra_hosts.extend(pod.spec.iter().flat_map(names::aliases));
                spec
            }
            _ => continue,
        };
        let mut host = Resolver::of_host();
        let is_stub = host.nameservers.iter().all(|server| server.is_loopback());
        if is_stub && desktop.dns.is_empty() && spec.network == Network::Own {
            host.nameservers = Resolver::read(RESOLVED_UPSTREAM).nameservers;
        }
        names::set_resolver(spec, pod, desktop, &host);
    }
}

impl Executor {
    /// Gives an address to a sandbox that was planned for the pod network.
    pub(super) fn reserve_address(
        &self,
        spec: &mut ContainerSpec,
    ) -> Result<Option<Reservation>, EngineError> {
        let (Some(network), Some(names)) = (&self.network, spec.labels.get(identity::HOST_NAMES)) else {
            return Ok(None);
        };
        let address = network.reserve().map_err(|error| EngineError::Refused(error.to_string()))?;
        spec.extra_hosts.push(format!("{names}:{address}"));
        spec.labels.insert(ROUTED_ADDRESS.to_owned(), address.to_string());
        // The pod network publishes them.
        spec.ports.clear();
        Ok(Some(Reservation(network.clone(), address)))
    }

    /// Attaches a running sandbox that has an address. On failure it is stopped, and so recreated.
    pub(super) async fn attach(
        &self,
        id: &str,
        labels: &BTreeMap<String, String>,
    ) -> Result<(), EngineError> {
        let (Some(network), Some(address), Some((pod, _))) =
            (&self.network, address_of(labels), pod_and_role(labels))
        else {
            return Ok(());
        };
        let subnet = *network.subnet().borrow();
        let attached = match self.engine.network_namespace(id).await {
            Ok(_) if subnet.is_some_and(|subnet| !in_subnet(subnet, address)) => {
                Err(std::io::Error::other("the node's pod subnet has changed"))
            }
            Ok(namespace) => network.attach((&pod.namespace, &pod.name), address, namespace).await,
            Err(error) => {
                let runs = matches!(self.engine.inspect(id).await?.state, RunState::Running { .. });
                if runs
                    && matches!(error.kind(), std::io::ErrorKind::Unsupported | std::io::ErrorKind::NotFound)
                {
                    network.disable(format!("Docker's containers do not run on this kernel ({error})"));
                }
                Err(error)
            }
        };
        if let Err(error) = attached {
            self.stop_detached(id, labels).await?;
            return Err(EngineError::Refused(format!("cannot attach to the pod network: {error}")));
        }
        Ok(())
    }

    /// Stops a sandbox or solo container that has no network.
    async fn stop_detached(&self, id: &str, labels: &BTreeMap<String, String>) -> Result<(), EngineError> {
        // One that has ended by itself meanwhile has lost nothing.
        if let Some((pod, _)) = pod_and_role(labels).filter(|_| is_solo(labels))
            && matches!(self.engine.inspect(id).await?.state, RunState::Running { .. })
        {
            Mark::Lost.set(&self.pod_dir(&pod));
        }
        self.engine.stop(id, Duration::ZERO).await
    }

    /// Attaches a listed sandbox or solo container if it runs: an earlier daemon may have crashed midway, or removed the network.
    ///
    /// The loop must get the same listing. In a later one, the engine may have completed a start that nothing would attach.
    pub(super) async fn reattach(&self, found: &mut Found) -> Result<(), EngineError> {
        if self.network.is_none() || !matches!(found.state, RunState::Running { .. }) {
            return Ok(());
        }
        let attached = self.attach(&found.id, &found.labels).await;
        let solo = pod_and_role(&found.labels).filter(|_| is_solo(&found.labels));
        match attached.and_then(|()| solo.map_or(Ok(()), |(pod, _)| Ok(open_gate(&self.pod_dir(&pod))?))) {
            Err(error) if error.is_unreachable() => return Err(error),
            Err(error) => {
                tracing::warn!(%error, container = found.id, "a pod gets a new sandbox");
                // If this fails, an event tells that it has stopped.
                if let Ok(stopped) = self.engine.inspect(&found.id).await {
                    *found = stopped;
                }
            }
            Ok(()) => {}
        }
        Ok(())
    }
}

/// Stops the sandboxes in a subnet that the node has given up. Their pods continue in new ones.
pub(crate) async fn follow_subnet(
    mut subnet: watch::Receiver<Option<Ipv4Addr>>,
    engine: watch::Receiver<Option<Arc<dyn Engine>>>,
    executor_for: impl Fn(Arc<dyn Engine>) -> Executor,
) {
    if subnet.changed().await.is_err() {
        return;
    }
    // From now on it also checks at intervals: Docker may be away, or a sandbox half started.
    loop {
        let (current, linked) = (*subnet.borrow_and_update(), engine.borrow().clone());
        if let (Some(current), Some(engine)) = (current, linked) {
            let executor = executor_for(engine);
            for running in executor.engine.running(&executor.owner.labels()).await.unwrap_or_default() {
                if address_of(&running.labels).is_some_and(|address| !in_subnet(current, address))
                    && let Err(error) = executor.stop_detached(&running.id, &running.labels).await
                {
                    tracing::warn!(%error, container = running.id, "cannot stop a sandbox in the old subnet");
                }
            }
        }
        if let Ok(Err(_)) = tokio::time::timeout(CHECK_EVERY, subnet.changed()).await {
            return;
        }
    }
}
