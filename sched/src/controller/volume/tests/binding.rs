use super::*;
use crate::claims::keep_binding;
use k8s_openapi::api::storage::v1::StorageClass;

#[test]
fn a_claim_gets_the_smallest_volume_that_matches() {
    for (fields, expected) in [
        (json!({}), "medium"),
        (json!({"accessModes": ["ReadWriteMany"]}), "many"),
        (json!({"selector": {"matchLabels": {"disk": "large"}}}), "large"),
        (json!({"volumeName": "large"}), "large"),
        (json!({"storageClassName": "fast"}), "fast"),
        (json!({"volumeMode": "Block"}), "block"),
        (json!({"volumeName": "small"}), ""),
        (json!({"volumeName": "reserved"}), ""),
        (json!({"accessModes": ["ReadOnlyMany"]}), ""),
    ] {
        let mut world = world(1);
        for (name, size) in [("small", "1Gi"), ("medium", "3Gi"), ("large", "10Gi")] {
            volume(&mut world, name, size, json!({}));
        }
        volume(&mut world, "many", "2Gi", json!({"accessModes": ["ReadWriteOnce", "ReadWriteMany"]}));
        volume(&mut world, "fast", "2Gi", json!({"storageClassName": "fast"}));
        volume(&mut world, "block", "2Gi", json!({"volumeMode": "Block"}));
        volume(&mut world, "reserved", "2Gi", json!({"claimRef": {"namespace": "default", "name": "other"}}));
        let data = claim(&mut world, "data", with(json!({"storageClassName": ""}), fields.clone()));
        let other = claim(&mut world, "other", json!({}));
        world.run();
        let bound = (phase(&world, &data) == "Bound").then(|| volume_of(&world, &data).name);
        assert_eq!(bound.unwrap_or_default(), expected, "{fields}");
        assert_eq!(volume_of(&world, &other).name, "reserved");
    }
}

#[test]
fn a_default_claim_is_provisioned_grows_and_is_protected_while_in_use() {
    for seed in 0..10 {
        let mut world = world(seed);
        let data = claim(&mut world, "data", json!({}));
        let user = pod(&mut world, "user", "data", json!({}));
        world.run();
        let volume = volume_of(&world, &data);
        assert_eq!(
            world.value(&volume)["spec"]["csi"],
            json!({"driver": "shared.gaggle.dev", "volumeHandle": volume.name})
        );
        world.edit(&data, |claim| claim["spec"]["resources"]["requests"]["storage"] = json!("5Gi"));
        world.run();
        assert_eq!(world.value(&data)["status"]["capacity"]["storage"], "5Gi");

        if seed % 2 == 0 {
            world.delete(&volume);
        }
        world.delete(&data);
        pod(&mut world, "late", "data", json!({}));
        world.run();
        assert_eq!((phase(&world, &data), phase(&world, &volume)), ("Bound", "Bound"));
        assert_event(&world, "FailedScheduling", "is being deleted");
        world.delete(&user);
        world.run();
        assert_eq!((phase(&world, &data), phase(&world, &volume)), ("gone", "gone"));
    }
}

#[test]
fn a_released_volume_is_not_bound_again_until_its_claim_ref_is_removed() {
    for (policy, released) in [("Retain", "Released"), ("Delete", "Failed"), ("Recycle", "Failed")] {
        let mut world = world(2);
        let disk = volume(&mut world, "disk", "2Gi", json!({"persistentVolumeReclaimPolicy": policy}));
        let data = claim(&mut world, "data", json!({"storageClassName": ""}));
        world.run();
        world.delete(&data);
        world.run();
        claim(&mut world, "data", json!({"storageClassName": ""}));
        world.run();
        assert_eq!((phase(&world, &disk), phase(&world, &data)), (released, "Pending"));
        world.edit(&disk, |disk| disk["spec"]["claimRef"] = Value::Null);
        world.run();
        assert_eq!(phase(&world, &data), "Bound");
        world.edit(&disk, |disk| disk["metadata"]["finalizers"] = json!([]));
        world.delete(&disk);
        world.run();
        assert_eq!(phase(&world, &data), "Lost");
    }
}

#[test]
fn a_claim_that_cannot_be_provisioned_says_why() {
    let mut world = world(3);
    let class = json!({"provisioner": "example.com/disk",
        "metadata": {"annotations": {crate::claims::DEFAULT_CLASS: "true"}}});
    world.create::<StorageClass>("", "cloud", class);
    claim(&mut world, "a", json!({"storageClassName": "standard"}));
    claim(&mut world, "b", json!({"storageClassName": "shared", "volumeMode": "Block"}));
    claim(&mut world, "c", json!({}));
    world.run();
    assert_event(&world, "ProvisioningFailed", "\"standard\" not found");
    assert_event(&world, "ProvisioningFailed", "Block");
    assert_event(&world, "ExternalProvisioning", "example.com/disk");
    assert_eq!(world.store.count(&VOLUMES), 0);
}

#[test]
fn offline_writes_do_not_cost_a_claim_its_volume() {
    let mut first = world(4);
    let data = claim(&mut first, "data", json!({}));
    let mut desired = first.value(&data).clone();
    first.run();
    keep_binding(&data, first.value(&data), &mut desired);
    assert_eq!(desired["spec"], first.value(&data)["spec"]);

    // In another group, the volume's document is committed before the claim's.
    let (mut second, volume) = (world(5), volume_of(&first, &data));
    second.create::<PersistentVolume>(
        "",
        &volume.name,
        with(first.value(&volume).clone(), json!({"status": null})),
    );
    second.run();
    assert_eq!(phase(&second, &volume), "Pending");
}

#[test]
fn a_served_claim_needs_no_class_and_is_mounted_only_on_nodes_that_can() {
    use crate::claims::{SERVED_DRIVER, SHARED_VOLUMES_LABEL};
    use crate::storage::Records;
    let mut world = world(1);
    let data = claim(
        &mut world,
        "data",
        json!({"storageClassName": SERVED_DRIVER, "accessModes": ["ReadOnlyMany"]}),
    );
    world.run();
    let key = volume_of(&world, &data);
    let records = Records(world.store.objects());
    assert_eq!(records.served_handle(&data), Some(key.name.as_str()));
    assert_eq!(records.volume_of_claim(&data), None);
    let volume = world.store.get_as::<k8s_openapi::api::core::v1::PersistentVolume>("", &key.name).unwrap();
    assert_eq!(volume.spec.as_ref().unwrap().csi.as_ref().unwrap().read_only, Some(true));
    for is_allowed in [false, true] {
        let labels = json!({SHARED_VOLUMES_LABEL: is_allowed.to_string()});
        let key = Key::new(crate::state::Resource::fixed("nodes"), "", "n");
        let value = json!({"metadata": {"name": "n", "labels": labels}});
        let put = crate::state::Write::put(key, value, crate::state::Expect::Any);
        world.store.apply(&put.into()).unwrap();
        assert_eq!(crate::scheduler::volume_allows_node(&world.store, &volume, "n"), is_allowed);
    }
}
