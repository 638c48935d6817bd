//! What a Workflow of `gaggle map` says about itself and its tasks. A user may have edited it. Pure.

use crate::manifest::pod::{IN_PLACE, RECIPE, SECRETS};
use crate::plan::{History, Lifecycle, Pods, State, Submission};
use gaggle_client_base::json::{items, text};
use gaggle_client_base::workflow::{is_finished, task_list};
use gaggle_sched::scheduler::AWAIT_READS;
use gaggle_workflow::pool::MAX_FAILS_REACHED;
use gaggle_workflow::record::Phase;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde::Deserialize;
use serde_json::Value;
use std::collections::HashMap;

pub(crate) fn submission(workflow: &Value) -> Submission {
    let metadata = &workflow["metadata"];
    let spec = &workflow["spec"];
    let steps = items(&spec["templates"][0]["steps"]).iter().map(|group| &group[0]);
    let keys = steps.clone().flat_map(|step| items(&step["withItems"])).map(|item| text(&item["key"]).into());
    let reduce = steps.filter(|step| step["withItems"].is_null()).find_map(|step| key_in(&step["arguments"]));
    let template = &spec["templates"][1];
    let recipe = metadata["annotations"][RECIPE].as_str().map(str::to_owned);
    let list = task_list(workflow);
    let name = text(&metadata["name"]).to_owned();
    let uid = text(&metadata["uid"]).into();
    let api_version = text(&workflow["apiVersion"]).into();
    Submission {
        stop_command: format!("gaggle workflow terminate {name}"),
        object: OwnerReference { api_version, kind: "Workflow".into(), name, uid, ..Default::default() },
        created: text(&metadata["creationTimestamp"]).parse().ok(),
        stage: match spec["shutdown"] {
            _ if is_finished(workflow) => Lifecycle::Finished,
            Value::Null => Lifecycle::Running,
            _ => Lifecycle::Stopping,
        },
        pods: match (&list, &recipe) {
            (Some(_), _) => Pods::Queue,
            (None, Some(_)) => Pods::Batches,
            (None, None) => Pods::Tasks,
        },
        recipe,
        keys: keys.collect(),
        reduce: list.as_ref().map_or(reduce.map(str::to_owned), |list| list.reduce.clone()),
        sizes_memory: list.as_ref().is_some_and(|list| list.sizes.is_some()),
        image: text(&template["container"]["image"]).into(),
        members: None,
        retries: list
            .map(|list| list.retries)
            .or(text(&template["retryStrategy"]["limit"]).parse().ok())
            .unwrap_or(0),
        has_secret: items(&template["volumes"]).iter().any(|volume| volume["name"] == SECRETS),
        reads_in_place: items(&template["volumes"]).iter().any(|volume| volume["name"] == IN_PLACE),
        awaits_inputs: template["metadata"]["annotations"][AWAIT_READS] == "true",
    }
}

/// Gives each of its pods a state, from the finished Workflow. The parts of a task list get that of the whole, which explains the
/// tasks that are in no journal.
pub(crate) fn add_end(history: &mut History, submission: &Submission, ended: &Value) {
    let status = &ended["status"];
    let has_too_many_failures = status["message"] == MAX_FAILS_REACHED;
    let whole = (submission.pods == Pods::Queue && !has_too_many_failures).then(|| State {
        phase: Phase::deserialize(&status["phase"]).unwrap_or_default(),
        message: text(&status["message"]).into(),
        ..State::default()
    });
    let mut states = states(ended);
    for key in submission.pod_keys() {
        let whole = whole.clone().filter(|_| submission.reduce.as_ref() != Some(key));
        history.states.insert(key.clone(), states.remove(key).or(whole).unwrap_or_default());
    }
    // The reduce step has another key if it went without some tasks.
    history.states.extend(
        states.into_iter().filter(|(key, it)| submission.is_reduce(key) && it.phase == Phase::Succeeded),
    );
    let is_cut_off = status["phase"] == "Error" && history.states.values().any(State::was_stopped);
    if is_cut_off || has_too_many_failures || ended["spec"]["shutdown"].is_string() {
        history.stop = Some(format!("{} ended first ({})", submission.name(), text(&status["message"])));
    }
}

/// The tasks that have begun, by key.
pub(crate) fn states(workflow: &Value) -> HashMap<String, State> {
    let mut nodes: Vec<_> =
        workflow["status"]["nodes"].as_object().into_iter().flat_map(|nodes| nodes.values()).collect();
    // The attempts of a task in their order, and then the node that spans them.
    nodes.sort_by_key(|node| (node["type"] == "Retry", text(&node["name"]).len(), text(&node["name"])));
    let mut states = HashMap::<String, State>::new();
    for node in nodes {
        let Some(key) = key_in(&node["inputs"]) else { continue };
        let state = states.entry(key.into()).or_default();
        state.phase = Phase::deserialize(&node["phase"]).unwrap_or_default();
        if node["type"] != "Retry" {
            state.attempt += u32::from(state.pod.is_some());
            state.node = node["hostNodeName"].as_str().map(Into::into);
            state.pod = node["podName"].as_str().map(Into::into);
            state.message = text(&node["message"]).into();
        }
    }
    states
}

fn key_in(arguments: &Value) -> Option<&str> {
    items(&arguments["parameters"]).iter().find(|parameter| parameter["name"] == "key")?["value"].as_str()
}
