//! Faults that hit pods, chosen by label. Their nodes stay connected.

use super::repair::Repairs;
use crate::cluster::Cluster;
use crate::pods::PodExt;
use anyhow::{Context, Result, ensure};
use gaggle_sched::controller::node::FIXED_RESTART_DELAY;
use k8s_openapi::api::core::v1::Pod;
use nix::sys::signal::Signal;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;
use std::collections::BTreeSet;
use std::fmt;
use std::net::Ipv4Addr;
use std::num::NonZeroUsize;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Kill,
    Pause,
    Isolate,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PodFault {
    pub effect: Effect,
    /// A label selector, for all namespaces.
    pub selector: String,
    /// Only the pod at this place in the order of names, counted around. `None`: all.
    pub pick: Option<NonZeroUsize>,
}

/// A running pod.
pub(crate) struct Target {
    name: String,
    node: usize,
    /// Not empty.
    containers: Vec<String>,
    /// `None` if it has no network of its own.
    address: Option<Ipv4Addr>,
}

impl fmt::Display for PodFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.effect.name(), self.selector)?;
        self.pick.map_or(Ok(()), |pick| write!(f, " --pick {pick}"))
    }
}

impl PodFault {
    /// Not empty.
    pub(crate) fn targets(&self, cluster: &Cluster) -> Result<Vec<Target>> {
        let selector = &self.selector;
        let path = format!("/api/v1/pods?labelSelector={}", utf8_percent_encode(selector, NON_ALPHANUMERIC));
        let mut pods: Vec<Pod> =
            cluster.list(&path).with_context(|| format!("cannot list the pods of {selector:?}"))?;
        pods.retain(|pod| pod.running_containers().next().is_some());
        ensure!(
            !pods.is_empty(),
            "no running pod has the labels {selector:?}: see `gaggle get pods -A --show-labels`"
        );
        pods.sort_by_key(PodExt::full_name);
        if let Some(pick) = self.pick {
            pods = vec![pods.swap_remove((pick.get() - 1) % pods.len())];
        }
        let target = |pod: &Pod| {
            let has_network = !pod.spec.as_ref().and_then(|spec| spec.host_network).unwrap_or(false);
            let address = pod.status.as_ref().and_then(|status| status.pod_ip.as_ref()?.parse().ok());
            Ok(Target {
                name: pod.full_name(),
                node: cluster.bench.named(pod.node())?.index(),
                containers: pod.running_containers().map(str::to_owned).collect(),
                address: address.filter(|_| has_network),
            })
        };
        pods.iter().map(target).collect()
    }
}

impl Effect {
    fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill-pods",
            Self::Pause => "pause-pods",
            Self::Isolate => "isolate-pods",
        }
    }

    pub(crate) fn describe(self, pods: &[Target]) -> String {
        let names: Vec<_> = pods.iter().map(|pod| pod.name.as_str()).collect();
        format!("{} {}", self.name(), names.join(" "))
    }

    pub(crate) fn inject(self, cluster: &Cluster, pods: &[Target]) -> Result<()> {
        let bench = cluster.bench;
        let mut repairs = Repairs::load(bench)?;
        for pod in pods {
            let node = bench.desktop(pod.node);
            ensure!(
                node.is_on(),
                "pod {} is on {}, which is off: run `gaggle lab heal` first",
                pod.name,
                node.name()
            );
            match self {
                Self::Kill => {}
                Self::Pause => repairs.paused_containers.extend(pod.containers.iter().cloned()),
                Self::Isolate => {
                    ensure!(
                        pod.address.is_some(),
                        "pod {} has no network of its own: partition its node",
                        pod.name
                    );
                    repairs.isolating.insert(pod.node);
                }
            }
        }
        // Or the restarts that these faults cause would soon wait for minutes.
        let patch = json!({"metadata": {"annotations": {FIXED_RESTART_DELAY: "true"}}});
        for node in BTreeSet::from_iter(pods.iter().map(|pod| pod.node)) {
            cluster.access.merge_on(cluster.with_quorum()?.0, &format!("/api/v1/nodes/d{node}"), &patch)?;
        }
        repairs.faults.push(self.describe(pods));
        repairs.save(bench)?;
        for pod in pods {
            let node = bench.desktop(pod.node);
            let signal =
                |signal| pod.containers.iter().try_for_each(|id| node.containers().signal(id, signal));
            let injected = match self {
                Self::Kill => signal(Signal::SIGKILL),
                Self::Pause => signal(Signal::SIGSTOP),
                Self::Isolate => node.isolate_pod(&pod.containers[0], pod.address.context("no address")?),
            };
            injected.with_context(|| format!("pod {}", pod.name))?;
        }
        Ok(())
    }
}
