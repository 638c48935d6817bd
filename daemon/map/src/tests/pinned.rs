//! Keys and the files that several releases share must stay what release 0.3.0 made them, which `pinned.jsonl` records.
//!
//! It also has today's manifests and scripts, so that none changes by accident. `GAGGLE_PIN=1` records those anew.

use super::{plan, work};
use crate::manifest::job::{self, Claim, Profile, User};
use crate::manifest::limits::Limits;
use crate::manifest::workflow::Workflow;
use crate::manifest::{builds, pod, reduce, worker};
use crate::plan::{Pods, Provider, Results, Stored, Work};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const RELEASED: [&str; 4] = ["task keys", "other keys", "result list", "unpack script"];
const CASES: [(&str, &str); 3] = [
    ("plain", "@/a/x --reduce {inputs} -- cat {input}"),
    (
        "options",
        "@/a/x @/b/x --param n=1,$2 --reduce {inputs}>{output} --include @/b --keep-entrypoint -e A=$1 --mount /a:/b:rw \
         --secret @/t.csv --cpu 2 -m 1g --gpus 1 --on a=b --timeout 1.5s --retries 2 --parallel 3 --name Skim --volume v \
         -n lab -- x {input} {output}.txt {n} '{{y}}'",
    ),
    ("addresses", "root://h/a.root root://h/b.root --timeout 9 --reduce {inputs} -- sh -c {input}"),
];

fn made(line: &str) -> BTreeMap<&'static str, Value> {
    let (spec, mut plan) = plan(line).unwrap();
    plan.image.builds = [("amd64".into(), "sha256:1".into())].into();
    let spec = &spec;
    let plan = &plan;
    let text = |bytes: Vec<u8>| Value::from(String::from_utf8(bytes).unwrap());
    let workflow = |work: &Work<'_>| {
        let mut workflow = Workflow::new(spec, plan, work);
        workflow.metadata.name = None;
        workflow.to_json()
    };
    let mut results = Results::new(plan);
    plan.tasks.iter().for_each(|task| results.insert(Stored::new(&task.key, "w", Vec::new())));
    let packed = Stored::packed(&plan.tasks[0], "w", 1, ".txt", b"a\n'%".into());
    let mut reduce = results.reduce("").unwrap();
    let mut made = BTreeMap::new();
    let keys = plan.tasks.iter().map(|task| json!([task.key, task.old_key, plan.portable_key(task)]));
    made.insert("task keys", keys.collect());
    let portable = results.portable_key(None);
    made.insert("other keys", json!([plan.recipe, reduce.key, reduce.list, portable, packed.as_input()]));
    let provider = if spec.resources.gpus == 0 { Provider::Node } else { Provider::Client };
    made.insert(
        "workflow",
        workflow(&Work { reduce: results.reduce(""), provider, ..work(plan, Pods::Tasks) }),
    );
    made.insert("queue workflow", workflow(&work(plan, Pods::Queue)));
    made.insert("trial", json!(pod::trial(spec, "name")));
    made.insert("task list", text(worker::job_list(spec, plan, &work(plan, Pods::Tasks))));
    reduce.elsewhere.insert(packed.key.clone(), packed.into());
    made.insert("result list", reduce::result_patterns(&reduce).into());
    made.insert("unpack script", text(reduce::unpacking(&reduce)));
    let reducing = Work { reduce: Some(reduce), ..work(plan, Pods::Reduce) };
    made.insert("reduce line", text(worker::job_list(spec, plan, &reducing)));
    let tasks = plan.tasks.iter().map(|task| (task, plan.packed_input(task).map(|_| b"1".into())));
    let tasks = tasks.collect::<Vec<_>>();
    made.insert("batch list", text(worker::part(spec, plan, &tasks)));
    let profile = match spec.resources.gpus {
        0 => Profile { image: "i".into(), user: User::Any, ..Profile::default() },
        _ => Profile {
            image: "i@sha256:1".into(),
            user: User::Substitute,
            verifies_image: false,
            claim: Claim { sets_group: true, ..Claim::default() },
            inputs: vec!["data".into()],
            single_node_claim: Some("data".into()),
            limits: Limits::of(
                &[],
                &[serde_json::from_value(json!({"spec": {"hard": {"limits.cpu": "2500m"}}})).unwrap()],
            ),
            declines_sidecars: false,
            needs_room: true,
        },
    };
    for (name, pods) in
        [("task job", Pods::Tasks), ("batch job", Pods::Batches), ("reduce job", Pods::Reduce)]
    {
        let work = Work { groups: vec![Vec::new(); 2], reduce: None, ..work(plan, pods) };
        made.insert(name, json!(job::job(spec, plan, &profile, &work)));
    }
    let helper = job::helper_pod(spec, &profile, Some("node"));
    made.insert("helper pod", json!(job::bare(helper, "name")));
    made.insert("scout", json!(job::scout_pod(spec, &profile)));
    // These depend on the compiler and its targets.
    let architectures =
        json!(Vec::from_iter(builds::available().map(|build| build.architecture))).to_string();
    for it in made.values_mut() {
        let text = it.to_string().replace(&*builds::HASH, "BUILDS").replace(&architectures, r#"["BUILT"]"#);
        *it = text.parse().unwrap();
    }
    made
}

#[test]
fn keys_are_those_of_the_release_and_manifests_are_those_on_record() {
    let all = CASES
        .iter()
        .flat_map(|(case, line)| made(line).into_iter().map(move |(what, it)| json!([case, what, it])));
    let all: Vec<_> = all.collect();
    let pinned: Vec<Value> = include_str!("pinned.jsonl").lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!(all.len(), pinned.len());
    if std::env::var_os("GAGGLE_PIN").is_some() {
        let lines =
            all.iter().zip(include_str!("pinned.jsonl").lines()).zip(&pinned).map(|((now, line), then)| {
                let stays = now == then || RELEASED.iter().any(|what| then[1] == *what);
                if stays { format!("{line}\n") } else { format!("{now}\n") }
            });
        std::fs::write(
            concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/pinned.jsonl"),
            lines.collect::<String>(),
        )
        .unwrap();
    }
    for (now, then) in all.iter().zip(&pinned) {
        assert!(now == then, "{} {}: {}", then[0], then[1], json_patch::diff(then, now));
    }
}

#[test]
fn no_manifest_holds_a_value_of_env() {
    let made = made("@/a/x --reduce {inputs} -e TOKEN=hunter2 -- cat {input}");
    assert!(made.values().any(|it| it.to_string().contains("/gaggle/variables")));
    assert!(made.values().all(|it| !it.to_string().contains("hunter2")));
}
