//! Preferred nodes of bound hostPath volumes.
//!
//! Manifests written for a one-node cluster pass files between pods through a hostPath. To keep them
//! working, the node of the first pod that uses such a volume's path is recorded on the volume, and later
//! pods that mount the path, by claim or directly, go there when they fit.

use super::cluster::Machine;
use super::{NAME, PODS, filter};
use crate::claims::binding::{self, Volume};
use crate::claims::{self, PREFERRED_NODE};
use crate::controller::loaded::{Loaded, set};
use crate::controller::{Note, Plan, pods};
use crate::state::Store;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use serde_json::json;
use std::path::PathBuf;

pub(super) struct HostPaths<'a> {
    store: &'a Store,
    volumes: Vec<HostVolume>,
}

struct HostVolume {
    volume: Volume,
    path: PathBuf,
    node: Option<String>,
    is_recorded: bool,
}

impl HostVolume {
    fn holds_any(&self, paths: &[PathBuf]) -> bool {
        paths.iter().any(|path| path.starts_with(&self.path))
    }
}

impl<'a> HostPaths<'a> {
    pub(super) fn new(store: &'a Store) -> Self {
        let bound = binding::volumes(store).filter(|volume| claims::phase(volume) == "Bound");
        let volumes = bound.filter_map(|volume| {
            let node = volume.object.annotation(PREFERRED_NODE).map(str::to_owned);
            let path = path_of(&volume).filter(|_| node.as_deref() != Some(""))?;
            Some(HostVolume { volume, path, is_recorded: node.is_some(), node })
        });
        let mut volumes: Vec<_> = volumes.collect();
        // A pod may have used the path before the volume was bound, or without passing the scheduler.
        if volumes.iter().any(|volume| volume.node.is_none()) {
            let bound = store.list(&PODS, None).filter(|(_, pod)| pod.node().is_some());
            for pod in bound.filter_map(|(_, pod)| pod.typed::<Pod>()) {
                let Some(node) = pods::node_of(&pod) else { continue };
                let paths = paths_of(store, &pod);
                for host in volumes.iter_mut().filter(|host| host.node.is_none() && host.holds_any(&paths)) {
                    host.node =
                        filter::volume_allows_node(store, &host.volume, node).then(|| node.to_owned());
                }
            }
        }
        Self { store, volumes }
    }

    /// Whether the pod prefers some node.
    pub(super) fn concern(&self, pod: &Pod) -> bool {
        self.volumes.iter().any(|host| host.holds_any(&paths_of(self.store, pod)))
    }

    /// Reduces the nodes that fit a pod to the preferred ones, if any of those fits.
    pub(super) fn narrow(&self, pod: &Pod, machines: &[Machine], candidates: &mut Vec<usize>) {
        let paths = paths_of(self.store, pod);
        for host in self.volumes.iter().filter(|host| host.holds_any(&paths)) {
            let is_preferred = |index: &usize| match &host.node {
                Some(node) => *node == machines[*index].name,
                None => filter::can_mount(&host.volume, &machines[*index]).is_ok(),
            };
            if candidates.iter().any(is_preferred) {
                candidates.retain(is_preferred);
            }
        }
    }

    /// Records the first placement on each volume, and warns of a placement away from the preferred node.
    pub(super) fn placed(&mut self, pod: &Loaded<Pod>, machine: &Machine, plan: &mut Plan) {
        let paths = paths_of(self.store, pod);
        for host in self.volumes.iter_mut().filter(|host| host.holds_any(&paths)) {
            if host.node.is_none() && filter::can_mount(&host.volume, machine).is_err() {
                continue;
            }
            let node = &*host.node.get_or_insert_with(|| machine.name.clone());
            if !std::mem::replace(&mut host.is_recorded, true) {
                let at = ["metadata", "annotations", PREFERRED_NODE];
                plan.write(host.volume.edit(|volume| set(volume, &at, json!(node))));
            }
            if *node != machine.name {
                let message = format!(
                    "The files of hostPath volume {} are on node {node}, where this pod does not fit. It sees \
                     {} of node {} instead. To share files between nodes, use a claim of the class shared.",
                    host.volume.key.name,
                    host.path.display(),
                    machine.name,
                );
                plan.events.push(Note::warning(&pod.key, NAME, "HostPathElsewhere", message));
            }
        }
    }
}

fn path_of(volume: &PersistentVolume) -> Option<PathBuf> {
    Some(PathBuf::from(&volume.spec.as_ref()?.host_path.as_ref()?.path))
}

/// The host paths that a pod mounts, directly or through a claim.
fn paths_of(store: &Store, pod: &Pod) -> Vec<PathBuf> {
    let paths = claims::pod_volumes(pod).filter_map(|volume| match &volume.host_path {
        Some(source) => Some(PathBuf::from(&source.path)),
        None => path_of(&*claims::bound_volume(store, &*claims::claim_of(store, pod, volume).ok()??)?),
    });
    paths.collect()
}
