//! Deleted local claims. The tests play the node.

use super::*;
use crate::claims::released::{Contents, KEPT_FOR, Released, Step, due};

/// Deletes a claim that a pod has used on `desk-2`, and returns its volume.
fn release(world: &mut World, name: &str) -> Key {
    let data = claim(world, name, json!({"storageClassName": "local"}));
    let user = pod(world, name, name, on("desk-2"));
    world.run();
    let volume = volume_of(world, &data);
    [&user, &data].into_iter().for_each(|key| world.delete(key));
    world.run();
    volume
}

/// Takes the steps that are due, and returns them.
fn act(world: &mut World, is_disk_short: bool) -> Vec<Step> {
    let now = world.now.clone();
    let due = due(&world.store, "desk-2", || is_disk_short, &now);
    for (volume, step) in &due {
        let write = match step {
            Step::Inspect => Some(volume.keep(Contents::default(), &now)),
            Step::GiveUp => volume.give_up(&now),
            Step::Erase => volume.finish(&now),
        };
        world.txn(write.unwrap().into());
    }
    world.run();
    due.into_iter().map(|(_, step)| step).collect()
}

fn ask_for(world: &mut World, namespace: &str, name: &str, volume: &Key) -> Key {
    let spec = claim_spec(json!({"storageClassName": "local", "volumeName": volume.name}));
    let key = world.create::<PersistentVolumeClaim>(namespace, name, json!({"spec": spec}));
    world.run();
    key
}

#[test]
fn a_deleted_local_claim_comes_back_only_in_its_namespace_and_is_then_kept_anew() {
    let mut world = world(1);
    let volume = release(&mut world, "data");
    assert_eq!(act(&mut world, false), [Step::Inspect]);
    assert_eq!(Released::restorable(&world.store, "kube-public").count(), 0);
    let thief = ask_for(&mut world, "kube-public", "data", &volume);
    let stranger = claim(&mut world, "new", json!({"storageClassName": "local"}));
    pod(&mut world, "new", "new", on("desk-2"));
    world.advance(KEPT_FOR.as_secs() as i64 - 1);
    world.run();
    assert_ne!(volume_of(&world, &stranger), volume);
    assert_eq!(act(&mut world, false), []);

    let back = ask_for(&mut world, "default", "back", &volume);
    assert_eq!([&thief, &back, &volume].map(|key| phase(&world, key)), ["Pending", "Bound", "Bound"]);
    world.advance(2);
    assert_eq!(act(&mut world, true), []);
    world.delete(&back);
    world.run();
    assert_eq!([act(&mut world, false), act(&mut world, false)], [vec![Step::Inspect], vec![]]);
}

#[test]
fn after_a_day_a_local_volume_binds_to_nothing_and_is_erased() {
    let mut world = world(1);
    let volume = release(&mut world, "data");
    act(&mut world, false);
    world.advance(KEPT_FOR.as_secs() as i64);
    assert_eq!(act(&mut world, false), [Step::GiveUp]);
    let late = ask_for(&mut world, "default", "data", &volume);
    assert_eq!(act(&mut world, false), [Step::Erase]);
    assert_eq!([&late, &volume].map(|key| phase(&world, key)), ["Pending", "gone"]);
}

#[test]
fn a_full_disk_costs_the_oldest_kept_local_volume_first() {
    let mut world = world(1);
    let volumes = ["b", "a", "c"].map(|name| {
        let volume = release(&mut world, name);
        act(&mut world, false);
        world.advance(1);
        volume
    });
    assert_eq!([act(&mut world, true), act(&mut world, true)], [[Step::GiveUp], [Step::Erase]]);
    assert_eq!(act(&mut world, false), []);
    assert_eq!(volumes.each_ref().map(|key| phase(&world, key)), ["gone", "Released", "Released"]);
}
