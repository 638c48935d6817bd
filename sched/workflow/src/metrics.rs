//! The time series that workflows' `metrics` write. Each is a record, so it outlives workflows and leaders.

use crate::record::{METRICS, RUNS, Run};
use crate::time::Millis;
use gaggle_sched::state::{Key, Store};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The label that tells the series of different namespaces apart.
pub(crate) const NAMESPACE_LABEL: &str = "workflow_namespace";

/// The type of a metric.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "Prometheus' metric types, name for name")]
pub enum SeriesKind {
    #[default]
    Gauge,
    Counter,
    Histogram,
}

/// The stored state of one Prometheus time series.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Series {
    pub(crate) name: String,
    /// The metric's `# HELP` text.
    pub help: String,
    /// The labels that distinguish it from other series of the same name.
    pub labels: BTreeMap<String, String>,
    /// The metric's `# TYPE`.
    pub kind: SeriesKind,
    /// For a histogram, the sum of its observations.
    pub value: f64,
    /// For a histogram, the number of its observations.
    pub count: u64,
    /// Upper bounds with their cumulative counts.
    pub buckets: Vec<(f64, u64)>,
    /// A realtime gauge counts the seconds since this moment, while the workflow with this uid runs.
    pub(crate) running: Option<(Millis, String)>,
    pub(crate) updated: Millis,
}

/// All series by name, with their values at `now`. A name has the type of its latest series.
pub fn current(store: &Store, now: Millis) -> BTreeMap<String, Vec<Series>> {
    let mut families = BTreeMap::<_, Vec<Series>>::new();
    for (key, record) in store.list(&METRICS, None) {
        let Some(mut series) = record.typed::<Series>().map(std::sync::Arc::unwrap_or_clone) else {
            continue;
        };
        if let Some((since, uid)) = &series.running {
            let run = store.get(&Key::new(RUNS, &key.namespace, uid)).and_then(|run| run.typed::<Run>());
            if run.is_none_or(|run| run.phase.is_finished()) {
                continue;
            }
            series.value = (now - since).max(0) as f64 / 1000.0;
        }
        families.entry(series.name.clone()).or_default().push(series);
    }
    for family in families.values_mut() {
        let kind = family.iter().max_by_key(|series| series.updated).map(|series| series.kind);
        family.retain(|series| Some(series.kind) == kind);
    }
    families
}
