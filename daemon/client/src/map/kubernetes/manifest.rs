//! The Jobs and pod templates of a run on Kubernetes, and the task list that they read. Pure.

use super::claim::Claim;
use super::shell::{SCRIPT, SCRIPT_VARIABLE};
use crate::map::MapArgs;
use crate::map::batch::KEY_PREFIX;
use crate::map::command::{escape, quote};
use crate::map::plan::{Plan, Reduce, Task};
use crate::map::pod::{self, BATCH_DIRECTORY, Placement, Step, TASK_DIRECTORY, VOLUMES_DIRECTORY};
use crate::map::store::{BATCHES, DONE, INPUTS, OUTPUT, TASKS};
use crate::map::tracker::FAILURE_COUNT;
use crate::map::workflow::{self, KEPT_SECONDS, LABEL, RECIPE};
use crate::workflow::items;
use gaggle_base::platform::to_bytes;
use gaggle_sched::controller::DISRUPTION_TARGET;
use serde_json::{Value, json};
use std::time::Duration;

pub const CONTAINER: &str = "main";
/// The file beside a Job's keys that has a line of shell code for each index.
pub const TASK_LIST: &str = "tasks";
/// The annotation with a Job's [`Work`].
pub const WORK: &str = "gaggle.dev/map-work";
/// The label of the pods that must share a node, with the claim that makes them.
pub const SINGLE_NODE: &str = "gaggle.dev/map-single-node";
/// The user of [`User::Substitute`], and the group of the files in a claim that `gaggle map` created.
pub const SUBSTITUTE_ID: u32 = 1000;
/// Pods at a time without `--parallel`. A Job creates that many at once, whether they fit or not.
const DEFAULT_PARALLEL: u32 = 100;
const HELPER_MEMORY: &str = "64Mi";
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// What the pods of a Job run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    Tasks,
    Batches,
    Reduce,
}

impl Work {
    pub fn name(self) -> &'static str {
        match self {
            Self::Tasks => "tasks",
            Self::Batches => "batches",
            Self::Reduce => "reduce",
        }
    }
}

/// Who runs the containers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum User {
    /// The image's user, whose number is not 0.
    #[default]
    NonRoot,
    /// The image's user, with the default capabilities. Pod Security's `restricted` refuses this.
    Any,
    Substitute,
}

/// What the helper has found out about the cluster.
#[derive(Clone, Debug, Default)]
pub struct Profile {
    /// With its digest, once that is known.
    pub image: String,
    pub user: User,
    pub claim: Claim,
    /// The other claims, which hold inputs.
    pub inputs: Vec<String>,
    /// The first of all these that only one node can mount at a time.
    pub single_node_claim: Option<String>,
    /// The namespace refuses tasks without a CPU limit.
    pub limits_cpu: bool,
    /// Tasks are about to run.
    pub needs_room: bool,
}

pub fn parallelism(args: &MapArgs) -> usize {
    args.parallel.unwrap_or(DEFAULT_PARALLEL) as usize
}

pub fn helper_pod(args: &MapArgs, profile: &Profile, node: Option<&str>) -> Value {
    let mut mounts = vec![json!({"name": "data", "mountPath": "/gaggle/volume"})];
    let mut volumes = Vec::new();
    for (index, claim) in profile.inputs.iter().enumerate() {
        let name = format!("inputs-{index}");
        mounts.push(
            json!({"name": name, "mountPath": format!("{VOLUMES_DIRECTORY}/{claim}"), "readOnly": true}),
        );
        volumes.push(json!({"name": name, "persistentVolumeClaim": {"claimName": claim}}));
    }
    let container = json!({
        "command": ["sh", "-c", "trap 'exit 143' TERM INT; sleep 2000000000 & wait $$!"],
        "env": [{"name": SCRIPT_VARIABLE, "value": SCRIPT.replace('$', "$$")}],
        "resources": {"requests": {"cpu": "100m", "memory": HELPER_MEMORY}, "limits": {"cpu": "1", "memory": "256Mi"}},
        "volumeMounts": mounts,
    });
    let mut pod = pod_template(args, profile, &json!({"container": container, "volumes": volumes}));
    if let Some(node) = node {
        let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]});
        pod["spec"]["affinity"]["nodeAffinity"][REQUIRED] = json!({"nodeSelectorTerms": [term]});
    }
    pod
}

/// A helper with a second container of a task's size. It only has to be scheduled.
pub fn scout_pod(args: &MapArgs, profile: &Profile) -> Value {
    let mut pod = helper_pod(args, profile, None);
    let helper = pod["spec"]["containers"][0].take();
    // A namespace may need limits.
    let mut size = json!({"cpu": args.cpu, "memory": args.memory.as_deref().unwrap_or(HELPER_MEMORY)});
    if args.gpus > 0 {
        size[pod::GPU] = args.gpus.to_string().into();
    }
    let mut task = helper.clone();
    task["name"] = "task".into();
    task["resources"] = json!({"requests": size, "limits": size});
    pod["spec"]["containers"] = json!([helper, task]);
    pod
}

pub fn helper_job(args: &MapArgs, name: &str, template: &Value, lease: Duration) -> Value {
    json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name, "labels": {LABEL: args.volume}},
        "spec": {
            "template": template, "backoffLimit": 0,
            "activeDeadlineSeconds": lease.as_secs(), "ttlSecondsAfterFinished": 10,
        },
    })
}

/// An Indexed Job with `count` pods.
pub fn job(args: &MapArgs, plan: &Plan, profile: &Profile, name: &str, work: Work, count: usize) -> Value {
    let mut template = match work {
        Work::Tasks => task_template(args, plan, Step::Map, name),
        Work::Reduce => task_template(args, plan, Step::Reduce, name),
        Work::Batches => batch_template(args, plan, name),
    };
    let from =
        |name: &str, path: String| json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}});
    template["container"]["env"] = json!([
        from("GAGGLE_POD", "metadata.uid".into()),
        from("GAGGLE_ATTEMPT", format!("metadata.annotations['{FAILURE_COUNT}']")),
    ]);
    let mut annotations = workflow::annotations(args);
    annotations[RECIPE] = plan.recipe.as_str().into();
    annotations[WORK] = work.name().into();
    json!({
        "apiVersion": "batch/v1", "kind": "Job",
        "metadata": {"name": name, "labels": {LABEL: args.volume}, "annotations": annotations},
        "spec": {
            "completionMode": "Indexed", "completions": count, "parallelism": parallelism(args).min(count),
            "backoffLimitPerIndex": args.retries, "ttlSecondsAfterFinished": KEPT_SECONDS,
            "podFailurePolicy": {"rules": [
                {"action": "Ignore", "onPodConditions": [{"type": DISRUPTION_TARGET, "status": "True"}]},
            ]},
            "template": pod_template(args, profile, &template),
        },
    })
}

/// Each attempt writes to a directory of its own, which is renamed into place once it is on disk. So a marker is proof
/// of success, and a pod that outlives its Job harms no other.
fn task_template(args: &MapArgs, plan: &Plan, step: Step, job: &str) -> Value {
    let mut pod = Placement::new(args);
    // For the link that stands in for a mount of the task's directory.
    pod.add("gaggle", json!({"emptyDir": {}}), json!({"mountPath": "/gaggle"}));
    pod.mounts.extend([
        json!({"name": "data", "mountPath": format!("/gaggle/{TASKS}"), "subPath": TASKS}),
        pod::of_run(INPUTS, INPUTS),
        pod::of_run("batch", &format!("{BATCHES}/{}/{job}", plan.recipe)),
    ]);
    let script = format!(
        r#"eval "$(head -n $((JOB_COMPLETION_INDEX + 1)) {BATCH_DIRECTORY}/{TASK_LIST} | tail -n 1)"
gaggle_result=/gaggle/{TASKS}/${{gaggle_key:?}} gaggle_attempts=/gaggle/{TASKS}/.attempts/$gaggle_key
if [ -e "$gaggle_result/{DONE}{job}" ] || [ -L "$gaggle_result/{DONE}{job}" ]; then exit 0; fi
rm -rf "$gaggle_result" "$gaggle_attempts" && mkdir -p "$gaggle_attempts/$GAGGLE_POD" || exit
ln -s "$gaggle_attempts/$GAGGLE_POD" {TASK_DIRECTORY} || exit
{}find {TASK_DIRECTORY}/{OUTPUT} -type f -exec sync {{}} + && mv -T "$gaggle_attempts/$GAGGLE_POD" "$gaggle_result" || exit
rm -rf "$gaggle_attempts"
"#,
        pod::script(args, plan, step, job)
    );
    let command = json!(["sh", "-c", script.replace('$', "$$"), step.name()]);
    pod::complete(args, plan, step, job, pod, command, json!([]))
}

fn batch_template(args: &MapArgs, plan: &Plan, job: &str) -> Value {
    let arguments = format!(
        "set -- {BATCH_DIRECTORY}/{}$((JOB_COMPLETION_INDEX + 1)) {job} \"${{GAGGLE_ATTEMPT:-0}}\"; gaggle_sync=yes\n",
        KEY_PREFIX
    );
    let script = (arguments + &pod::batch_script()).replace('$', "$$");
    let pod = pod::batch_placement(args, plan, job);
    pod::complete(args, plan, Step::Map, job, pod, json!(["sh", "-c", script, "batch"]), json!([]))
}

/// Turns the pod's part of a Workflow template into a Job's.
fn pod_template(args: &MapArgs, profile: &Profile, template: &Value) -> Value {
    let complete = |container: &Value| {
        let mut container = container.clone();
        container["image"] = profile.image.as_str().into();
        // A node's copy of a tag may be outdated.
        container["imagePullPolicy"] =
            if profile.image.contains('@') { "IfNotPresent" } else { "Always" }.into();
        if profile.limits_cpu {
            container["resources"]["limits"]["cpu"] = args.cpu.as_str().into();
        }
        if profile.user != User::Any {
            container["securityContext"] =
                json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}});
        }
        container
    };
    let mut container = complete(&template["container"]);
    container["name"] = CONTAINER.into();
    let mut volumes = items(&template["volumes"]).to_vec();
    // Otherwise the kubelet would apply `fsGroup` to the files of these claims too.
    for claim in volumes.iter_mut().filter_map(|volume| volume.get_mut("persistentVolumeClaim")) {
        claim["readOnly"] = true.into();
    }
    volumes.push(json!({"name": "data", "persistentVolumeClaim": {"claimName": args.volume}}));
    let mut security = json!({"seccompProfile": {"type": "RuntimeDefault"}});
    if profile.user != User::Any {
        security["runAsNonRoot"] = true.into();
    }
    if profile.user == User::Substitute {
        security["runAsUser"] = SUBSTITUTE_ID.into();
    }
    // A new disk belongs to root. In another claim this would change the group of other people's files.
    if profile.claim.is_own {
        security["fsGroup"] = SUBSTITUTE_ID.into();
        security["fsGroupChangePolicy"] = "OnRootMismatch".into();
    }
    let mut labels = json!({LABEL: args.volume});
    let mut spec = json!({
        "restartPolicy": "Never", "automountServiceAccountToken": false, "enableServiceLinks": false,
        "securityContext": security, "nodeSelector": args.on.iter().cloned().collect::<Value>(), "volumes": volumes,
        "initContainers": items(&template["initContainers"]).iter().map(complete).collect::<Value>(),
        "containers": [container],
    });
    // Clouds taint their GPU nodes, and the helper and the reduce step may have to follow the tasks there.
    if args.gpus > 0 {
        spec["tolerations"] = json!([{"key": pod::GPU, "operator": "Exists", "effect": "NoSchedule"}]);
    }
    // The first of these pods may go to any node, and the others follow it.
    if let Some(claim) = &profile.single_node_claim {
        labels[SINGLE_NODE] = claim.as_str().into();
        spec["affinity"]["podAffinity"][REQUIRED] = json!([{"labelSelector": {"matchLabels": {SINGLE_NODE: claim}}, "topologyKey": "kubernetes.io/hostname"}]);
    }
    json!({"metadata": {"labels": labels}, "spec": spec})
}

/// A task's line in the task list.
pub fn task_line(plan: &Plan, task: &Task) -> Vec<u8> {
    let output = pod::output(&escape(&to_bytes(&task.name)));
    line(&task.key, pod::arguments(plan, Step::Map, &output, pod::words(plan, task, &output)))
}

pub fn reduce_line(plan: &Plan, reduce: &Reduce) -> Vec<u8> {
    let output = pod::output(workflow::REDUCED);
    line(&reduce.key, pod::arguments(plan, Step::Reduce, &output, workflow::reduce_words(plan, reduce)))
}

/// The arguments are escaped for a pod's `args`, so they have no line breaks, and each `$` is doubled.
fn line(key: &str, arguments: Vec<String>) -> Vec<u8> {
    let quoted: Vec<_> = arguments.iter().map(|word| quote(word.replace("$$", "$").as_bytes())).collect();
    [format!("gaggle_key={key}; set -- ").into(), quoted.join(&b' '), b"\n".into()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::map::tests::plan;
    use k8s_openapi::api::batch::v1::Job;

    fn jobs(options: &str, profile: &Profile) -> Vec<Value> {
        let (args, plan) = plan(&format!("@/a/x --reduce {{inputs}} {options} -- cat {{input}}")).unwrap();
        let helpers = [helper_pod(&args, profile, Some("node")), scout_pod(&args, profile)];
        let helpers = helpers.map(|pod| helper_job(&args, "name", &pod, Duration::from_secs(1)));
        let others = [Work::Tasks, Work::Batches, Work::Reduce]
            .map(|work| job(&args, &plan, profile, "name", work, 1));
        helpers.into_iter().chain(others).collect()
    }

    /// The API server drops a misspelt field with only a warning.
    #[test]
    fn every_field_is_one_of_kubernetes() {
        fn is_within(written: &Value, read: &Value) -> bool {
            match written {
                Value::Object(fields) => fields.iter().all(|(name, value)| is_within(value, &read[name])),
                Value::Array(list) => list.iter().enumerate().all(|(at, value)| is_within(value, &read[at])),
                _ => written == read,
            }
        }
        let profile = Profile {
            user: User::Substitute,
            claim: Claim { is_own: true, ..Claim::default() },
            inputs: vec!["data".into()],
            single_node_claim: Some("data".into()),
            limits_cpu: true,
            ..Profile::default()
        };
        for job in jobs("--gpus 1 -m 1g --on a=b --mount /a --secret @/t.csv --include @/b", &profile) {
            let read = serde_json::to_value(serde_json::from_value::<Job>(job.clone()).unwrap()).unwrap();
            assert!(is_within(&job, &read), "{job}\n{read}");
        }
    }

    #[test]
    fn pods_follow_only_those_that_share_a_single_node_claim() {
        let profile = Profile { single_node_claim: Some("data".into()), ..Profile::default() };
        for (job, free) in jobs("", &profile).iter().zip(jobs("", &Profile::default())) {
            let pod = &job["spec"]["template"];
            let wanted = &pod["spec"]["affinity"]["podAffinity"][REQUIRED][0]["labelSelector"]["matchLabels"];
            assert_eq!(*wanted, json!({SINGLE_NODE: "data"}));
            assert_eq!(pod["metadata"]["labels"][SINGLE_NODE], "data");
            assert!(!free.to_string().contains(SINGLE_NODE));
        }
    }
}
