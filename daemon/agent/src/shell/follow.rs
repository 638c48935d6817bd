//! Turns the replica's pods into entries.

use super::entry::{Entry, Wanted};
use super::state::Shell;
use crate::identity::{PodId, fencing_token_of};
use crate::offer::OWNER_APPEARS_WITHIN;
use crate::spec::{Filling, is_volume_of};
use gaggle_sched::claims;
use gaggle_sched::controller::identity::is_single;
use gaggle_sched::controller::node::PEER;
use gaggle_sched::state::{Key, Object, resource_of};
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{ConfigMap, Node, Pod, Secret, ServiceAccount};
use k8s_openapi::jiff::Timestamp;
use std::collections::BTreeSet;
use std::sync::Arc;

impl Shell {
    /// Applies the local replica's changes since the last call.
    pub(crate) fn follow(&mut self) {
        let changes = self.seen.map(|seen| self.inputs.view.changes_after(seen));
        let Some(Ok(changes)) = changes else { return self.follow_all() };
        let (pods, nodes) = (resource_of::<Pod>(), resource_of::<Node>());
        let sets = resource_of::<ReplicaSet>();
        let (config_maps, secrets) = (resource_of::<ConfigMap>(), resource_of::<Secret>());
        let accounts = resource_of::<ServiceAccount>();
        let mut look = false;
        if let (Some(seen), Some(last)) = (&mut self.seen, changes.last()) {
            seen.revision = last.revision;
        }
        for change in &changes {
            let resource = &change.key.resource;
            if *resource == pods {
                let here = change.object.as_ref().is_some_and(|object| self.is_bound_here(object));
                let known = self.entries.values().any(|entry| {
                    entry.id.name == change.key.name && entry.id.namespace == change.key.namespace
                });
                look |= here || known || self.is_refused_key(&change.key);
            } else if *resource == nodes {
                look |= change.key.name == self.inputs.owner.node;
                let waiting = self.entries.iter().filter(|(_, entry)| entry.offered.is_some());
                self.dirty.extend(waiting.map(|(uid, _)| uid.clone()));
            } else if *resource == sets {
                let waiting = self.entries.iter().filter(|(_, entry)| entry.offered.is_some());
                self.dirty.extend(waiting.map(|(uid, _)| uid.clone()));
            } else if *resource == config_maps || *resource == secrets {
                let of = if *resource == config_maps { Filling::ConfigMap } else { Filling::Secret };
                let name = change.key.name.as_str();
                for (uid, entry) in &mut self.entries {
                    if entry.id.namespace == change.key.namespace {
                        let pod = entry.wanted.as_ref().map(|wanted| &wanted.pod);
                        entry.outdated |= pod.is_some_and(|pod| is_volume_of(pod, of, name));
                        self.dirty.insert(uid.clone());
                    }
                }
            } else if *resource == claims::CLAIMS || *resource == claims::VOLUMES {
                let has_claim = |pod: &Pod| claims::claim_keys(pod).next().is_some();
                let users = self.entries.iter().filter(|(_, entry)| entry.pod().is_some_and(has_claim));
                self.dirty.extend(users.map(|(uid, _)| uid.clone()));
                look |= self.gate.is_some();
            } else if *resource == accounts {
                // A recreated account of the same name has different tokens.
                for (uid, entry) in &mut self.entries {
                    if entry.id.namespace == change.key.namespace {
                        entry.renew_at = None;
                        self.dirty.insert(uid.clone());
                    }
                }
            }
        }
        if look {
            self.look();
        }
    }

    /// A replica that follows no group, or lags behind it, may lack wanted pods. On a node that has left, no pod is wanted.
    pub(crate) fn knows_all_wanted(&self) -> bool {
        let told = *self.inputs.current.borrow() && self.inputs.hold.was_confirmed();
        told || self.inputs.left.is_cancelled()
    }

    /// Whether the entry's pod is known not to belong on this node.
    pub(crate) fn is_orphan(&self, entry: &Entry) -> bool {
        entry.wanted.is_none() && (self.knows_all_wanted() || self.is_refused(&entry.id))
    }

    fn is_bound_here(&self, object: &Object) -> bool {
        object.node() == Some(&self.inputs.owner.node)
    }

    pub(crate) fn follow_all(&mut self) {
        self.seen = Some(self.inputs.view.seen());
        self.look();
        // The changes are unknown, so assume that everything changed.
        self.entries.values_mut().for_each(|entry| entry.outdated = true);
        self.dirty.extend(self.entries.keys().cloned());
    }

    /// The entry's own copy of an unchanged pod. It is already decoded, and the replica's may not be.
    fn known_copy(&self, object: &Object, group: Option<&String>) -> Option<Arc<Object>> {
        let entry = self.entries.get(object.uid()).filter(|entry| entry.of_group.as_ref() == group)?;
        let known = &entry.wanted.as_ref()?.object;
        (known.revision() == object.revision()).then(|| known.clone())
    }

    /// Reconciles the entries with this node's pods in the local replica.
    fn look(&mut self) {
        let node = self.inputs.owner.node.clone();
        let (objects, addresses, group) = self.inputs.view.read(|store| {
            let holder = store.get(&Key::of::<Node>("", &node)).and_then(|node| node.annotation(PEER));
            let is_ours = holder.zip(self.inputs.peer.get()).is_none_or(|(holder, me)| holder == me);
            let bound = store.on_node(&node).filter(|_| is_ours && !self.inputs.left.is_cancelled());
            let objects: Vec<_> = bound.filter_map(|key| store.get(key).cloned()).collect();
            let group = store.lineage().map(|lineage| lineage.group.clone());
            (objects, store.get_as::<Node>("", &node).map(|node| internal_ips(&node)), group)
        });
        if let Some(addresses) = addresses
            && addresses != self.desktop.host_ips
        {
            self.desktop.host_ips = addresses;
            self.dirty.extend(self.entries.keys().cloned());
        }
        let now = Timestamp::now();
        let mut present = BTreeSet::new();
        let objects =
            objects.into_iter().map(|object| self.known_copy(&object, group.as_ref()).unwrap_or(object));
        for (object, pod) in self.pass_gate(objects.collect()) {
            let id = PodId::of(&pod);
            if id.uid.is_empty() {
                continue;
            }
            present.insert(id.uid.clone());
            let entry = self.entries.entry(id.uid.clone()).or_insert_with(|| Entry::new(id.clone(), now));
            let fencing_token = fencing_token_of(&pod);
            if fencing_token < entry.fencing_token {
                tracing::warn!(pod = %id.name, namespace = %id.namespace, %fencing_token, obeyed = %entry.fencing_token,
                    "ignoring a stale pod binding");
                continue;
            }
            let same =
                entry.wanted.as_ref().is_some_and(|wanted| wanted.object.revision() == object.revision());
            entry.of_group.clone_from(&group);
            entry.offered = None;
            if !same {
                entry.fencing_token = fencing_token;
                // Its volumes may expose its labels and annotations.
                let told = |pod: &Pod| (pod.metadata.labels.clone(), pod.metadata.annotations.clone());
                entry.outdated |= entry.wanted.as_ref().is_none_or(|wanted| told(&wanted.pod) != told(&pod));
                self.single_candidates.extend(is_single(&pod).then(|| id.uid.clone()));
                // A finished pod may stay for days.
                let object = if object.is_finished() { object.without_tree() } else { object };
                entry.wanted = Some(Wanted { object, pod });
                self.dirty.insert(id.uid);
            }
        }
        if self.knows_all_wanted() {
            let left = self.inputs.left.is_cancelled();
            for (uid, entry) in &mut self.entries {
                if !present.contains(uid) {
                    let was = entry.wanted.take().filter(|_| entry.of_group != group && !left);
                    if let (Some(was), Ok(until)) = (was, now.checked_add(OWNER_APPEARS_WITHIN)) {
                        entry.offered = Some((was.object, until));
                    }
                    self.dirty.insert(uid.clone());
                }
            }
        }
    }
}

fn internal_ips(node: &Node) -> Vec<String> {
    let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    addresses.filter(|address| address.type_ == "InternalIP").map(|address| address.address.clone()).collect()
}
