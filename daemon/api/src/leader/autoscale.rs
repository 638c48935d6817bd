//! Runs the HorizontalPodAutoscalers on the leader: reads scales and usage, and writes what
//! [`gaggle_sched::autoscale`] decides. Nothing is measured while there is no autoscaler.

use super::{report_panic, vertical};
use crate::http::negotiate::Form;
use crate::http::query::Query;
use crate::http::target::Target;
use crate::routes::{metrics, scale};
use crate::state::ApiState;
use axum::http::Uri;
use gaggle_base::usage::Measured;
use gaggle_common::panics::{contain, contain_async};
use gaggle_model::selector::Selector;
use gaggle_model::value::{int, text};
use gaggle_model::{kinds, now};
use gaggle_sched::autoscale::{self, Evaluation, History, Sample, TargetPod, Why};
use gaggle_sched::controller::{Note, notes};
use gaggle_sched::scheduler::Lead;
use gaggle_sched::state::{Key, Object, Write, resource_of};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const NAME: &str = "horizontal-pod-autoscaler";
/// Between two evaluations. Agents take a new sample at most this often.
const PERIOD: Duration = Duration::from_secs(5);
/// A status that differs only in its metric values is written at most this often.
const METRICS_PERIOD: Duration = Duration::from_secs(15);

/// Also runs the VerticalPodAutoscalers, until the sender of `lead` is gone. It rests while `paused`, as the other controllers do.
pub async fn autoscale_forever(
    state: ApiState,
    mut lead: watch::Receiver<Option<Lead>>,
    paused: watch::Receiver<bool>,
) {
    while let Ok(term) = lead.wait_for(Option::is_some).await.map(|term| term.clone()) {
        let mut leader = Leader { state: &state, began: Instant::now(), known: HashMap::new() };
        let run = async {
            loop {
                if !*paused.borrow() {
                    leader.evaluate_all().await;
                }
                tokio::time::sleep(PERIOD).await;
            }
        };
        tokio::select! {
            () = run => {}
            () = vertical::lead(&state, || *paused.borrow()) => {}
            _ = lead.wait_for(|now| *now != term) => {}
        }
    }
}

struct Leader<'a> {
    state: &'a ApiState,
    began: Instant,
    /// By the autoscaler's uid.
    known: HashMap<String, Known>,
}

#[derive(Default)]
struct Known {
    history: History,
    written: Option<Instant>,
    warned: Vec<Why>,
}

/// A target as it was read.
struct Scaled {
    target: Target,
    scale: Value,
    pods: Result<Vec<Arc<Object>>, Why>,
}

impl Leader<'_> {
    async fn evaluate_all(&mut self) {
        let resource = resource_of::<HorizontalPodAutoscaler>();
        let all: Vec<_> = self
            .state
            .view
            .read(|store| store.list(&resource, None).map(|(key, object)| (key, object.clone())).collect());
        self.known.retain(|uid, _| all.iter().any(|(_, object)| object.uid() == uid));
        let targets: Vec<_> = all
            .iter()
            .map(|(key, object)| contain(&key.name, || self.read_target(key, object, &all)))
            .collect();
        let pods = targets.iter().flatten().flatten().flat_map(|scaled| scaled.pods.iter().flatten());
        let nodes: BTreeSet<String> = pods.filter_map(|pod| pod.node()).map(str::to_owned).collect();
        let samples = samples(&metrics::ask(self.state, nodes).await);
        for ((key, object), scaled) in all.iter().zip(targets) {
            let outcome = match scaled {
                Ok(scaled) => contain_async(&key.name, self.evaluate(key, object, scaled, &samples)).await,
                Err(panic) => Err(panic),
            };
            if let Err(panic) = outcome {
                report_panic(self.state, key, NAME, &panic).await;
            }
        }
    }

    fn read_target(&self, key: &Key, autoscaler: &Object, all: &[(Key, Arc<Object>)]) -> Result<Scaled, Why> {
        let wanted @ (group, kind, name) = target_of(autoscaler);
        let failed =
            |why: String| ("FailedGetScale", format!("cannot get the scale of {kind} {name}: {why}"));
        let catalogue = self.state.kinds.now();
        let kinds = catalogue.all().filter(|it| it.group == group && it.kind == kind);
        let mut paths = kinds.map(|it| {
            let root = if group.is_empty() { "api" } else { "apis" };
            format!("/{root}/{}/namespaces/{}/{}/x/scale", it.api_version(), key.namespace, it.plural)
        });
        let target =
            paths.find_map(|path| Target::parse(&self.state.kinds, &path).ok()).ok_or_else(|| {
                failed(format!(
                    "API group {group:?} has no such kind with a scale subresource; check scaleTargetRef"
                ))
            })?;
        let target = Target { name: name.to_owned(), ..target };
        let scale =
            scale::get(self.state, &target, Form::Object).map_err(|error| failed(error.to_string()))?;
        let mut others = all.iter().filter(|(other, _)| other != key && other.namespace == key.namespace);
        let pods = match others.find(|(_, other)| target_of(other) == wanted) {
            Some((other, _)) => Err((
                "AmbiguousSelector",
                format!("autoscaler {} has the same target; delete one", other.name),
            )),
            None => self
                .pods(&key.namespace, text(&scale, "/status/selector"))
                .map_err(|why| ("InvalidSelector", why)),
        };
        Ok(Scaled { target, scale, pods })
    }

    fn pods(&self, namespace: &str, selector: &str) -> Result<Vec<Arc<Object>>, String> {
        let kind = kinds::find("", "v1", "pods").filter(|_| !selector.is_empty());
        let kind = kind.ok_or("the target's scale has no selector; a CRD needs labelSelectorPath")?;
        let selector = Selector::parse(kind, selector, "").map_err(|error| error.to_string())?;
        let mut pods: Vec<_> = self.state.view.read(|store| {
            store.list(&resource_of::<Pod>(), Some(namespace)).map(|(_, pod)| pod.clone()).collect()
        });
        pods.retain(|pod| !pod.is_finished() && selector.matches(&pod.decoded()));
        Ok(pods)
    }

    async fn evaluate(
        &mut self,
        key: &Key,
        object: &Object,
        scaled: Result<Scaled, Why>,
        samples: &HashMap<String, Sample>,
    ) {
        let Some(autoscaler) = object.typed::<HorizontalPodAutoscaler>() else { return };
        let (state, time, clock) = (self.state, Time(now()), self.began.elapsed());
        let known = self.known.entry(object.uid().to_owned()).or_default();
        let sampled = |pod: &Arc<Object>| {
            Some(TargetPod { pod: pod.typed()?, sample: samples.get(pod.uid()).cloned() })
        };
        let target = scaled.as_ref().map_err(Clone::clone).map(|scaled| autoscale::Target {
            replicas: int(&scaled.scale, "/spec/replicas")
                .and_then(|count| count.try_into().ok())
                .unwrap_or(0),
            pods: scaled.pods.clone().map(|pods| pods.iter().filter_map(sampled).collect()),
        });
        let mut evaluation = Evaluation::new(&autoscaler, target, &mut known.history, (&time, clock));
        let mut events = Vec::new();
        if let (Some(why), Ok(scaled)) = (evaluation.rescale.take(), &scaled) {
            let replicas = evaluation.status.desired_replicas;
            let outcome = rescale(state, scaled, replicas).await;
            if outcome.is_ok() {
                events.push(Note::normal(
                    key,
                    NAME,
                    "SuccessfulRescale",
                    format!("New size: {replicas}; reason: {why}"),
                ));
            }
            evaluation.rescaled(outcome, &mut known.history);
        }
        let warnings = evaluation.warnings.iter().filter(|why| !known.warned.contains(why));
        events.extend(warnings.map(|(reason, message)| Note::warning(key, NAME, reason, message)));
        known.warned = evaluation.warnings;

        let mut txns = state.view.read(|store| notes::record(store, &events, &time, &state.node));
        let mut before = autoscaler.status.clone().unwrap_or_default();
        if known.written.is_some_and(|at| at.elapsed() < METRICS_PERIOD) {
            before.current_metrics.clone_from(&evaluation.status.current_metrics);
        }
        if before != evaluation.status {
            known.written = Some(Instant::now());
            let (key, uid, status) = (key.clone(), object.uid().to_owned(), json!(evaluation.status));
            txns.insert(0, Write::Status { key, uid, status, seen: None }.into());
        }
        for txn in txns {
            if let Err(error) = state.propose.propose(txn).await {
                tracing::debug!(%key, %error, "cannot record an autoscaler's status");
            }
        }
    }
}

/// Group, kind and name.
fn target_of(autoscaler: &Object) -> (&str, &str, &str) {
    let target = &autoscaler.value()["spec"]["scaleTargetRef"];
    let group = text(target, "/apiVersion").split_once('/').map_or("", |(group, _)| group);
    (group, text(target, "/kind"), text(target, "/name"))
}

/// Writes the new size, unless somebody else has changed the size since it was read.
async fn rescale(state: &ApiState, scaled: &Scaled, replicas: i32) -> Result<(), String> {
    let mut scale = scale::get(state, &scaled.target, Form::Object).map_err(|error| error.to_string())?;
    if scale["spec"] != scaled.scale["spec"] {
        return Err("the target was scaled concurrently".into());
    }
    scale["spec"]["replicas"] = replicas.into();
    let write = async {
        let query = Query::of(&Uri::from_static("/?fieldManager=horizontal-pod-autoscaler"))?;
        scale::change(state, &scaled.target, &query, scale::Desired::Whole(scale)).await
    };
    write.await.map(drop).map_err(|error| error.to_string())
}

/// By the pod's uid.
pub(super) fn samples(nodes: &BTreeMap<String, Measured>) -> HashMap<String, Sample> {
    let mut samples = HashMap::<_, Sample>::new();
    for node in nodes.values() {
        for container in &node.containers {
            let sample = samples.entry(container.uid.clone()).or_default();
            sample.since = node.at.checked_sub(Duration::from_millis(node.window_ms)).unwrap_or(node.at);
            let usage = container.usage;
            sample.containers.insert(container.container.clone(), (usage.nanocores, usage.memory_bytes));
        }
    }
    samples
}
