//! Everything that a lab can inject. A [`Fault`] takes nodes out of the cluster or changes them; the others load them or hit pods.

use super::act::{self, Roles};
use super::fault::{Fault, Who};
use super::overload::{self, Overload};
use super::pods::{PodFault, Target};
use super::repair::Repairs;
use crate::bench::Desktop;
use crate::cluster::Cluster;
use anyhow::{Result, ensure};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    Node(Fault),
    /// A power cut that also loses unsynced data.
    PowerLoss(Vec<Who>),
    /// The limit in writes per second.
    SlowDisk(Vec<Who>, u32),
    Overload(Overload),
    Pods(PodFault),
}

impl Action {
    /// The fault that takes the same nodes out of the cluster.
    pub(crate) fn as_fault(&self) -> Option<Fault> {
        match self {
            Self::Node(fault) => Some(fault.clone()),
            Self::PowerLoss(who) => Some(Fault::PowerCut(who.clone())),
            Self::SlowDisk(..) | Self::Overload(_) | Self::Pods(_) => None,
        }
    }

    /// In the words of `gaggle lab fault`, with nodes named by their role.
    pub(crate) fn planned(&self) -> String {
        self.describe(&Who::to_string)
    }

    /// As [`Action::planned`], with all that a replay needs.
    pub(crate) fn words(&self) -> String {
        match self {
            Self::Node(Fault::Shutdown(_, order)) if !order.is_empty() => {
                format!("{} --start-order {}", self.planned(), join(order, &Who::to_string, ","))
            }
            _ => self.planned(),
        }
    }

    fn describe(&self, name: &dyn Fn(&Who) -> String) -> String {
        match self {
            Self::Node(fault) => fault.describe(name),
            Self::PowerLoss(who) => format!("power-loss {}", join(who, name, " ")),
            Self::SlowDisk(who, writes) => format!("slow-disk {} {writes}", join(who, name, ",")),
            Self::Overload(overload) => overload.describe(),
            Self::Pods(fault) => fault.to_string(),
        }
    }
}

fn join(who: &[Who], name: &dyn Fn(&Who) -> String, separator: &str) -> String {
    who.iter().map(name).collect::<Vec<_>>().join(separator)
}

/// Actions with the nodes and pods that they hit at one moment.
pub(crate) struct Injection<'a> {
    cluster: &'a Cluster<'a>,
    roles: Roles,
    actions: Vec<(&'a Action, Vec<Target>)>,
}

impl<'a> Injection<'a> {
    pub(crate) fn aim(cluster: &'a Cluster<'a>, roles: Roles, actions: &'a [Action]) -> Result<Self> {
        let aim = |action: &'a Action| match action {
            Action::Pods(fault) => Ok((action, fault.targets(cluster)?)),
            _ => Ok((action, Vec::new())),
        };
        Ok(Self { cluster, roles, actions: actions.iter().map(aim).collect::<Result<_>>()? })
    }

    /// By node and pod.
    pub(crate) fn describe(&self) -> String {
        let each = self.actions.iter().map(|(action, pods)| self.describe_one(action, pods));
        each.collect::<Vec<_>>().join(" + ")
    }

    fn describe_one(&self, action: &Action, pods: &[Target]) -> String {
        match action {
            Action::Pods(fault) => fault.effect.describe(pods),
            _ => action.describe(&|who| format!("d{}", self.roles.node(who))),
        }
    }

    /// The faults last until `heal`.
    pub(crate) fn inject(&self) -> Result<()> {
        let Self { cluster, roles, .. } = self;
        let numbers = |who: &[Who]| who.iter().map(|who| roles.node(who)).collect::<Vec<_>>();
        self.actions.iter().try_for_each(|(action, pods)| match action {
            Action::Node(fault) => act::inject(cluster, fault, roles),
            Action::PowerLoss(who) => lose_power(cluster, &numbers(who), self.describe_one(action, pods)),
            Action::SlowDisk(who, writes) => overload::slow_disks(cluster, &numbers(who), *writes),
            Action::Overload(overload) => overload.inject(cluster, roles),
            Action::Pods(fault) => fault.effect.inject(cluster, pods),
        })
    }
}

fn lose_power(cluster: &Cluster, nodes: &[usize], description: String) -> Result<()> {
    ensure!(cluster.setup.has_journal, "this lab is from an older release: start a new one for power-loss");
    for node in nodes.iter().map(|node| cluster.bench.desktop(*node)) {
        ensure!(node.is_on(), "{} is off: run `gaggle lab heal` first", node.name());
    }
    let mut repairs = Repairs::load(cluster.bench)?;
    repairs.faults.push(description);
    repairs.save(cluster.bench)?;
    cluster.bench.each_of(nodes, Desktop::lose_power)
}
