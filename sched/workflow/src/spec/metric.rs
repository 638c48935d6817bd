//! The `metrics` of a workflow or a template.

use super::Text;
use serde::Deserialize;

schema! {
    struct Metrics {
        prometheus: Vec<Metric>,
    }

    struct Metric {
        name: String,
        help: String,
        labels: Vec<MetricLabel>,
        when: Text,
        gauge: Option<Gauge>,
        counter: Option<Counter>,
        histogram: Option<Histogram>,
    }

    struct MetricLabel {
        key: String,
        value: Text,
    }

    struct Gauge {
        value: Text,
        realtime: bool,
        operation: Option<GaugeOperation>,
    }

    struct Counter {
        value: Text,
    }

    struct Histogram {
        value: Text,
        buckets: Vec<f64>,
    }
}

/// A gauge's `operation`: how a new value changes it.
#[derive(Clone, Copy, Deserialize)]
#[expect(missing_docs, reason = "Argo's values, name for name")]
pub enum GaugeOperation {
    Set,
    Add,
    Sub,
}

impl Metric {
    /// The value of each type that is set. A valid metric has one.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Text> {
        let gauge = self.gauge.iter().map(|gauge| &gauge.value);
        let counter = self.counter.iter().map(|counter| &counter.value);
        gauge.chain(counter).chain(self.histogram.iter().map(|histogram| &histogram.value))
    }

    pub(crate) fn needs_result(&self) -> bool {
        let labels = self.labels.iter().map(|label| &label.value);
        self.values().chain(labels).chain([&self.when]).any(|text| text.contains("outputs.result"))
    }

    pub(crate) fn is_realtime(&self) -> bool {
        self.gauge.as_ref().is_some_and(|gauge| gauge.realtime)
    }
}
