//! The Endpoints and EndpointSlices of each Service: from its pods, or mirrored from hand-written Endpoints.

use super::slices::{self, Groups, MAX_ENDPOINTS};
use crate::lock;
use crate::services::SERVICE_NAME;
use gaggle_sched::controller::names::Origin;
use gaggle_sched::controller::selector::Labels;
use gaggle_sched::controller::{Controller, Note, Plan};
use gaggle_sched::state::{Change, Expect, Key, Object, Resource, Revision, Store, Write};
use k8s_openapi::api::core::v1::{Endpoints, Namespace, Pod, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

const NAME: &str = "endpoint-controller";
const PODS: Resource = Resource::fixed("pods");
const SERVICES: Resource = Resource::fixed("services");
const ENDPOINTS: Resource = Resource::fixed("endpoints");
const SLICES: Resource = Resource::fixed("endpointslices.discovery.k8s.io");
const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
const MANAGER: &str = "endpointslice-controller.k8s.io";
const MIRROR: &str = "endpointslicemirroring-controller.k8s.io";
const SKIP_MIRROR: &str = "endpointslice.kubernetes.io/skip-mirror";

/// A Service's selector and at least the pods that match it.
struct Members {
    selector: Labels,
    pods: BTreeSet<String>,
}

/// It indexes each Service's pods, so a namespace is scanned only when a selector is new.
#[derive(Default)]
pub(crate) struct EndpointsController(Mutex<BTreeMap<Key, Members>>);

/// The labels of an unfinished pod. Nothing decoded stays cached.
fn labels_of(pod: &Object) -> Option<Value> {
    (!pod.is_finished()).then(|| pod.decoded()["metadata"]["labels"].clone())
}

fn selects(selector: &Labels, labels: &Value) -> bool {
    selector.iter().all(|(name, value)| labels[name] == *value)
}

impl EndpointsController {
    fn pods(&self, store: &Store, key: &Key, selector: &Labels) -> Vec<Arc<Pod>> {
        let mut index = lock(&self.0);
        let is_member = |pod: &Object| labels_of(pod).is_some_and(|labels| selects(selector, &labels));
        let names = match index.remove(key).filter(|members| members.selector == *selector) {
            Some(members) => members.pods,
            None => {
                let all = store.list(&PODS, Some(&key.namespace));
                all.filter(|(_, pod)| is_member(pod)).map(|(key, _)| key.name).collect()
            }
        };
        let (pods, typed) = names
            .into_iter()
            .filter_map(|name| {
                let pod = store.get(&Key::new(PODS, &key.namespace, &name)).filter(|pod| is_member(pod))?;
                Some((name, pod.typed::<Pod>()?))
            })
            .unzip();
        index.insert(key.clone(), Members { selector: selector.clone(), pods });
        typed
    }
}

impl Controller for EndpointsController {
    fn name(&self) -> &'static str {
        NAME
    }

    fn concerned(&self, _: &Store, change: &Change) -> Vec<Key> {
        let Key { resource, namespace, name } = &change.key;
        let versions = || change.previous.iter().chain(&change.object);
        if *resource == PODS {
            let mut index = lock(&self.0);
            let services = index.range_mut(Key::new(SERVICES, namespace, "")..);
            let labels = LazyCell::new(|| versions().filter_map(|pod| labels_of(pod)).collect::<Vec<_>>());
            let mut concerned = Vec::new();
            for (key, members) in services.take_while(|(key, _)| key.namespace == *namespace) {
                if labels.iter().any(|labels| selects(&members.selector, labels)) {
                    members.pods.insert(name.clone());
                    concerned.push(key.clone());
                }
            }
            concerned
        } else if *resource == SERVICES || *resource == ENDPOINTS {
            vec![Key::new(SERVICES, namespace, name)]
        } else if *resource == SLICES {
            versions()
                .filter_map(|slice| Some(Key::new(SERVICES, namespace, slice.label(SERVICE_NAME)?)))
                .collect()
        } else {
            Vec::new()
        }
    }

    fn all(&self, store: &Store) -> Vec<Key> {
        lock(&self.0).clear();
        store.list(&SERVICES, None).map(|(key, _)| key).collect()
    }

    fn reconcile(&self, store: &Store, key: &Key, now: &Time) -> Plan {
        let ends = store.get(&Key::of::<Namespace>("", &key.namespace)).is_some_and(|it| it.is_terminating());
        let service =
            store.get(key).filter(|it| !ends && !it.is_terminating()).and_then(|it| it.typed::<Service>());
        let spec = service.as_ref().and_then(|service| service.spec.as_ref());
        let is_alias = spec.is_some_and(|spec| spec.type_.as_deref() == Some("ExternalName"));
        let selector = spec.and_then(|spec| spec.selector.as_ref()).filter(|it| !it.is_empty() && !is_alias);
        if selector.is_none() {
            lock(&self.0).remove(key);
        }
        // What a deleted Service owned is left to the garbage collector.
        let (Some(service), Some(spec)) = (&service, spec) else { return Plan::default() };
        let uid = service.metadata.uid.as_deref().unwrap_or_default();
        let mut writer = Writer { store, service: key, uid, now, writes: Vec::new(), kept: BTreeSet::new() };
        let mut labels = service.metadata.labels.clone().unwrap_or_default();
        if spec.cluster_ip.as_deref() == Some("None") {
            labels.insert("service.kubernetes.io/headless".into(), String::new());
        }
        let endpoints = Key::new(ENDPOINTS, &key.namespace, &key.name);
        if let Some(selector) = selector {
            let mut groups = Groups::new();
            for pod in self.pods(store, key, selector) {
                slices::add_pod(&mut groups, &key.name, spec, &pod);
            }
            let subsets = Some(slices::to_subsets(&groups)).filter(|subsets| !subsets.is_empty());
            writer.keep(
                endpoints,
                &labels,
                json!({"apiVersion": "v1", "kind": "Endpoints", "subsets": subsets}),
            );
            if groups.is_empty() {
                groups.push(Default::default());
            }
            writer.keep_slices(&groups, labels, MANAGER);
        } else if let Some(written) = store.get(&endpoints).filter(|it| it.label(SKIP_MIRROR) != Some("true"))
            && let Some(written) = written.typed::<Endpoints>().filter(|_| !is_alias)
        {
            let groups = slices::from_subsets(written.subsets.as_deref().unwrap_or_default());
            writer.keep_slices(&groups, labels, MIRROR);
        }
        let mut plan = Plan::default();
        plan.transaction(writer.finish());
        if !plan.writes.is_empty()
            && spec.ports.iter().flatten().any(|it| it.protocol.as_deref() == Some("SCTP"))
        {
            plan.events.push(Note::warning(
                key,
                NAME,
                "UnsupportedProtocol",
                "SCTP is not forwarded; use TCP or UDP",
            ));
        }
        plan
    }
}

/// The writes that make a Service's dependents what they should be.
struct Writer<'a> {
    store: &'a Store,
    service: &'a Key,
    uid: &'a str,
    now: &'a Time,
    writes: Vec<Write>,
    kept: BTreeSet<Key>,
}

impl Writer<'_> {
    fn keep_slices(&mut self, groups: &Groups, mut labels: Labels, manager: &str) {
        labels.insert(SERVICE_NAME.into(), self.service.name.clone());
        labels.insert(MANAGED_BY.into(), manager.into());
        let parts = groups.iter().flat_map(|(ports, endpoints)| {
            let empty = endpoints.is_empty().then_some(endpoints.as_slice());
            endpoints.chunks(MAX_ENDPOINTS).chain(empty).map(move |part| (ports, part))
        });
        for (ordinal, (ports, endpoints)) in (0..).zip(parts) {
            let origin = Origin { owner_uid: self.uid, purpose: "slice", ordinal, revision: Revision(0) };
            let slice = json!({
                "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
                "ports": ports, "endpoints": endpoints,
            });
            self.keep(
                Key::new(SLICES, &self.service.namespace, origin.name(&self.service.name)),
                &labels,
                slice,
            );
        }
    }

    /// Creates the object or sets these fields in it. A null removes a field.
    fn keep(&mut self, key: Key, labels: &Labels, fields: Value) {
        let existing = self.store.get(&key);
        let mut value = existing.map(|object| object.value().clone()).unwrap_or_else(|| {
            let purpose = &key.to_string();
            let uid =
                Origin { owner_uid: self.uid, purpose, ordinal: 0, revision: self.store.revision() }.uid();
            json!({"metadata": {
                "name": key.name, "namespace": key.namespace, "uid": uid, "creationTimestamp": self.now,
            }})
        });
        if !labels.is_empty() || !value["metadata"]["labels"].is_null() {
            value["metadata"]["labels"] = json!(labels);
        }
        value["metadata"]["ownerReferences"] = json!([{
            "apiVersion": "v1", "kind": "Service", "name": self.service.name, "uid": self.uid,
            "controller": true, "blockOwnerDeletion": true,
        }]);
        if let (Value::Object(value), Value::Object(fields)) = (&mut value, fields) {
            value.extend(fields);
            value.retain(|_, field| !field.is_null());
        }
        if existing.is_none_or(|object| *object.value() != value) {
            let expect = existing.map_or(Expect::Absent, |object| Expect::Revision(object.revision()));
            self.writes.push(Write::Put { key: key.clone(), value, expect, intent: None });
        }
        self.kept.insert(key);
    }

    /// Adds the deletion of what this controller made earlier and did not keep.
    fn finish(mut self) -> Vec<Write> {
        for key in self.store.owned_by(self.service, self.uid).filter(|key| !self.kept.contains(key)) {
            let Some(object) = self.store.get(key) else { continue };
            let is_ours = match key.resource == SLICES {
                true => matches!(object.label(MANAGED_BY), Some(MANAGER | MIRROR)),
                false => key.resource == ENDPOINTS && self.store.adopted(key).is_none(),
            };
            if is_ours {
                let expect = Expect::Revision(object.revision());
                self.writes.push(Write::Delete { key: key.clone(), expect, intent: None });
            }
        }
        self.writes
    }
}
