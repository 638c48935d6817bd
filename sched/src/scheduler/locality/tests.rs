use crate::claims::{SERVED_DRIVER, SHARED_DRIVER, SHARED_VOLUMES_LABEL};
use crate::controller::Plan;
use crate::controller::harness::World;
use crate::controller::node::PEER;
use crate::scheduler::tests::{fencing, node, place_of, pod};
use crate::scheduler::{AWAIT_READS, READS, Round, schedule};
use crate::state::Key;
use crate::storage::{
    ARTIFACTS, Draft, Extent, FileOp, Hash, Inode, Kind, Name, NodeId, PIECE_BYTES, Request, TASK_ANNOTATION,
};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use serde_json::{Value, json};

/// Nodes `a`, `b` and `c` of one CPU, and the claim `data`.
struct Lab {
    world: World,
    round: Round,
    files: u8,
}

impl Lab {
    fn new() -> Self {
        Self::with_driver(SHARED_DRIVER)
    }

    fn with_driver(driver: &str) -> Self {
        let mut world = World::new(1);
        for name in ["a", "b", "c"] {
            node(&mut world, name, "1", |node| {
                node["metadata"]["annotations"] = json!({PEER: name});
                node["metadata"]["labels"][SHARED_VOLUMES_LABEL] = json!("true");
            });
        }
        let claim =
            world.create::<PersistentVolumeClaim>("default", "data", json!({"spec": {"volumeName": "pv"}}));
        let spec = json!({
            "csi": {"driver": driver, "volumeHandle": "pv"},
            "capacity": {"storage": "1Ti"},
            "claimRef": {"namespace": "default", "name": "data", "uid": world.value(&claim)["metadata"]["uid"]},
        });
        world.create::<PersistentVolume>("", "pv", json!({"spec": spec}));
        Self { world, round: Round::default(), files: 0 }
    }

    /// A file of 8 MiB.
    fn store(&mut self, volume: &str, path: &[u8], holders: &[&str]) {
        self.files += 1;
        let hash = Hash([self.files; 32]);
        let empty = Inode::new(100 + u64::from(self.files), Kind::File, 0o666, 0);
        let inode = Inode { extents: vec![Extent::Piece(hash, PIECE_BYTES)], ..empty };
        let op = FileOp::Install { path: path.split(|byte| *byte == b'/').map(Name::from).collect(), inode };
        let placed = vec![(hash, holders.iter().map(|name| NodeId::of(name)).collect())];
        let mut draft = Draft::new(&self.world.store);
        draft.apply(&Request::Files { volume: volume.into(), session: None, op, placed, now_ns: 0 }).unwrap();
        self.world.txn(draft.finish().unwrap());
    }

    /// A task of one CPU, with the volume's directory `in` at `/data`.
    fn task(&mut self, name: &str, edit: impl FnOnce(&mut Value)) -> Key {
        let container = json!({
            "name": "main", "image": "busybox", "resources": {"requests": {"cpu": "1"}},
            "volumeMounts": [{"name": "data", "mountPath": "/data/", "subPath": "in"}],
        });
        let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
        let spec = json!({"restartPolicy": "Never", "containers": [container], "volumes": volumes});
        let key = pod(&mut self.world, name, spec);
        self.world.edit(&key, edit);
        key
    }

    /// A task that reads a new file of its own.
    fn reader(&mut self, name: &str, holders: &[&str]) -> Key {
        self.store("pv", format!("in/{name}").as_bytes(), holders);
        self.task(name, |pod| pod["metadata"]["annotations"] = json!({READS: format!("/data/{name}")}))
    }

    fn run_after(&mut self, seconds: i64) -> Plan {
        self.world.advance(seconds);
        let plan =
            schedule(&self.world.store, &Default::default(), &fencing(), &self.world.now, &mut self.round);
        plan.writes.iter().for_each(|txn| self.world.txn(txn.clone()));
        plan
    }

    /// The pods' nodes, with `-` for none.
    fn places(&self, pods: &[&Key]) -> String {
        pods.iter().map(|pod| place_of(&self.world, pod).unwrap_or_else(|| "-".into())).collect()
    }

    fn message(&self, pod: &Key) -> &str {
        self.world.value(pod)["status"]["conditions"][0]["message"].as_str().unwrap_or_default()
    }

    fn finish(&mut self, pod: &Key) {
        self.world.edit(pod, |pod| pod["status"]["phase"] = json!("Succeeded"));
    }

    fn set_ready(&mut self, node: &str, status: &str) {
        let key = Key::of::<Node>("", node);
        self.world.edit(&key, |node| node["status"]["conditions"][0]["status"] = json!(status));
    }
}

#[test]
fn every_way_of_naming_an_input_leads_to_its_holder() {
    let artifact = json!({"inputs": [{"name": "x", "blob": "b1"}]}).to_string();
    for holder in ["a", "b", "c"] {
        for (volume, path, annotations, sub_path) in [
            ("pv", &b"in/d/$\xe9 {"[..], json!({READS: "root://host/f\n/data/./d/$$\\0351 \\0173\n"}), "in"),
            ("pv", b"in/d/f", json!({READS: "/data/d"}), "in"),
            ("pv", b"in/f", json!({}), "in/f"),
            ("pv", b"in/d/f", json!({}), "in"),
            (ARTIFACTS, b"default_b1", json!({TASK_ANNOTATION: artifact}), ""),
        ] {
            let mut lab = Lab::new();
            lab.store(volume, path, &[holder]);
            let task = lab.task("task", |pod| {
                pod["metadata"]["annotations"] = annotations.clone();
                pod["spec"]["containers"][0]["volumeMounts"][0]["subPath"] = json!(sub_path);
            });
            assert_eq!(lab.run_after(0).events.len(), 1);
            assert_eq!(lab.places(&[&task]), holder, "{annotations} {sub_path}");
        }
    }
}

#[test]
fn of_the_nodes_that_hold_most_files_of_a_task_it_gets_the_one_that_holds_all() {
    for best in ["a", "b", "c"] {
        let mut lab = Lab::new();
        lab.store("pv", b"in/1", &["a", "b", "c"]);
        lab.store("pv", b"in/2", &["a", "b", "c"]);
        lab.store("pv", b"in/3", &[best]);
        let task = lab.task("task", |_| ());
        lab.run_after(0);
        assert_eq!(lab.places(&[&task]), best);
    }
}

#[test]
fn a_task_whose_files_no_node_has_most_of_gets_the_node_that_has_more_than_the_others() {
    for best in ["a", "b", "c"] {
        let mut lab = Lab::new();
        for (index, holder) in ["a", "b", "c", best].into_iter().enumerate() {
            lab.store("pv", format!("in/{index}").as_bytes(), &[holder]);
        }
        let task = lab.task("task", |_| ());
        lab.run_after(0);
        assert_eq!(lab.places(&[&task]), best);
    }
}

#[test]
fn a_task_waits_briefly_for_its_holder_and_lets_local_tasks_go_first() {
    let mut lab = Lab::new();
    let [first, second, third, fourth, local] = [("1", "a"), ("2", "a"), ("3", "a"), ("4", "a"), ("5", "b")]
        .map(|(name, holder)| lab.reader(name, &[holder]));
    assert!(lab.run_after(0).requeue_after.is_some());
    assert_eq!(lab.places(&[&first, &second, &third, &fourth, &local]), "a---b");
    lab.run_after(1);
    assert_eq!((lab.places(&[&second]).as_str(), lab.message(&second)), ("-", ""));
    lab.run_after(2);
    assert_eq!(lab.places(&[&second, &third]), "c-", "c has been idle for long enough");

    lab.finish(&second);
    lab.finish(&local);
    lab.run_after(0);
    assert_eq!(lab.places(&[&third, &fourth]), "c-", "c does not wait again, but b has had a local task");
    lab.finish(&first);
    assert_eq!(lab.run_after(0).requeue_after, None);
    assert_eq!(lab.places(&[&fourth]), "a");

    lab.finish(&third);
    let again = lab.task("again", |pod| pod["metadata"]["annotations"] = json!({READS: "/data/2"}));
    lab.set_ready("a", "False");
    lab.run_after(100);
    assert_eq!(lab.places(&[&again]), "c", "its cache has the file");
}

#[test]
fn replicas_and_tasks_without_requests_do_not_pile_up_beside_their_input() {
    for policy in ["Always", "Never"] {
        let mut lab = Lab::new();
        lab.store("pv", b"in/f", &["a"]);
        let pods = ["1", "2", "3"].map(|name| {
            lab.task(name, |pod| {
                pod["spec"]["restartPolicy"] = json!(policy);
                let requests = if policy == "Always" { json!({"cpu": "100m"}) } else { json!({}) };
                pod["spec"]["containers"][0]["resources"]["requests"] = requests;
            })
        });
        lab.run_after(0);
        let places = lab.places(&pods.each_ref());
        assert!(["a", "b", "c"].iter().all(|node| places.contains(node)), "{policy}: {places}");
    }
}

#[test]
fn a_pod_waits_for_the_nodes_that_hold_its_input_and_holds_up_no_other() {
    let mut lab = Lab::new();
    let [stuck, free, lost] =
        [("1", &["b", "c"][..]), ("2", &["a", "b"]), ("3", &["gone"])].map(|(name, on)| lab.reader(name, on));
    ["b", "c"].iter().for_each(|node| lab.set_ready(node, "Unknown"));
    lab.run_after(0);
    assert_eq!(lab.places(&[&stuck, &free]), "-a");
    assert_eq!(lab.message(&stuck), "its input /data/1 is on nodes that are off: switch on b or c");
    lab.finish(&free);
    lab.run_after(1);
    assert_eq!(lab.places(&[&stuck, &lost]), "-a", "no node could bring its input back");
    lab.finish(&lost);
    // Without its Docker, a node still serves its copies.
    lab.set_ready("b", "False");
    lab.run_after(1);
    assert_eq!(lab.places(&[&stuck]), "a");
}

#[test]
fn a_pod_that_awaits_its_input_starts_when_that_arrives_and_keeps_its_message() {
    let mut lab = Lab::new();
    let busy = ["1", "2", "3", "4"].map(|name| lab.task(name, |_| ()));
    let awaits =
        |pod: &mut Value| pod["metadata"]["annotations"] = json!({READS: "/data/f", AWAIT_READS: "true"});
    let [front, back] = ["0", "5"].map(|name| lab.task(name, awaits));
    lab.finish(&busy[3]);
    lab.finish(&busy[2]);
    assert!(lab.run_after(0).requeue_after.is_some());
    lab.task("4a", |_| ());
    let refused = lab.task("4b", |_| ());
    lab.run_after(1);
    assert!(lab.message(&refused).contains("Insufficient cpu"));
    assert_eq!([&front, &back].map(|pod| lab.message(pod)), ["its input /data/f does not exist yet"; 2]);
    assert!(lab.run_after(1).writes.is_empty());

    lab.store("pv", b"in/f", &["a", "b", "c"]);
    lab.finish(&busy[0]);
    lab.run_after(1);
    assert!(lab.places(&[&front]) != "-" && lab.message(&back).contains("Insufficient cpu"));
}

#[test]
fn a_path_outside_shared_volumes_is_reported() {
    let mut lab = Lab::new();
    lab.task("task", |pod| pod["metadata"]["annotations"] = json!({READS: "/database/f\n/data/absent"}));
    let plan = lab.run_after(0);
    let warnings: Vec<_> = plan.events.iter().filter(|note| note.reason == "InputNotShared").collect();
    assert!(plan.writes.len() == 1 && warnings.len() == 1 && warnings[0].message.ends_with(": /database/f"));
}

#[test]
fn a_wait_that_cannot_be_honoured_is_reported() {
    for annotations in [json!({READS: "/data/f", AWAIT_READS: "yes"}), json!({AWAIT_READS: "true"})] {
        let mut lab = Lab::new();
        let task = lab.task("task", |pod| pod["metadata"]["annotations"] = annotations);
        lab.run_after(0);
        assert!(lab.places(&[&task]) == "-" && lab.message(&task).contains("cannot be awaited"));
    }
}

#[test]
fn a_served_file_is_read_again_on_the_node_that_has_read_it() {
    let mut lab = Lab::with_driver(SERVED_DRIVER);
    let reader = |lab: &mut Lab, name: &str, file: &str| {
        lab.task(name, |pod| pod["metadata"]["annotations"] = json!({READS: format!("/data/{file}")}))
    };
    let first = ["x", "y", "z"].map(|file| reader(&mut lab, &format!("first-{file}"), file));
    lab.run_after(0);
    let places = lab.places(&first.each_ref());
    first.iter().for_each(|pod| lab.finish(pod));
    for (file, place) in ["x", "y", "z"].into_iter().zip(places.chars()) {
        let again = reader(&mut lab, &format!("again-{file}"), file);
        lab.run_after(1);
        assert!(place != '-' && lab.places(&[&again]) == place.to_string(), "{file} was on {places}");
        lab.finish(&again);
    }
}
