//! Seeded random DAGs under leader changes, lost nodes and merges, compared with a sequential evaluation.

use crate::cluster::{Cluster, key, workflow};
use gaggle_sched::state::{Lineage, Store};
use gaggle_workflow::record::{Kind, Phase, Records};
use rand::prelude::*;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A workflow whose tasks print their name and their dependencies' results, and each pod's expected argument.
fn random_dag(random: &mut StdRng) -> (Value, Vec<(String, String)>) {
    let (mut tasks, mut results, mut expected) = (Vec::new(), Vec::<String>::new(), Vec::new());
    for index in 0..random.random_range(2..10) {
        let needs: Vec<usize> = (0..index).filter(|_| random.random_bool(0.3)).collect();
        let tags: String =
            needs.iter().map(|need| format!("<{{{{tasks.t{need}.outputs.result}}}}>")).collect();
        let text: String = needs.iter().map(|need| format!("<{}>", results[*need])).collect();
        let head = format!(
            "name: t{index}, dependencies: {:?}",
            Vec::from_iter(needs.iter().map(|need| format!("t{need}")))
        );
        if random.random_bool(0.3) {
            let outputs: Vec<_> =
                (0..random.random_range(0..4)).map(|item| format!("i{item}{text}")).collect();
            tasks.push(format!(
                "{{{head}, withSequence: {{count: {}}}, RUN(i{{{{item}}}}{tags})}}",
                outputs.len()
            ));
            results.push(json!(outputs).to_string());
            expected.extend(
                outputs
                    .into_iter()
                    .enumerate()
                    .map(|(item, output)| (format!("w.t{index}({item}:{item})"), output)),
            );
        } else {
            tasks.push(format!("{{{head}, RUN(t{index}{tags})}}"));
            results.push(format!("t{index}{text}"));
            expected.push((format!("w.t{index}"), results[index].clone()));
        }
    }
    tasks.shuffle(random);
    expected.sort();
    let spec = format!(
        "parallelism: {}\ntemplates: [{{name: main, dag: {{tasks: [{}]}}}}]",
        random.random_range(1..5),
        tasks.join(", ")
    );
    (workflow(&spec), expected)
}

fn disturb(cluster: &mut Cluster, random: &mut StdRng) {
    for _ in 0..random.random_range(0..120) {
        match (random.random_range(0..12), cluster.open_pods().choose(random).cloned()) {
            (0, _) => cluster.change_leader(),
            (1, Some((key, _))) => cluster.remove(key),
            (2, Some((key, mut pod))) => {
                pod["status"] = json!({"phase": "Failed", "conditions": [{"type": "DisruptionTarget", "status": "True"}]});
                cluster.put(key, pod);
            }
            (3..8, Some((key, pod))) => cluster.run_pod(key, pod),
            _ => _ = cluster.round(),
        }
    }
}

#[test]
fn every_task_finishes_exactly_once_with_the_right_inputs() {
    for seed in 0..100 {
        let mut random = StdRng::seed_from_u64(seed);
        let (dag, expected) = random_dag(&mut random);
        let mut cluster = Cluster::with([dag]);
        disturb(&mut cluster, &mut random);
        cluster.finish("Succeeded");
        cluster.ran.sort();
        assert_eq!(cluster.ran, expected, "seed {seed}");
    }
}

fn succeeded(cluster: &Cluster) -> BTreeMap<String, String> {
    let nodes = Records::of(&cluster.store, &key("w")).unwrap().nodes();
    let pods = nodes.iter().filter(|node| node.kind == Kind::Pod && node.phase == Phase::Succeeded);
    pods.map(|node| (format!("w{}", node.path), node.outputs.parameters["out"].clone())).collect()
}

#[test]
fn what_either_side_finished_does_not_run_after_a_merge() {
    for seed in 0..100 {
        let mut random = StdRng::seed_from_u64(seed);
        let (dag, expected) = random_dag(&mut random);
        let mut common = Cluster::with([dag]);
        common.pass(random.random_range(0..3));
        let [old, mut current] = ["old", "current"].map(|group| {
            let mut side = Cluster::on(Store::from_frozen(common.store.freeze()));
            side.store.found(Lineage { group: group.into(), epoch: 1 });
            disturb(&mut side, &mut random);
            side
        });
        let finished = [succeeded(&old), succeeded(&current)];
        for _ in 0..3 {
            gaggle_workflow::merge(&old.store, &current.store)
                .iter()
                .for_each(|txn| _ = current.store.apply(txn).unwrap());
        }
        assert_eq!(gaggle_workflow::merge(&old.store, &current.store), [], "seed {seed}");
        current.ran.clear();
        // The deadline that stops a pod which the other side has finished is one second.
        current.now = common.now + 1;
        while current.round() {}
        current.finish("Succeeded");
        assert!(
            !current.ran.iter().any(|(name, _)| finished.iter().any(|side| side.contains_key(name))),
            "seed {seed}"
        );
        assert_eq!(current.get("w")["status"]["progress"], format!("{0}/{0}", expected.len()), "seed {seed}");
        assert_eq!(Vec::from_iter(succeeded(&current)), expected, "seed {seed}");
    }
}
