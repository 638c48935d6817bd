//! Deletion, grace periods, deadlines and orphans.

use super::*;

#[test]
fn deletion_stops_removes_and_forgets() {
    let mut world = World::at_rest(containers(&["a", "b"], "Always"));
    world.exit("b", 1);
    world.delete();
    let plan = world.step();
    assert!(
        matches!(&plan.actions[..], [Action::Stop { container, grace, .. }] if container == "a" && grace.as_secs() == 5),
        "{:?}",
        plan.actions
    );
    world.rest();
    assert!(world.forgotten && world.observed.is_empty());
}

/// The containers that a plan stops, and what each has to end.
fn stopped(plan: &Plan) -> Vec<(&str, u64)> {
    let stops = plan.actions.iter().filter_map(|action| match action {
        Action::Stop { container, grace, .. } => Some((container.as_str(), grace.as_secs())),
        _ => None,
    });
    stops.collect()
}

fn with_sidecars() -> World {
    let mut spec = containers(&["main"], "Always");
    let sidecar = |name: &str| json!({"name": name, "image": "app:1", "restartPolicy": "Always"});
    spec["initContainers"] = json!([sidecar("proxy"), sidecar("log"), sidecar("sync")]);
    let mut world = World::at_rest(spec);
    world.delete();
    world.pod.metadata.deletion_grace_period_seconds = Some(30);
    world
}

#[test]
fn sidecars_end_after_what_they_serve_and_in_reverse_order() {
    let mut world = with_sidecars();
    for (name, left) in [("main", 30), ("sync", 20), ("log", 10)] {
        assert_eq!(stopped(&world.step()), [(name, left)]);
        world.wait(10);
    }
    assert_eq!(stopped(&world.step()), [("proxy", 2)], "its turn comes late, and not too late");
    world.rest();
    assert!(world.forgotten);
}

#[test]
fn when_the_grace_is_over_nobody_waits_for_another() {
    let mut world = with_sidecars();
    assert_eq!(stopped(&world.step()), [("main", 30)]);
    world.wait(31);
    assert_eq!(stopped(&world.plan()), [("proxy", 2), ("log", 2), ("sync", 2)]);
    let mut world = with_sidecars();
    world.pod.metadata.deletion_grace_period_seconds = Some(0);
    assert_eq!(stopped(&world.plan()), [("proxy", 0), ("log", 0), ("sync", 0), ("main", 0)]);
}

#[test]
fn a_shorter_grace_period_is_obeyed() {
    let mut world = World::at_rest(containers(&["a"], "Always"));
    let id = world.id_of("a");
    world.delete();
    world.memory.stopping.insert(id, at(300));
    assert_eq!(world.plan().actions.len(), 1);
    world.memory.stopping.values_mut().for_each(|deadline| *deadline = at(5));
    assert_eq!(world.plan().actions, vec![], "it is under way");
}

#[test]
fn an_active_deadline_ends_a_pod() {
    let mut spec = containers(&["a"], "Always");
    spec["activeDeadlineSeconds"] = json!(60);
    let mut world = World::at_rest(spec);
    assert_eq!(world.plan().wake_at, Some(at(60)));
    world.wait(60);
    let status = world.rest();
    assert_eq!(
        (status.phase.as_deref(), status.reason.as_deref()),
        (Some("Failed"), Some("DeadlineExceeded"))
    );
    assert!(world.observed.iter().all(|observed| !observed.is_running()));
    assert_eq!(world.rest().reason.as_deref(), Some("DeadlineExceeded"));
}

#[test]
fn orphans_are_stopped_before_they_are_removed() {
    let mut world = World::at_rest(containers(&["a"], "Always"));
    let actions = clear_away(world.observed.iter(), &world.memory);
    assert!(matches!(&actions[..], [Action::Stop { .. }]), "{actions:?}");
    actions.into_iter().for_each(|action| world.perform(action));
    let actions = clear_away(world.observed.iter(), &world.memory);
    assert_eq!(actions.len(), 2);
    assert!(actions.iter().all(|action| matches!(action, Action::Remove { .. })));
}
