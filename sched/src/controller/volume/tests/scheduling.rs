use super::*;
use k8s_openapi::api::storage::v1::StorageClass;

#[test]
fn shared_volumes_need_a_labelled_node_and_read_write_once_pod_is_exclusive() {
    let mut world = world(1);
    let first = pod(&mut world, "first", "data", json!({}));
    pod(&mut world, "elsewhere", "data", on("desk-0"));
    let second = pod(&mut world, "second", "data", json!({}));
    world.run();
    assert_event(&world, "FailedScheduling", "persistentvolumeclaim \"data\" not found");
    claim(&mut world, "data", json!({"accessModes": ["ReadWriteOncePod"]}));
    world.run();
    assert_event(&world, "FailedScheduling", "1 node(s) cannot mount shared volumes");
    assert_eq!((node_of(&world, &first), node_of(&world, &second)), ("desk-1", ""));
    world.delete(&first);
    world.run();
    assert_eq!(node_of(&world, &second), "desk-1");
}

#[test]
fn pods_follow_a_local_volume_to_the_node_of_its_first_pod() {
    for (seed, first) in
        [(1, on("desk-2")), (2, json!({"nodeName": "desk-2"})), (3, json!({"nodeName": "desk-2"}))]
    {
        let mut world = world(seed);
        let data = claim(&mut world, "data", json!({"storageClassName": "local"}));
        world.run();
        assert_eq!(phase(&world, &data), "Pending");
        let pods = [("a", first), ("b", json!({})), ("c", json!({}))]
            .map(|(name, fields)| pod(&mut world, name, "data", fields));
        world.schedule();
        world.run();
        assert!(pods.iter().all(|pod| node_of(&world, pod) == "desk-2"));
        pod(&mut world, "d", "data", on("desk-0"));
        world.run();
        assert_event(&world, "FailedScheduling", "volume node affinity conflict");

        let volume = volume_of(&world, &data);
        pods.iter().chain([&data, &volume]).for_each(|key| world.delete(key));
        world.run();
        let released =
            world.store.get_as("", &volume.name).expect("it waits for its node to remove the files");
        assert_eq!(crate::claims::reclaiming_node(&released), Some("desk-2"));
    }
}

#[test]
fn a_delayed_claim_binds_to_a_volume_on_its_pods_node() {
    let mut world = world(1);
    let class =
        json!({"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"});
    world.create::<StorageClass>("", "disks", class);
    for node in ["desk-0", "desk-2"] {
        let term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]});
        let affinity = json!({"required": {"nodeSelectorTerms": [term]}});
        volume(&mut world, node, "2Gi", json!({"storageClassName": "disks", "nodeAffinity": affinity}));
    }
    let claims = ["a", "b"].map(|name| {
        pod(&mut world, name, name, on("desk-2"));
        claim(&mut world, name, json!({"storageClassName": "disks"}))
    });
    world.run();
    assert_eq!(claims.map(|claim| volume_of(&world, &claim).name), ["desk-2", ""]);
    assert_event(&world, "FailedScheduling", "didn't find available persistent volumes");
}

#[test]
fn pods_that_mount_a_bound_host_path_share_a_node_when_they_fit() {
    let mut world = world(1);
    let disk = volume(&mut world, "vol", "2Gi", json!({}));
    claim(&mut world, "data", json!({}));
    world.run();
    let direct = |path: &str| json!({"volumes": [{"name": "v", "hostPath": {"path": path}}]});
    let pods =
        [("a", on("desk-2")), ("b", json!({})), ("c", direct("/mnt/vol/")), ("d", direct("/mnt/vol/sub"))]
            .map(|(name, fields)| pod(&mut world, name, "data", fields));
    let unrelated = pod(&mut world, "e", "", direct("/mnt/volume"));
    world.run();
    assert!(pods.iter().all(|pod| node_of(&world, pod) == "desk-2"));
    assert_ne!(node_of(&world, &unrelated), "desk-2");
    assert_eq!(world.value(&disk)["metadata"]["annotations"][PREFERRED_NODE], "desk-2");
    assert!(world.said("HostPathElsewhere").is_empty());

    pod(&mut world, "f", "data", on("desk-0"));
    world.run();
    assert_event(&world, "HostPathElsewhere", "are on node desk-2");
    world.edit(&disk, |disk| disk["metadata"]["annotations"][PREFERRED_NODE] = json!(""));
    let free = pod(&mut world, "g", "data", json!({}));
    world.run();
    assert_ne!(node_of(&world, &free), "desk-2");
}
