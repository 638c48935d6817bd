//! What is measured, in the text format that Prometheus reads.
//! (<https://prometheus.io/docs/instrumenting/exposition_formats/>)

use std::fmt::{Display, Write};

/// The media type of a page.
pub const MEDIA: &str = "text/plain; version=0.0.4; charset=utf-8";

/// What a metric's numbers mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It only grows.
    Counter,
    /// It can rise and fall.
    Gauge,
    /// Observations, counted in cumulative buckets.
    Histogram,
}

/// All metrics at one moment, one after the other.
#[derive(Default)]
pub struct Page(String);

impl Page {
    /// Begins a metric. Its samples have to follow, since readers take them together.
    pub fn metric(&mut self, name: &str, kind: Kind, help: &str) {
        let kind = match kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        };
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    /// Appends one sample's line, with the label values escaped.
    pub fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        self.0.push_str(name);
        for (at, (label, text)) in labels.iter().enumerate() {
            let before = if at == 0 { '{' } else { ',' };
            let text = text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
            let _ = write!(self.0, "{before}{label}=\"{text}\"");
        }
        let end = if labels.is_empty() { "" } else { "}" };
        let _ = writeln!(self.0, "{end} {value}");
    }

    /// A metric that is one number.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.metric(name, Kind::Gauge, help);
        self.sample(name, &[], value);
    }

    /// The page in Prometheus' text format.
    pub fn into_text(self) -> String {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_read_by_prometheus() {
        let mut page = Page::default();
        page.gauge("up", "Whether it is.", 1);
        page.metric("asked_total", Kind::Counter, "How often.");
        page.sample("asked_total", &[("by", "an \"n\\a\nn\""), ("code", "200")], 2.5);
        let expected = "# HELP up Whether it is.\n# TYPE up gauge\nup 1\n\
             # HELP asked_total How often.\n# TYPE asked_total counter\n\
             asked_total{by=\"an \\\"n\\\\a\\nn\\\"\",code=\"200\"} 2.5\n";
        assert_eq!(page.into_text(), expected);
    }
}
