//! Nodes that a pod avoids for as long as another node can run it.
//!
//! A required affinity would keep the pod pending when no other node suits it. A preferred one would send it straight back,
//! since a node that fails its tasks is the only one with room.

use super::cluster::{Cluster, Machine};
use super::demand::Demand;
use super::filter::{self, Architectures, PodClaims};
use super::shares::controller;
use crate::controller::pods;
use crate::state::{Object, Store};
use std::collections::BTreeSet;

/// The annotation of a pod with the names of the nodes that it avoids, separated by commas. A pod that has it, even
/// empty, also avoids those in the same annotation of its controller.
pub const AVOID_NODES: &str = "gaggle.dev/avoid-nodes";

/// The nodes that the pod does not get now. If that would leave it none, its own list is dropped first.
pub(super) fn nodes(store: &Store, cluster: &Cluster, pod: &Object, demand: &Demand) -> BTreeSet<String> {
    let Some(own) = pod.annotation(AVOID_NODES) else { return BTreeSet::new() };
    let shared = controller(store, demand.namespace(), pod).and_then(|owner| owner.annotation(AVOID_NODES));
    let shared = names(shared.unwrap_or_default());
    let leaves_a_node = |avoided: &BTreeSet<String>| {
        let Ok(claims) = PodClaims::of(store, cluster, &demand.pod) else { return false };
        let architectures = Architectures::of(store, cluster, demand);
        cluster.machines.iter().filter(|machine| !avoided.contains(&machine.name)).any(|machine| {
            cluster.compared(1);
            let fits = filter::check(demand, &without_tasks(machine));
            fits.and(claims.check(machine)).and(architectures.check(machine)).is_ok()
        })
    };
    let choices = [&names(own) | &shared, shared];
    choices.into_iter().find(|avoided| avoided.is_empty() || leaves_a_node(avoided)).unwrap_or_default()
}

fn names(list: &str) -> BTreeSet<String> {
    list.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// The node once its tasks have ended. Its other pods may stay for ever.
fn without_tasks(machine: &Machine) -> Machine {
    let mut later = machine.emptied();
    later.held.clear();
    machine
        .pods
        .iter()
        .filter(|other| !pods::is_batch(&other.pod))
        .for_each(|other| later.place(other.clone()));
    later
}

#[cfg(test)]
mod tests {
    use super::super::tests::{asking, node, place_of, pod, run, why};
    use super::*;
    use crate::controller::harness::World;
    use crate::state::Key;
    use k8s_openapi::api::batch::v1::Job;
    use serde_json::json;

    /// The node `a` has three CPUs, and `b` has one.
    fn world() -> World {
        let mut world = World::new(1);
        node(&mut world, "a", "3", |_| ());
        node(&mut world, "b", "1", |_| ());
        world
    }

    fn task(world: &mut World, name: &str, cpu: &str, job: &str, avoided: &str) -> Key {
        let key = pod(world, name, asking(cpu));
        let owner =
            json!({"apiVersion": "batch/v1", "kind": "Job", "name": job, "uid": job, "controller": true});
        world.edit(&key, |pod| {
            pod["metadata"]["annotations"] = json!({AVOID_NODES: avoided});
            pod["metadata"]["ownerReferences"] = json!([owner]);
        });
        run(world, &[]);
        key
    }

    #[test]
    fn a_pod_waits_for_another_node_only_if_that_will_have_room() {
        let world = &mut world();
        let [first, second, large] = [("first", "1"), ("second", "1"), ("large", "2")]
            .map(|(name, cpu)| task(world, name, cpu, "j", "a"));
        assert_eq!(place_of(world, &first).as_deref(), Some("b"));
        assert!(why(world, &second).contains(AVOID_NODES));
        assert_eq!(place_of(world, &large).as_deref(), Some("a"));
        world.edit(&first, |pod| pod["metadata"]["ownerReferences"] = json!([]));
        run(world, &[]);
        assert_eq!(place_of(world, &second).as_deref(), Some("a"), "a pod that is no task may never end");
    }

    #[test]
    fn a_controllers_list_comes_first_and_holds_only_for_its_own_pods() {
        let world = &mut world();
        world.create::<Job>("default", "j", json!({"metadata": {"annotations": {AVOID_NODES: "a"}}}));
        let tasks = [("retry", "j", "b"), ("queued", "j", ""), ("unrelated", "k", "")];
        let keys = tasks.map(|(name, job, avoided)| task(world, name, "1", job, avoided));
        assert_eq!(keys.map(|key| place_of(world, &key)), [Some("b".into()), None, Some("a".into())]);
    }
}
