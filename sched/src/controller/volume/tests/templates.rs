use super::*;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::ResourceQuota;

pub(super) fn stateful_set(world: &mut World, policy: Value) -> Key {
    let spec = json!({"replicas": 3, "selector": {"matchLabels": {"app": "db"}},
        "template": {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "main"}]}},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim_spec(json!({}))}],
        "persistentVolumeClaimRetentionPolicy": policy});
    let set = world.create::<StatefulSet>("default", "db", json!({"spec": spec}));
    world.run();
    set
}

#[test]
fn the_retention_policy_decides_which_claims_outlive_their_pods() {
    for (scaled, deleted, left) in [
        ("Retain", "Retain", (3, 3)),
        ("Delete", "Retain", (1, 1)),
        ("Retain", "Delete", (3, 0)),
        ("Delete", "Delete", (1, 0)),
    ] {
        for seed in 0..5 {
            let mut world = world(seed);
            let set = stateful_set(&mut world, json!({"whenScaled": scaled, "whenDeleted": deleted}));
            world.edit(&set, |set| set["spec"]["replicas"] = json!(1));
            world.run();
            let after_scaling = world.store.count(&CLAIMS);
            world.delete(&set);
            world.run();
            assert_eq!((after_scaling, world.store.count(&VOLUMES)), left, "{scaled} {deleted}");
        }
    }
}

#[test]
fn a_replaced_pod_keeps_its_volume_unless_the_claim_is_deleted_too() {
    for seed in 0..10 {
        let mut world = world(seed);
        stateful_set(&mut world, json!({"whenScaled": "Delete"}));
        let (member, data) = (Key::of::<Pod>("default", "db-1"), Key::new(CLAIMS, "default", "data-db-1"));
        let first = volume_of(&world, &data);
        world.delete(&member);
        world.run();
        assert_eq!(
            world.value(&member)["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"],
            "data-db-1"
        );
        assert_eq!(volume_of(&world, &data), first);
        world.delete(&data);
        world.delete(&member);
        world.run();
        assert_eq!((phase(&world, &member), phase(&world, &first)), ("Running", "gone"));
    }
}

#[test]
fn claims_of_templates_count_against_quotas() {
    let mut world = world(1);
    world.create::<ResourceQuota>("default", "q", json!({"spec": {"hard": {"requests.storage": "5Gi"}}}));
    world.run();
    stateful_set(&mut world, json!({}));
    assert_eq!((world.store.count(&CLAIMS), world.pods().len()), (2, 2));
    assert_event(&world, "FailedCreate", "exceeded quota");
}

#[test]
fn an_ephemeral_volume_lives_as_long_as_its_pod_and_never_takes_another_claim() {
    let mut world = world(1);
    let other = claim(&mut world, "my-pod-scratch", json!({}));
    let source = json!({"volumeClaimTemplate": {"spec": claim_spec(json!({}))}});
    let user = pod(&mut world, "my-pod", "", json!({"volumes": [{"name": "scratch", "ephemeral": source}]}));
    world.run();
    assert_event(&world, "FailedScheduling", "pod is not owner");
    world.delete(&other);
    world.run();
    assert_eq!(phase(&world, &user), "Running");
    world.delete(&user);
    world.run();
    assert_eq!((world.store.count(&CLAIMS), world.store.count(&VOLUMES)), (0, 0));
}
