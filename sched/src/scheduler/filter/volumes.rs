//! Whether a node can mount a pod's claims, and the binding of claims that wait for their first consumer.
//!
//! Those claims are bound in the pod's own transaction. If two pods of one round pick the same claim or
//! volume, the second transaction conflicts and that pod is scheduled again.

use super::{Rejection, affinity};
use crate::claims::binding::{self, Claim, Volume};
use crate::claims::{self, SERVED_DRIVER, SHARED_DRIVER, SHARED_VOLUMES_LABEL, provision};
use crate::confinement::{self, has_confined_label};
use crate::controller::{node, pods};
use crate::scheduler::cluster::{Cluster, Machine};
use crate::scheduler::demand::Demand;
use crate::state::{Key, Store, Write};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The claims of one pod.
#[derive(Default)]
pub(in crate::scheduler) struct PodClaims {
    bound: Vec<Arc<PersistentVolume>>,
    unbound: Vec<Unbound>,
}

struct Unbound {
    claim: Claim,
    candidates: Vec<Volume>,
    /// The claim's class, if it can provision a volume for it.
    class: Option<Arc<StorageClass>>,
}

enum Choice<'a> {
    Bind(&'a Volume),
    Provision(&'a StorageClass),
}

impl PodClaims {
    /// An error is a reason that holds for every node.
    pub(in crate::scheduler) fn of(store: &Store, cluster: &Cluster, pod: &Pod) -> Result<Self, String> {
        for volume in claims::pod_volumes(pod) {
            claims::claim_of(store, pod, volume)?;
        }
        let resolved = |volume| claims::resolved_key(crate::storage::Records(store.objects()), pod, volume);
        let keys: BTreeSet<Key> = claims::pod_volumes(pod).filter_map(resolved).collect();
        let mut found = Self::default();
        for claim in keys.iter().filter_map(|key| Claim::get(store, key)) {
            let name = &claim.key.name;
            if claim.object.is_terminating() {
                return Err(format!("persistentvolumeclaim \"{name}\" is being deleted"));
            }
            if let Some(user) = exclusive_user(cluster, &claim) {
                return Err(format!(
                    "persistentvolumeclaim \"{name}\" is ReadWriteOncePod and in use by pod {user}"
                ));
            }
            match claims::bound_volume(store, &claim) {
                Some(volume) => found.bound.push(volume),
                // A pod with `nodeName` may already use the claim. The binder then binds it for that node.
                None if binding::waits_for_consumer(store, &claim) && !has_pinned_user(cluster, &claim) => {
                    cluster.compared(store.count(&claims::VOLUMES));
                    found.unbound.push(Unbound::new(store, claim)?);
                }
                None => return Err("pod has unbound immediate PersistentVolumeClaims".to_owned()),
            }
        }
        // The claim with the least choice picks first.
        found.unbound.sort_by_key(|unbound| unbound.candidates.len());
        Ok(found)
    }

    pub(in crate::scheduler) fn check(&self, machine: &Machine) -> Result<(), Rejection> {
        self.bound.iter().try_for_each(|volume| can_mount(volume, machine))?;
        self.choose(machine).map(drop)
    }

    /// The writes that bind the unbound claims on a node that passed [`Self::check`].
    pub(in crate::scheduler) fn bind(&self, store: &Store, machine: &Machine, now: &Time) -> Vec<Write> {
        let choices = self.unbound.iter().zip(self.choose(machine).unwrap_or_default());
        let writes = choices.flat_map(|(Unbound { claim, .. }, choice)| match choice {
            Choice::Bind(volume) => binding::bind(claim, volume),
            Choice::Provision(class) => provision::provision(store, claim, class, Some(&machine.name), now),
        });
        writes.collect()
    }

    fn choose(&self, machine: &Machine) -> Result<Vec<Choice<'_>>, Rejection> {
        let mut taken = BTreeSet::new();
        let choices = self.unbound.iter().map(|unbound| {
            let mut usable = unbound.candidates.iter().filter(|volume| can_mount(volume, machine).is_ok());
            match (usable.find(|volume| taken.insert(&volume.key)), &unbound.class) {
                (Some(volume), _) => Ok(Choice::Bind(volume)),
                (None, Some(class)) if class.provisioner == SHARED_DRIVER => {
                    can_mount_shared(machine).map(|()| Choice::Provision(class))
                }
                (None, Some(class)) => can_hold_data(machine).map(|()| Choice::Provision(class)),
                (None, None) => {
                    Err(Rejection::fixed("node(s) didn't find available persistent volumes to bind"))
                }
            }
        });
        choices.collect()
    }
}

impl Unbound {
    fn new(store: &Store, claim: Claim) -> Result<Self, String> {
        let candidates = binding::candidates(store, &claim);
        let is_reserved = candidates.iter().any(|volume| binding::is_reserved_for(volume, &claim));
        let class = claims::class_of(store, &claim)
            .filter(|class| provision::is_built_in(&class.provisioner) && !is_reserved);
        match class.as_ref().and_then(|class| provision::refusal(&claim, class)) {
            Some(why) if candidates.is_empty() => {
                Err(format!("persistentvolumeclaim \"{}\": {why}", claim.key.name))
            }
            Some(_) => Ok(Self { claim, candidates, class: None }),
            None => Ok(Self { claim, candidates, class }),
        }
    }
}

fn users<'a>(cluster: &'a Cluster, claim: &Claim) -> impl Iterator<Item = &'a Arc<Demand>> {
    let placed = cluster.machines.iter().flat_map(|machine| &machine.pods).inspect(|_| cluster.compared(1));
    placed.filter(|placed| claims::claim_keys(&placed.pod).any(|key| key == claim.key))
}

fn has_pinned_user(cluster: &Cluster, claim: &Claim) -> bool {
    users(cluster, claim).any(|user| pods::node_of(&user.pod).is_some())
}

/// The pod that holds a ReadWriteOncePod claim.
fn exclusive_user<'a>(cluster: &'a Cluster, claim: &Claim) -> Option<&'a str> {
    claim.spec.as_ref()?.access_modes.iter().flatten().find(|mode| *mode == "ReadWriteOncePod")?;
    users(cluster, claim).next().map(|user| user.key.name.as_str())
}

pub(in crate::scheduler) fn can_mount(volume: &PersistentVolume, machine: &Machine) -> Result<(), Rejection> {
    let required = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    if required
        .is_some_and(|nodes| !nodes.node_selector_terms.iter().any(|term| affinity::fits(term, machine)))
    {
        return Err(Rejection::fixed("node(s) had volume node affinity conflict"));
    }
    if has_confined_label(&machine.labels) {
        confinement::check_volume(volume).map_err(|violation| Rejection::confined(&violation))?;
    }
    if required.is_none() && volume.spec.as_ref().is_some_and(|spec| spec.host_path.is_some()) {
        can_hold_data(machine)?;
    }
    let shared = claims::handle(volume, SHARED_DRIVER).or(claims::handle(volume, SERVED_DRIVER));
    shared.map_or(Ok(()), |_| can_mount_shared(machine))
}

/// For a persistent volume whose files would be on whichever node runs its pod.
fn can_hold_data(machine: &Machine) -> Result<(), Rejection> {
    if node::has_guest_label(&machine.labels) {
        return Err(Rejection::fixed("node(s) were guests, which hold no persistent volumes"));
    }
    Ok(())
}

fn can_mount_shared(machine: &Machine) -> Result<(), Rejection> {
    if machine.labels.get(SHARED_VOLUMES_LABEL).is_some_and(|value| value == "true") {
        return Ok(());
    }
    Err(Rejection::fixed(format!(
        "node(s) cannot mount shared volumes (no label {SHARED_VOLUMES_LABEL}=true)"
    )))
}

/// Whether the scheduler would let a pod on `node` use the volume.
pub fn volume_allows_node(store: &Store, volume: &PersistentVolume, node: &str) -> bool {
    let object = store.get_as::<Node>("", node).unwrap_or_default();
    can_mount(volume, &Machine::bare(node.to_owned(), &object)).is_ok()
}
