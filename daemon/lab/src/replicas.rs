//! Whether all Deployments, StatefulSets and DaemonSets have their pods ready. Pure.
//!
//! A status may be from before a fault, so a pod counts only while its containers have processes.

use crate::pods::{PodExt, PodState, full_name};
use anyhow::{Result, bail};
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::collections::BTreeMap;

/// The most pods that one message describes.
const MAX_NAMED: usize = 5;

/// Whether the node of this name runs the container with this id.
pub(crate) type IsRunning<'a> = &'a dyn Fn(&str, &str) -> bool;

#[derive(Default)]
pub(crate) struct Replicas {
    pub deployments: Vec<Deployment>,
    pub(crate) replica_sets: Vec<ReplicaSet>,
    pub(crate) stateful_sets: Vec<StatefulSet>,
    pub(crate) daemon_sets: Vec<DaemonSet>,
    pub pods: Vec<Pod>,
}

/// The containers of the ready replicas, by pod.
#[derive(Debug, Default)]
pub(crate) struct Started(BTreeMap<String, Vec<String>>);

impl Started {
    /// A pod that has other containers than it had `earlier`.
    pub(crate) fn restarted_since(&self, earlier: &Self) -> Option<&str> {
        let restarted = self.0.iter().find(|(pod, now)| earlier.0.get(*pod).is_some_and(|then| then != *now));
        restarted.map(|(pod, _)| pod.as_str())
    }
}

struct Controller<'a> {
    kind: &'static str,
    metadata: &'a ObjectMeta,
    wanted: i32,
    /// As its own status says.
    ready: i32,
}

fn is_owned_by(object: &ObjectMeta, owner: &ObjectMeta) -> bool {
    object.owner_references.iter().flatten().any(|reference| Some(&reference.uid) == owner.uid.as_ref())
}

impl Replicas {
    fn controllers(&self) -> impl Iterator<Item = Controller<'_>> {
        let deployments = self.deployments.iter().map(|it| Controller {
            kind: "deployment",
            metadata: &it.metadata,
            wanted: it.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1),
            ready: it.status.as_ref().and_then(|status| status.ready_replicas).unwrap_or(0),
        });
        let stateful_sets = self.stateful_sets.iter().map(|it| Controller {
            kind: "statefulset",
            metadata: &it.metadata,
            wanted: it.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1),
            ready: it.status.as_ref().and_then(|status| status.ready_replicas).unwrap_or(0),
        });
        let daemon_sets = self.daemon_sets.iter().map(|it| {
            // A new one has not counted its nodes yet.
            let status = it.status.as_ref().filter(|status| status.observed_generation.is_some());
            Controller {
                kind: "daemonset",
                metadata: &it.metadata,
                wanted: status.map_or(1, |status| status.desired_number_scheduled),
                ready: status.map_or(0, |status| status.number_ready),
            }
        });
        deployments.chain(stateful_sets).chain(daemon_sets)
    }

    fn pods_of<'a>(&'a self, controller: &'a ObjectMeta) -> impl Iterator<Item = &'a Pod> {
        let sets = self.replica_sets.iter().map(|set| &set.metadata);
        let owners: Vec<_> = sets.filter(|set| is_owned_by(set, controller)).chain([controller]).collect();
        self.pods.iter().filter(move |pod| owners.iter().any(|owner| is_owned_by(&pod.metadata, owner)))
    }

    /// The error names the first controller that lacks pods, and the state of those.
    pub(crate) fn check(&self, is_running: IsRunning) -> Result<Started> {
        let mut started = Started::default();
        for Controller { kind, metadata, wanted, ready } in self.controllers() {
            let mut confirmed = 0;
            let mut troubles = Vec::new();
            for pod in self.pods_of(metadata) {
                if pod.state() != PodState::Ready {
                    troubles.push(pod.describe());
                } else if pod.running_containers().any(|id| !is_running(pod.node(), id)) {
                    troubles.push(format!("{}, but a container of it has ended", pod.describe()));
                } else {
                    confirmed += 1;
                    started.0.insert(pod.full_name(), pod.running_containers().map(str::to_owned).collect());
                }
            }
            let ready = ready.min(confirmed);
            if ready < wanted {
                let named: String = troubles.iter().take(MAX_NAMED).flat_map(|it| ["\n  ", it]).collect();
                bail!("{kind} {} has {ready} of {wanted} pods ready{named}", full_name(metadata));
            }
        }
        Ok(started)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};

    fn metadata(name: &str, owner: &str) -> Value {
        let owner = json!({"apiVersion": "apps/v1", "kind": "Any", "name": owner, "uid": owner});
        json!({"namespace": "default", "name": name, "uid": name, "ownerReferences": [owner]})
    }

    /// A Deployment whose status says that its one pod is ready.
    fn web(container: Value) -> Replicas {
        let ready = if container["ready"] == true { "True" } else { "False" };
        let status = json!({
            "phase": "Running", "conditions": [{"type": "Ready", "status": ready}], "containerStatuses": [container],
        });
        let pod =
            json!({"metadata": metadata("web-1-a", "web-1"), "spec": {"nodeName": "d2"}, "status": status});
        let deployment = json!({"metadata": metadata("web", ""), "status": {"readyReplicas": 1}});
        Replicas {
            deployments: vec![from_value(deployment).unwrap()],
            replica_sets: vec![from_value(json!({"metadata": metadata("web-1", "web")})).unwrap()],
            pods: vec![from_value(pod).unwrap()],
            ..Replicas::default()
        }
    }

    fn running(digit: &str) -> Replicas {
        let id = format!("docker://{}", digit.repeat(64));
        web(json!({"name": "main", "ready": true, "containerID": id, "state": {"running": {}}}))
    }

    #[test]
    fn a_status_from_before_the_fault_is_not_believed() {
        assert!(running("a").check(&|node, id| node == "d2" && id == "a".repeat(64)).is_ok());
        assert_eq!(
            running("a").check(&|_, _| false).unwrap_err().to_string(),
            "deployment default/web has 0 of 1 pods ready\n  \
             pod default/web-1-a on d2 is ready, but a container of it has ended"
        );
    }

    #[test]
    fn a_pod_that_is_not_ready_is_named_with_its_state() {
        let replicas = web(json!({
            "name": "main", "ready": false, "restartCount": 4,
            "state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": {"terminated": {"exitCode": 2}},
        }));
        let error = replicas.check(&|_, _| true).unwrap_err().to_string();
        let expected = "pod default/web-1-a on d2 is unready: container main waits (CrashLoopBackOff), after 4 \
                        restart(s) and the exit code 2";
        assert!(error.ends_with(expected), "{error}");
    }

    #[test]
    fn a_restart_between_two_looks_is_noticed() {
        let [before, same, after] = ["a", "a", "b"].map(|id| running(id).check(&|_, _| true).unwrap());
        assert_eq!(same.restarted_since(&before), None);
        assert_eq!(after.restarted_since(&before), Some("default/web-1-a"));
    }

    #[test]
    fn a_daemon_set_without_a_status_is_not_ready() {
        let daemon_sets = vec![from_value(json!({"metadata": metadata("logs", "")})).unwrap()];
        assert!(Replicas { daemon_sets, ..Replicas::default() }.check(&|_, _| true).is_err());
    }
}
