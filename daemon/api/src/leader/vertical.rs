//! Runs the VerticalPodAutoscalers on the leader: reads usage, and writes what [`gaggle_sched::autoscale::vertical`] decides.

use super::autoscale::samples;
use super::report_panic;
use crate::http::query::Query;
use crate::routes::{metrics, resize};
use crate::state::ApiState;
use axum::http::Uri;
use gaggle_common::panics::{contain, contain_async};
use gaggle_model::now;
use gaggle_model::value::text;
use gaggle_sched::autoscale::vertical::{self, AUTOSCALERS, Autoscaler, History, Recommendations, Update};
use gaggle_sched::autoscale::{Sample, TargetPod};
use gaggle_sched::controller::{Note, notes};
use gaggle_sched::state::{Key, Object, Store, Txn, Write, resource_of};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const NAME: &str = "vertical-pod-autoscaler";
const PERIOD: Duration = Duration::from_secs(10);
/// A status whose target has not changed is written at most this often.
const BOUNDS_PERIOD: Duration = Duration::from_secs(60);

type Pods = Vec<(Key, Arc<Object>)>;

struct Known {
    history: History,
    written: Option<Instant>,
    /// The last warning, which is not repeated.
    warned: String,
}

/// Runs for one term of a leader.
pub(super) async fn lead(state: &ApiState, is_paused: impl Fn() -> bool) {
    let (began, mut known) = (Instant::now(), HashMap::<String, Known>::new());
    loop {
        tokio::time::sleep(PERIOD).await;
        let all: Pods = state
            .view
            .read(|store| store.list(&AUTOSCALERS, None).map(|(key, it)| (key, it.clone())).collect());
        known.retain(|uid, _| all.iter().any(|(_, object)| object.uid() == uid));
        if is_paused() {
            continue;
        }
        let targets: Vec<_> = all
            .iter()
            .map(|(key, object)| contain(&key.name, || read_pods(state, key, object, &all)))
            .collect();
        let nodes: BTreeSet<_> = targets
            .iter()
            .flatten()
            .flatten()
            .flatten()
            .filter_map(|(_, pod)| pod.node())
            .map(str::to_owned)
            .collect();
        let samples = samples(&metrics::ask(state, nodes).await);
        for ((key, object), pods) in all.iter().zip(targets) {
            let outcome = match pods {
                Ok(pods) => {
                    let evaluation = evaluate(state, (key, object), pods, &samples, &mut known, began);
                    contain_async(&key.name, evaluation).await
                }
                Err(panic) => Err(panic),
            };
            if let Err(panic) = outcome {
                report_panic(state, key, NAME, &panic).await;
            }
        }
    }
}

async fn evaluate(
    state: &ApiState,
    (key, object): (&Key, &Arc<Object>),
    pods: Result<Pods, String>,
    samples: &HashMap<String, Sample>,
    known: &mut HashMap<String, Known>,
    began: Instant,
) {
    let Some(autoscaler) = object.typed::<Autoscaler>() else { return };
    let known = known.entry(object.uid().to_owned()).or_insert_with(|| Known {
        history: History::resume(&autoscaler, &Time(now())),
        written: None,
        warned: String::new(),
    });
    let sampled = |(_, pod): &(Key, Arc<Object>)| {
        Some(TargetPod { pod: pod.typed()?, sample: samples.get(pod.uid()).cloned() })
    };
    let mut sampled: Vec<_> = pods.iter().flatten().filter_map(sampled).collect();
    known.history.observe(&sampled, PERIOD, began.elapsed());
    let recommended = known.history.recommend(&autoscaler, began.elapsed());
    let recommended = pods.as_ref().map(|_| recommended).map_err(String::as_str);
    write_status(state, (key, object), &autoscaler, recommended, known).await;
    sampled
        .retain(|it| it.pod.status.as_ref().is_none_or(|status| status.phase.as_deref() != Some("Failed")));
    // The stored recommendation counts, since replacements get that one.
    update_pods(state, key, &autoscaler, &sampled, known).await;
}

/// The target's pods, but for those that succeeded and the queue of a batch.
fn read_pods(state: &ApiState, key: &Key, autoscaler: &Object, all: &Pods) -> Result<Pods, String> {
    let target_of = |autoscaler: &Object| {
        ["kind", "name"].map(|field| text(&autoscaler.value()["spec"]["targetRef"][field], "").to_owned())
    };
    let wanted = target_of(autoscaler);
    let mut earlier = all.iter().take_while(|(other, _)| other != key);
    if let Some((other, _)) =
        earlier.find(|(other, it)| other.namespace == key.namespace && target_of(it) == wanted)
    {
        return Err(format!("autoscaler {} has the same target; delete one", other.name));
    }
    let [kind, name] = wanted;
    let is_batch = ["Job", "CronJob", "Workflow"].contains(&kind.as_str());
    let keys: Vec<_> = state
        .kinds
        .now()
        .all()
        .filter(|it| it.kind == kind)
        .map(|it| it.key(&key.namespace, &name))
        .collect();
    state.view.read(|store| {
        let target = keys.iter().find(|key| store.get(key).is_some());
        let target = target.ok_or_else(|| format!("{kind} {name} not found; check spec.targetRef"))?;
        let owners = owned(store, target)
            .filter(|child| ["replicasets.apps", "jobs.batch"].contains(&child.resource.as_str()));
        let keys = owners.chain([target]).flat_map(|owner| owned(store, owner));
        let pods = keys
            .filter(|key| key.resource == resource_of::<Pod>())
            .filter_map(|key| Some((key, store.get(key)?)));
        let pods = pods.filter(|(_, pod)| pod.phase() != "Succeeded" && (pod.node().is_some() || !is_batch));
        Ok(pods.map(|(key, pod)| (key.clone(), pod.clone())).collect())
    })
}

fn owned<'a>(store: &'a Store, owner: &'a Key) -> impl Iterator<Item = &'a Key> {
    store.get(owner).into_iter().flat_map(move |object| store.owned_by(owner, object.uid()))
}

async fn write_status(
    state: &ApiState,
    (key, object): (&Key, &Object),
    autoscaler: &Autoscaler,
    recommended: Result<Recommendations, &str>,
    known: &mut Known,
) {
    let (before, stored) = (&object.value()["status"], &autoscaler.status.recommendation);
    let (value, reason, message) = match &recommended {
        Ok(it) if !it.container_recommendations.is_empty() => ("True", "", ""),
        Ok(_) => ("False", "NoSamples", "no pod of the target has been measured yet"),
        Err(why) => ("False", "ConfigUnsupported", *why),
    };
    let recommended = recommended.unwrap_or_else(|_| stored.clone());
    let old = &before["conditions"][0];
    let since = if old["status"] == value { old["lastTransitionTime"].clone() } else { json!(Time(now())) };
    let condition = json!({"type": "RecommendationProvided", "status": value, "reason": reason, "message": message, "lastTransitionTime": since});
    let targets = |of: &Recommendations| {
        of.container_recommendations.iter().map(|it| it.target.clone()).collect::<Vec<_>>()
    };
    let is_news = *old != condition || targets(&recommended) != targets(stored);
    if is_news || (recommended != *stored && known.written.is_none_or(|at| at.elapsed() >= BOUNDS_PERIOD)) {
        known.written = Some(Instant::now());
        let status = json!({"conditions": [condition], "recommendation": recommended});
        propose(
            state,
            Write::Status { key: key.clone(), uid: object.uid().to_owned(), status, seen: None }.into(),
        )
        .await;
    }
}

/// Resizes the pods that are due, and evicts at most one.
async fn update_pods(
    state: &ApiState,
    key: &Key,
    autoscaler: &Autoscaler,
    pods: &[TargetPod],
    known: &mut Known,
) {
    let (time, mut events, mut warning) = (Time(now()), Vec::new(), String::new());
    for TargetPod { pod, .. } in pods {
        let Some(update) = state.view.read(|store| vertical::update(store, autoscaler, pod, &time)) else {
            continue;
        };
        let pod_key = Key::of::<Pod>(&key.namespace, pod.metadata.name.as_deref().unwrap_or_default());
        let mut refused = String::new();
        if let Update::InPlace(resized) = update {
            let Err(error) = resize_in_place(state, &pod_key, *resized).await else {
                events.push(Note::normal(
                    &pod_key,
                    NAME,
                    "InPlaceResizedByVPA",
                    "Resized in place to the recommendation",
                ));
                continue;
            };
            if !matches!(error.code, 403 | 422) {
                continue;
            }
            refused = format!(" It cannot be resized in place: {error}");
        }
        match state.view.read(|store| vertical::recreate(store, autoscaler, (&pod_key, pods), &time)) {
            Ok(txn) => {
                if propose(state, txn).await {
                    events.push(Note::normal(
                        &pod_key,
                        NAME,
                        "EvictedByVPA",
                        format!("Evicted to apply the recommendation.{refused}"),
                    ));
                }
                break;
            }
            Err(why) => warning = format!("Pod {} is not recreated: {why}.{refused}", pod_key.name),
        }
    }
    if std::mem::replace(&mut known.warned, warning.clone()) != warning && !warning.is_empty() {
        events.push(Note::warning(key, NAME, "UpdateBlocked", warning));
    }
    for txn in state.view.read(|store| notes::record(store, &events, &time, &state.node)) {
        propose(state, txn).await;
    }
}

async fn resize_in_place(
    state: &ApiState,
    key: &Key,
    mut pod: Pod,
) -> Result<(), gaggle_model::status::ApiError> {
    // A status may have been written since it was read.
    pod.metadata.resource_version = None;
    let (target, query) =
        (resize::target(key.namespace.clone(), key.name.clone())?, Query::of(&Uri::from_static("/"))?);
    resize::resize(state, &target, &query, |_| Ok((json!(pod), Vec::new()))).await.map(drop)
}

/// Whether it was committed. The next round makes up for what was not.
async fn propose(state: &ApiState, txn: Txn) -> bool {
    matches!(state.propose.propose(txn).await, Ok(Ok(_)))
}
