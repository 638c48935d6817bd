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
