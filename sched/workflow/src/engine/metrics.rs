//! `metrics`: a series is updated in the transaction that ends its node or workflow, so it counts once.

use super::variables::Scope;
use super::{Outcome, Pass};
use crate::expr::{Env, clip};
use crate::limits::{MAX_SERIES, MAX_SERIES_BYTES};
use crate::metrics::{NAMESPACE_LABEL, Series, SeriesKind};
use crate::names::{CONTROLLER, digest};
use crate::record::{Kind, METRICS, Node, compact};
use crate::spec::{GaugeOperation, Metric};
use gaggle_sched::controller::Note;
use gaggle_sched::state::{Expect, Key, Write};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

impl Pass<'_> {
    /// Emits the metrics of a node that has just ended, or the realtime ones of a node that has just started.
    pub(super) fn measure_node(&mut self, node: &Node) {
        // Under a Retry node, each attempt counts.
        let is_call = !matches!(node.kind, Kind::Skipped | Kind::StepGroup | Kind::TaskGroup | Kind::Retry);
        if let Some(template) = self.program.templates.get(&node.template).filter(|_| is_call) {
            self.measure(&template.metrics.prometheus, Some(node));
        }
    }

    pub(super) fn measure_workflow(&mut self) {
        self.measure(&self.program.spec.metrics.prometheus, None);
    }

    fn measure(&mut self, metrics: &[Metric], node: Option<&Node>) {
        let is_over = node.map_or(self.run.phase, |node| node.phase).is_finished();
        for metric in metrics.iter().filter(|metric| is_over || metric.is_realtime()) {
            match self.updated_series(metric, node) {
                Ok(Some((key, record))) => {
                    self.make_room(&key);
                    self.write(key, record);
                }
                Ok(None) => {}
                // As in Argo, a bad metric does not fail the work that it measures.
                Err(why) => {
                    let message = format!("metric {}: {why}", metric.name);
                    self.plan.events.push(Note::warning(
                        self.records.key,
                        CONTROLLER,
                        "MetricsError",
                        message,
                    ));
                }
            }
        }
    }

    fn metric_variable(&self, node: Option<&Node>, name: &str) -> Option<Value> {
        let Some(node) = node else {
            return match name {
                "status" | "workflow.status" => Some(json!(self.run.phase)),
                "duration" => self.variable(Scope::GLOBAL, "workflow.duration"),
                _ => self.variable(Scope::GLOBAL, name),
            };
        };
        Some(match name {
            "status" => json!(node.phase),
            "duration" => json!((self.now - node.started) as f64 / 1000.0),
            "exitCode" => json!(node.outputs.exit_code),
            "outputs.result" => json!(node.outputs.result),
            "resourcesDuration.cpu" => json!(node.usage?.0),
            "resourcesDuration.memory" => json!(node.usage?.1),
            _ => match name.strip_prefix("outputs.parameters.") {
                Some(name) => json!(node.outputs.parameters.get(name)),
                None => self.variable(Scope::of(node), name)?,
            },
        })
    }

    /// `None` if the metric's condition does not hold.
    fn updated_series(&self, metric: &Metric, node: Option<&Node>) -> Outcome<Option<(Key, Value)>> {
        let lookup = |name: &str| self.metric_variable(node, name).filter(|value| !value.is_null());
        let env = Env::new(self.now, &self.spent, lookup);
        if !env.when(&env.render(&metric.when)?)? {
            return Ok(None);
        }
        let namespace = &self.records.key.namespace;
        let mut labels = BTreeMap::from([(NAMESPACE_LABEL.to_owned(), namespace.to_string())]);
        for label in &metric.labels {
            labels.insert(label.key.clone(), env.render(&label.value)?);
        }
        let text = env.render(metric.values().next().ok_or("it has no value")?)?;
        let value = text.trim().parse::<f64>().ok().filter(|value| value.is_finite());
        let value = value.ok_or_else(|| format!("{:?} is not a number", clip(&text, 200)))?;

        let key = Key::new(METRICS, namespace, digest(&json!([metric.name, labels]).to_string()));
        let old = self.object(&key).and_then(|record| Series::deserialize(record).ok());
        let (phase, started) =
            node.map_or((self.run.phase, self.run.started), |node| (node.phase, node.started));
        let series = Series {
            name: metric.name.clone(),
            help: metric.help.clone(),
            labels,
            running: (!phase.is_finished()).then(|| (started, self.records.workflow.uid().into())),
            updated: self.now,
            ..observe(metric, old, value)?
        };
        let mut record = compact(&series);
        if record.to_string().len() > MAX_SERIES_BYTES {
            return Err(format!(
                "it exceeds the limit of {} KiB: shorten its labels",
                MAX_SERIES_BYTES >> 10
            ));
        }
        record["metadata"] = json!({"uid": key.to_string()});
        Ok(Some((key, record)))
    }

    /// A new series in a full namespace replaces the one that was updated longest ago.
    fn make_room(&mut self, key: &Key) {
        if self.object(key).is_some() {
            self.constants.remove(key);
            return;
        }
        let store = self.records.store;
        let stored = || {
            store.list(&METRICS, Some(&key.namespace)).filter(|(key, _)| !self.constants.contains_key(key))
        };
        let added = self.objects.keys().filter(|key| key.resource == METRICS && store.get(key).is_none());
        if stored().count() + added.count() < MAX_SERIES {
            return;
        }
        let idle = stored().filter(|(key, _)| !self.objects.contains_key(key));
        if let Some((key, _)) = idle.min_by_key(|(_, record)| record.revision()) {
            self.constants.insert(key.clone(), Write::delete(key, Expect::Present));
        }
    }
}

/// The numbers of a series after one more value. A change of its type or buckets resets it.
fn observe(metric: &Metric, old: Option<Series>, value: f64) -> Outcome<Series> {
    let (kind, bounds) = match metric {
        Metric { histogram: Some(histogram), .. } => (SeriesKind::Histogram, &histogram.buckets[..]),
        Metric { counter: Some(_), .. } if value < 0.0 => return Err("a counter cannot decrease".into()),
        Metric { counter: Some(_), .. } => (SeriesKind::Counter, &[][..]),
        _ => (SeriesKind::Gauge, &[][..]),
    };
    let new =
        || Series { kind, buckets: bounds.iter().map(|bound| (*bound, 0)).collect(), ..Series::default() };
    let is_same = |old: &Series| old.kind == kind && old.buckets.iter().map(|(bound, _)| bound).eq(bounds);
    let mut series = old.filter(is_same).unwrap_or_else(new);
    series.value = match metric.gauge.as_ref().map(|gauge| gauge.operation) {
        Some(None | Some(GaugeOperation::Set)) => value,
        Some(Some(GaugeOperation::Sub)) => series.value - value,
        None | Some(Some(GaugeOperation::Add)) => series.value + value,
    };
    series.count += 1;
    series.buckets.iter_mut().for_each(|(bound, count)| *count += u64::from(value <= *bound));
    Ok(series)
}
