//! Keys, manifests and stored files must stay what release 0.3.0 made them, which `pinned.jsonl` records.

use super::kubernetes::claim::Claim;
use super::kubernetes::manifest::{self, Profile, User, Work};
use super::plan::Task;
use super::store::Stored;
use super::tests::plan;
use super::{batch, digest, pod, workflow};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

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
    let (mut args, mut plan) = plan(line).unwrap();
    plan.environment.image.builds = [("amd64".into(), "sha256:1".into())].into();
    let plan = &plan;
    let tasks: Vec<&Task> = plan.tasks.iter().collect();
    let text = |bytes: Vec<u8>| Value::from(String::from_utf8(bytes).unwrap());
    let packed = Stored::from_journal(tasks[0], "w", 1, ".txt", b"a\n'%".into());
    let mut reduce = plan.reduce(|task| (&task.key, "w")).unwrap();
    let mut made = BTreeMap::new();
    let keys = tasks.iter().map(|task| json!([task.key, task.old_key, plan.portable_key(task)]));
    made.insert("task keys", keys.collect());
    let portable = plan.portable_reduce_key(|_| Some("w".into()));
    made.insert("other keys", json!([plan.recipe, reduce.key, reduce.list, portable, packed.as_input()]));
    made.insert("workflow", workflow::build(&args, plan, workflow::loop_items(plan, &tasks), Some(&reduce)));
    made.insert("trial", pod::trial(&args, "name"));
    made.insert("task list", text(tasks.iter().flat_map(|task| manifest::task_line(plan, task)).collect()));
    reduce.elsewhere.insert(packed.key.clone(), packed.into());
    made.insert("reduce line", text(manifest::reduce_line(plan, &reduce)));
    made.insert("result list", workflow::result_patterns(&reduce).into());
    made.insert("unpack script", text(batch::script::for_unpacking(reduce.packed())));
    let script = batch::script::for_batch(&args, plan, &tasks).unwrap();
    made.insert("batch script", digest::digest([script]).into());
    let profile = match args.gpus {
        0 => Profile { image: "i".into(), user: User::Any, ..Profile::default() },
        _ => Profile {
            image: "i@sha256:1".into(),
            user: User::Substitute,
            claim: Claim { is_own: true, ..Claim::default() },
            inputs: vec!["data".into()],
            single_node_claim: Some("data".into()),
            limits_cpu: true,
            needs_room: true,
        },
    };
    for (name, work) in
        [("task job", Work::Tasks), ("batch job", Work::Batches), ("reduce job", Work::Reduce)]
    {
        made.insert(name, manifest::job(&args, plan, &profile, "name", work, 2));
    }
    let helper = manifest::helper_pod(&args, &profile, Some("node"));
    made.insert("helper job", manifest::helper_job(&args, "name", &helper, Duration::from_secs(60)));
    made.insert("scout", manifest::scout_pod(&args, &profile));
    args.batch = Some(batch::Size::Auto);
    made.insert("batch workflow", workflow::build(&args, plan, workflow::batch_items(plan, &[tasks]), None));
    for value in made.values_mut() {
        if let Some(Value::Object(annotations)) = value.pointer_mut("/metadata/annotations") {
            annotations.remove(gaggle_sched::scheduler::USER);
        }
    }
    made
}

#[test]
fn keys_manifests_and_scripts_are_those_of_the_release() {
    let all = CASES
        .iter()
        .flat_map(|(case, line)| made(line).into_iter().map(move |(what, it)| json!([case, what, it])));
    let all: Vec<_> = all.collect();
    let pinned: Vec<Value> = include_str!("pinned.jsonl").lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!(all.len(), pinned.len());
    for (now, then) in all.iter().zip(&pinned) {
        assert!(now == then, "{} {}: {}", then[0], then[1], json_patch::diff(then, now));
    }
}
