use super::*;

/// Adds a namespace with a volume of its name, and a file of this size.
fn add_namespace(store: &mut Store, name: &str, size: u32) {
    put(store, "namespaces", "", name, json!({}));
    let spec = json!({
        "csi": {"driver": crate::claims::SHARED_DRIVER, "volumeHandle": name},
        "capacity": {"storage": "1Mi"},
        "claimRef": {"namespace": name, "name": "data"},
    });
    put(store, "persistentvolumes", "", name, json!({"spec": spec}));
    let op = install(store, "file", Extent::Zeros(size));
    let mut draft = Draft::new(store);
    draft
        .apply(&Request::Files { volume: name.into(), session: None, op, placed: Vec::new(), now_ns: 7 })
        .unwrap();
    store.apply(&draft.finish().unwrap()).unwrap();
}

#[test]
fn only_the_largest_of_several_namespaces_spares_the_disks() {
    let mut store = cluster("a", VOLUME);
    for name in ["default", "kube-system"] {
        put(&mut store, "namespaces", "", name, json!({}));
    }
    write_piece(&mut store, "file", 1, 1000).unwrap();
    let spares =
        |store: &Store| [VOLUME, "second", LOGS].map(|it| Records(store.objects()).must_spare_disks(it));
    assert_eq!(spares(&store), [false; 3]);
    add_namespace(&mut store, "second", 999);
    assert_eq!(spares(&store), [true, false, false]);
    remove(&mut store, "file");
    assert_eq!(spares(&store), [false, true, false]);
}

#[test]
fn at_the_limit_of_files_the_other_namespaces_get_a_tenth_more() {
    let mut store = cluster("a", VOLUME);
    write(&mut store, "a/b", "text");
    add_namespace(&mut store, "second", 1);
    let records = Records(store.objects());
    let fits = |tree: &str, total: usize| records.check_files(tree, total - records.file_count()).is_ok();
    let snapshot = format!("{VOLUME}@1");
    assert!(fits(VOLUME, MAX_FILES) && !fits(VOLUME, MAX_FILES + 1) && !fits(&snapshot, MAX_FILES + 1));
    assert!(fits("second", 275_000) && fits(LOGS, 275_000) && !fits("second", 275_001));
    assert!(records.check_pieces(VOLUME, MAX_PIECES + 1).unwrap_err().to_string().contains("500000 pieces"));
    assert_eq!(records.check_pieces("second", MAX_PIECES + 1), Ok(()));
}

#[test]
fn the_default_cap_on_pods_memory_does_not_lower_the_limits() {
    let mut store = cluster("a", VOLUME);
    let labels = json!({crate::storage::DEFAULT_MEMORY_CAP_LABEL: "true"});
    let node = json!({"metadata": {"labels": labels}, "status": {"capacity": {"memory": "6Gi"}}});
    put(&mut store, "nodes", "", "pc", node);
    assert_eq!(Records(store.objects()).limits().files, 500_000);
}

#[test]
fn the_limits_follow_the_smallest_node() {
    let mut store = cluster("a", VOLUME);
    let mut with_node = |name: &str, memory: &str| {
        let node = json!({"status": {"capacity": {"memory": memory}}});
        put(&mut store, "nodes", "", name, node);
        let records = Records(store.objects());
        let Limits { files, pieces, .. } = records.limits();
        assert_eq!(
            (records.check_files(VOLUME, files), records.check_pieces(VOLUME, pieces)),
            (Ok(()), Ok(()))
        );
        assert!(pieces == 2 * files && records.check_pieces(VOLUME, pieces + 1).is_err());
        (files, records.check_files(VOLUME, files + 1).unwrap_err().to_string())
    };
    let (files, refusal) = with_node("large", "512Gi");
    assert!(files == 1_000_000 && refusal.ends_with("names the largest volumes"), "{refusal}");
    let (files, refusal) = with_node("small", "7900Mi");
    assert!(files == 500_000 && refusal.ends_with("8 GiB of memory that node small offers"), "{refusal}");
    assert_eq!(with_node("small", "512Mi").0, MAX_FILES);
}

/// A decoded block takes several times the memory, and stays until it changes.
#[test]
fn no_read_of_records_leaves_them_decoded() {
    let mut store = cluster("a", VOLUME);
    for number in 0..100 {
        write(&mut store, &format!("directory/{number}"), "text");
    }
    write_piece(&mut store, "piece", 1, 1000).unwrap();
    write_piece(&mut store, "garbage", 2, 1000).unwrap();
    remove(&mut store, "garbage");
    let records = Records(store.objects());
    assert_eq!(Walk::new(store.objects().clone(), VOLUME, ROOT, usize::MAX).count(), 102);
    assert_eq!(Survey::of(records).unwrap().garbage(records).len(), 1);
    assert_eq!((Demand::of(records).unwrap().len(), records.holdings().count()), (1, 3));
    assert_eq!(next_epoch(&store).snapshot().objects, store.snapshot().objects);
    assert_eq!(store.objects().cached_blocks(), 0);
}

#[test]
fn a_namespaces_own_limits_cover_all_its_volumes() {
    let mut store = cluster("a", VOLUME);
    add_namespace(&mut store, "second", 5000);
    let limit = |store: &mut Store, bytes: &str| {
        let annotations = json!({MAX_VOLUME_BYTES: bytes, MAX_VOLUME_FILES: "3"});
        put(store, "namespaces", "", "default", json!({"metadata": {"annotations": annotations}}));
    };
    limit(&mut store, "1k");
    write_piece(&mut store, "first", 1, 600).unwrap();
    let refusal = write_piece(&mut store, "second", 2, 600).unwrap_err().to_string();
    assert!(refusal.contains("namespace default may hold 1k bytes") && refusal.ends_with(MAX_VOLUME_BYTES));
    let records = Records(store.objects());
    assert_eq!(records.tree(VOLUME).room(400), Ok((1 << 20, 400)));
    assert_eq!(records.tree("second").room(0), Ok((1 << 20, (1 << 20) - 5000)));
    assert!(
        records.check_files(VOLUME, 2).is_ok() && records.check_files(&format!("{VOLUME}@1"), 3).is_err()
    );

    let spec = json!({
        "csi": {"driver": crate::claims::SHARED_DRIVER, "volumeHandle": "sibling"},
        "capacity": {"storage": "1Ti"},
        "claimRef": {"namespace": "default", "name": "sibling"},
    });
    put(&mut store, "persistentvolumes", "", "sibling", json!({"spec": spec}));
    assert_eq!(Records(store.objects()).tree("sibling").room(0), Ok((1 << 40, 400)));

    limit(&mut store, "ten gigabytes");
    assert!(
        write_piece(&mut store, "third", 3, 600).unwrap_err().to_string().contains("set it to a quantity")
    );
    remove(&mut store, "first");
}
