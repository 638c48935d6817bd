//! A leader's store and controllers, and an agent that runs pods by a function.

use gaggle_sched::controller::{Controller, NoteKind, Settings};
use gaggle_sched::state::{Expect, Key, Resource, Seen, Store, Write};
use gaggle_workflow::names::{GROUP, NODE_NAME, WORKFLOWS};
use gaggle_workflow::record::{NODES, Node, Records};
use gaggle_workflow::status::Snapshot;
use gaggle_workflow::task::{CONDITION, PodTask, Report};
use gaggle_workflow::validate::Validation;
use gaggle_workflow::{ApiRules, action};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) const PODS: Resource = Resource::fixed("pods");
/// A full minute.
pub(crate) const START: i64 = 1_800_000_000;

/// The API's rules are tested end to end.
struct NoRules;

impl ApiRules for NoRules {
    fn patch_pod_spec(&self, spec: Value, _: &str) -> Result<Value, String> {
        Ok(spec)
    }

    fn parse_yaml(&self, text: &str) -> Result<Value, String> {
        try_yaml(text)
    }

    fn prepare(&self, _: &str, object: Value) -> Result<Value, String> {
        Ok(object)
    }
}

fn try_yaml(text: &str) -> Result<Value, String> {
    let options = serde_saphyr::options! { strict_booleans: true };
    serde_saphyr::from_str_with_options(text, options).map_err(|error| error.to_string())
}

pub(crate) fn yaml(text: &str) -> Value {
    try_yaml(text).unwrap()
}

/// A Workflow `w` with the entrypoint `main` and the template `run`. In tasks, `RUN(x)` calls it with `x`.
///
/// A pod's argument is its result and every output. With `fail` in it, it exits with 1; with `slow`, after 100 s.
pub(crate) fn workflow(spec: &str) -> Value {
    let call = regex::Regex::new(r"RUN\(([^)]*)\)").unwrap();
    let mut spec =
        yaml(&call.replace_all(spec, r#"template: run, arguments: {parameters: [{name: x, value: "$1"}]}"#));
    spec["entrypoint"] = "main".into();
    spec["templates"].as_array_mut().unwrap().push(yaml(
        "{name: run, inputs: {parameters: [{name: x}]}, container: {image: i, args: ['{{inputs.parameters.x}}']},
          outputs: {parameters: [{name: out, valueFrom: {path: /out, default: none}}]}}",
    ));
    json!({"kind": "Workflow", "metadata": {"name": "w", "namespace": "a"}, "spec": spec})
}

pub(crate) fn validate(store: &Store, object: &Value) -> Result<(), String> {
    Validation::new(store, object).run(|_| Ok(())).map_err(|invalid| invalid.to_string())
}

pub(crate) fn key(name: &str) -> Key {
    Key::new(WORKFLOWS, "a", name)
}

pub(crate) struct Cluster {
    pub store: Store,
    /// In seconds.
    pub now: i64,
    /// The node name and the argument of each pod that ran to its end.
    pub ran: Vec<(String, String)>,
    pub max_pods: usize,
    /// The messages of the warning Events.
    pub warnings: Vec<String>,
    /// Pods with `fail` succeed.
    pub is_repaired: bool,
    controllers: Vec<Box<dyn Controller>>,
    seen: Option<Seen>,
    due: BTreeMap<(usize, Key), i64>,
}

impl Cluster {
    pub(crate) fn on(store: Store) -> Self {
        let mut controllers = gaggle_sched::controller::controllers(&Settings::default());
        controllers.retain(|controller| controller.name() == "garbage-collector");
        controllers.extend(gaggle_workflow::controllers(Arc::new(NoRules)));
        Self {
            store,
            now: START,
            ran: Vec::new(),
            max_pods: 0,
            warnings: Vec::new(),
            is_repaired: false,
            controllers,
            seen: None,
            due: BTreeMap::new(),
        }
    }

    pub(crate) fn with(objects: impl IntoIterator<Item = Value>) -> Self {
        let mut cluster = Self::on(Store::default());
        objects.into_iter().for_each(|object| cluster.create(object).unwrap());
        cluster
    }

    /// Runs a workflow to its end, which must be `phase`.
    #[track_caller]
    pub(crate) fn ending(phase: &str, spec: &str) -> Self {
        let mut cluster = Self::with([workflow(spec)]);
        cluster.finish(phase);
        cluster
    }

    pub(crate) fn create(&mut self, mut object: Value) -> Result<(), String> {
        let kind = object["kind"].as_str().unwrap().to_lowercase();
        let (metadata, namespace) =
            (&mut object["metadata"], if kind.starts_with("cluster") { "" } else { "a" });
        let group = if kind.contains("workflow") { GROUP } else { "" };
        let key = Key::new(
            Resource::new(group, &format!("{kind}s")),
            namespace,
            metadata["name"].as_str().unwrap_or("w"),
        );
        (metadata["name"], metadata["namespace"]) = (json!(key.name), json!(namespace));
        (metadata["uid"], metadata["creationTimestamp"]) =
            (json!(format!("uid-{}", self.store.revision())), json!(self.time()));
        if group == GROUP {
            validate(&self.store, &object)?;
        }
        self.put(key, object);
        Ok(())
    }

    pub(crate) fn put(&mut self, key: Key, value: Value) {
        self.store.apply(&Write::put(key, value, Expect::Any).into()).unwrap();
    }

    pub(crate) fn remove(&mut self, key: Key) {
        self.store.apply(&Write::delete(key, Expect::Any).into()).unwrap();
    }

    /// Updates `w` as a client would.
    pub(crate) fn update(&mut self, edit: impl FnOnce(&mut Value)) -> Result<(), String> {
        let mut workflow = self.get("w");
        edit(&mut workflow);
        let writes = action::update(&self.store, &key("w"), &mut workflow, self.now * 1000)?;
        self.store.apply(&writes.into()).unwrap();
        self.put(key("w"), workflow);
        Ok(())
    }

    pub(crate) fn get(&self, name: &str) -> Value {
        let mut workflow = self.store.get(&key(name)).unwrap().value().clone();
        Snapshot::of(Records::of(&self.store, &key(name)).unwrap()).join(&mut workflow);
        workflow
    }

    pub(crate) fn node(&self, display: &str) -> Value {
        let nodes = self.get("w")["status"]["nodes"].take();
        nodes
            .as_object()
            .unwrap()
            .values()
            .find(|node| node["displayName"] == display)
            .cloned()
            .unwrap_or_default()
    }

    pub(crate) fn arguments(&self) -> Vec<&str> {
        self.ran.iter().map(|(_, argument)| argument.as_str()).collect()
    }

    pub(crate) fn change_leader(&mut self) {
        self.seen = None;
        self.due.clear();
    }

    fn time(&self) -> Time {
        Time(Timestamp::from_second(self.now).unwrap())
    }

    /// One round of reconciliations, all planned from the same state. Returns whether any was due.
    pub(crate) fn round(&mut self) -> bool {
        let changes =
            self.seen.replace(self.store.seen()).and_then(|seen| self.store.changes_since(seen).ok());
        for (index, controller) in self.controllers.iter().enumerate() {
            let keys = match &changes {
                Some(changes) => {
                    changes.iter().flat_map(|change| controller.concerned(&self.store, change)).collect()
                }
                None => controller.all(&self.store),
            };
            self.due.extend(keys.into_iter().map(|key| ((index, key), self.now)));
        }
        let due: Vec<_> = self.due.extract_if(.., |_, at| *at <= self.now).map(|(key, _)| key).collect();
        let plans: Vec<_> = due
            .iter()
            .map(|(index, key)| self.controllers[*index].reconcile(&self.store, key, &self.time()))
            .collect();
        for (key, plan) in due.iter().zip(plans) {
            self.warnings.extend(
                plan.events
                    .iter()
                    .filter(|note| note.kind == NoteKind::Warning)
                    .map(|note| note.message.clone()),
            );
            let mut txns = plan.writes.iter().chain(plan.apart.iter().map(|(txn, _)| txn));
            let wait = if txns.all(|txn| self.store.apply(txn).is_ok()) {
                plan.requeue_after.map(|wait| wait.as_secs_f64().ceil() as i64)
            } else {
                Some(0)
            };
            self.due.extend(wait.map(|wait| (key.clone(), self.now + wait)));
        }
        !due.is_empty()
    }

    pub(crate) fn open_pods(&self) -> Vec<(Key, Value)> {
        let pods = self.store.list(&PODS, None).filter(|(_, pod)| {
            matches!(pod.value()["status"]["phase"].as_str(), Some("Pending" | "Running"))
        });
        pods.map(|(key, pod)| (key, pod.value().clone())).collect()
    }

    pub(crate) fn run_pod(&mut self, key: Key, mut pod: Value) {
        let argument = pod["spec"]["containers"][0]["args"][0].as_str().unwrap_or_default().to_owned();
        let age = self.now
            - pod["metadata"]["creationTimestamp"]
                .as_str()
                .unwrap()
                .parse::<Timestamp>()
                .unwrap()
                .as_second();
        pod["spec"]["nodeName"] = "n".into();
        pod["status"] = if pod["status"]["phase"] == "Pending" {
            json!({"phase": "Running", "podIP": "10.0.0.1", "conditions": [{"type": "Ready", "status": "True"}]})
        } else if pod["spec"]["activeDeadlineSeconds"].as_i64().is_some_and(|limit| age >= limit)
            || pod["metadata"]["deletionTimestamp"].is_string()
        {
            json!({"phase": "Failed"})
        } else if argument.contains("slow") && age < 100 {
            return;
        } else {
            let (task, mut report) = (
                PodTask::of(&serde_json::from_value(pod.clone()).unwrap()).unwrap_or_default(),
                Report::default(),
            );
            let written = task.parameters.into_iter().filter(|output| output.path != "/missing");
            report.outputs.parameters = written.map(|output| (output.name, argument.clone())).collect();
            (report.outputs.result, report.outputs.artifacts) =
                (task.result.then(|| argument.clone()), task.artifacts);
            let code = i32::from(argument.contains("fail") && !self.is_repaired);
            self.ran.push((pod["metadata"]["annotations"][NODE_NAME].as_str().unwrap().into(), argument));
            json!({
                "phase": if code == 0 { "Succeeded" } else { "Failed" },
                "conditions": [{"type": CONDITION, "status": "True", "message": json!(report).to_string()}],
                "containerStatuses": [{"name": "main", "state": {"terminated": {"exitCode": code, "reason": "Error"}}}],
            })
        };
        self.put(key, pod);
    }

    pub(crate) fn pass(&mut self, seconds: i64) {
        for _ in 0..seconds {
            let pods = self.open_pods();
            self.max_pods = self.max_pods.max(pods.len());
            pods.into_iter().for_each(|(key, pod)| self.run_pod(key, pod));
            let asking = self
                .store
                .list(&NODES, None)
                .filter(|(_, node)| node.typed::<Node>().unwrap().request.is_some());
            let answers: Vec<_> =
                asking.filter_map(|(key, _)| action::report(&self.store, &key, Report::default())).collect();
            self.store.apply(&answers.into()).unwrap();
            assert!((0..2000).any(|_| !self.round()), "the controllers never rest");
            self.now += 1;
        }
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.store
            .list(&WORKFLOWS, None)
            .all(|(_, workflow)| workflow.value()["status"]["finishedAt"].is_string())
    }

    #[track_caller]
    pub(crate) fn finish(&mut self, phase: &str) {
        let deadline = self.now + 1000;
        while !self.is_finished() && self.now < deadline {
            self.pass(1);
        }
        assert_eq!(self.get("w")["status"]["phase"], phase, "{:.6000}", self.get("w")["status"].to_string());
    }
}
