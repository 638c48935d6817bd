use super::*;
use crate::results::tests::{carry_over, fork};

/// Two sides that went on separately from `base`.
fn sides(base: &World) -> (World, World) {
    (fork(base, "old", 1), fork(base, "current", 2))
}

#[test]
fn claims_of_a_stateful_set_keep_their_volumes() {
    let (mut old, mut current) = sides(&world(1));
    let set = templates::stateful_set(&mut old, json!({"whenDeleted": "Delete"}));
    let desired = json!({"spec": old.value(&set)["spec"]});
    current.create::<k8s_openapi::api::apps::v1::StatefulSet>("default", "db", desired);
    carry_over(&old, &mut current);
    current.run();
    for (key, _) in old.store.list(&CLAIMS, None) {
        assert_eq!((volume_of(&current, &key), phase(&current, &key)), (volume_of(&old, &key), "Bound"));
    }
    current.delete(&set);
    current.run();
    carry_over(&old, &mut current);
    assert_eq!(current.store.count(&VOLUMES), 0, "a repeated merge restores nothing");
}

#[test]
fn a_binding_and_its_preferred_node_survive() {
    let mut base = world(1);
    let disk = volume(&mut base, "disk", "9Gi", json!({}));
    let data = claim(&mut base, "data", json!({"storageClassName": ""}));
    let (mut old, mut current) = sides(&base);
    pod(&mut old, "user", "data", on("desk-2"));
    old.run();
    volume(&mut current, "better", "2Gi", json!({}));
    carry_over(&old, &mut current);
    current.run();
    assert_eq!(volume_of(&current, &data), disk);
    assert_eq!(current.value(&disk)["metadata"]["annotations"][PREFERRED_NODE], "desk-2");
}

#[test]
fn a_second_volume_of_one_claim_is_retained_unless_both_are_shared() {
    for (class, is_same_claim, retained) in [("shared", false, 0), ("local", false, 1), ("local", true, 1)] {
        let (mut base, spec) = (world(1), json!({"storageClassName": class}));
        let data = Key::new(CLAIMS, "default", "data");
        is_same_claim.then(|| claim(&mut base, "data", spec.clone()));
        let (mut old, mut current) = sides(&base);
        for (side, node) in [(&mut old, "desk-0"), (&mut current, "desk-1")] {
            (!is_same_claim).then(|| claim(side, "data", spec.clone()));
            pod(side, "user", "data", on(node));
            side.run();
        }
        let kept = volume_of(&current, &data);
        carry_over(&old, &mut current);
        current.run();
        assert_eq!(volume_of(&current, &data), kept);
        let others: Vec<_> = current.store.list(&VOLUMES, None).filter(|(key, _)| *key != kept).collect();
        assert_eq!(others.len(), retained, "{class}");
        for (key, other) in others {
            assert_eq!(phase(&current, &key), "Released");
            assert_eq!(other.value()["spec"]["persistentVolumeReclaimPolicy"], "Retain");
        }
    }
}
