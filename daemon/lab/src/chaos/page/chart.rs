//! The timeline as SVG: one lane each for faults, the client, leaders and ready replicas, and one for the pods of each node.

use super::super::report::Report;
use super::super::timeline::PodHistory;
use super::escape;
use crate::pods::PodState;
use std::collections::BTreeMap;

/// In pixels. A long run gets wider than `WIDTH`, and scrolls.
const WIDTH: f64 = 1090.0;
const MIN_PIXELS_PER_SECOND: f64 = 2.5;
const LABEL_WIDTH: f64 = 90.0;
const BAR: f64 = 16.0;
const POD_ROW: f64 = 5.0;
/// A replica's row has room for its name.
const REPLICA_ROW: f64 = 14.0;
const CHARACTER_WIDTH: f64 = 6.5;
const GRAPH: f64 = 36.0;
const PADDING: f64 = 5.0;

struct Chart {
    elements: Vec<String>,
    scale: f64,
    duration_s: f64,
    /// The top of the current lane.
    y: f64,
}

impl Chart {
    fn x(&self, at_s: f64) -> f64 {
        LABEL_WIDTH + at_s * self.scale
    }

    fn rect(&mut self, class: &str, (from_s, to_s): (f64, f64), (y, height): (f64, f64), title: &str) {
        let x = self.x(from_s);
        let width = ((to_s - from_s) * self.scale).max(2.0);
        self.elements.push(format!(
            r#"<rect class="{class}" x="{x:.1}" y="{y}" width="{width:.1}" height="{height}"><title>{}</title></rect>"#,
            escape(title)
        ));
    }

    fn text(&mut self, class: &str, x: f64, y: f64, text: &str) {
        self.elements.push(format!(r#"<text class="{class}" x="{x:.1}" y="{y}">{}</text>"#, escape(text)));
    }

    fn bar(&mut self, class: &str, span: (f64, f64), label: &str, title: &str) {
        self.rect(class, span, (self.y, BAR), title);
        if (span.1 - span.0) * self.scale >= CHARACTER_WIDTH * label.len() as f64 + 2.0 {
            self.text("inside", self.x(span.0) + 2.0, self.y + 12.0, label);
        }
    }

    fn end_lane(&mut self, label: &str, height: f64) {
        self.text("", 0.0, self.y + 12.0, label);
        let bottom = self.y + height.max(BAR) + PADDING;
        self.elements.push(format!(
            r#"<line x1="0" x2="{:.1}" y1="{bottom}" y2="{bottom}"/>"#,
            self.x(self.duration_s)
        ));
        self.y = bottom + PADDING;
    }

    fn axis(&mut self) {
        let step =
            [5, 10, 30, 60].into_iter().find(|step| f64::from(*step) * self.scale >= 60.0).unwrap_or(60);
        for at_s in (0..)
            .map(|tick| tick * step)
            .take_while(|at_s| f64::from(*at_s) < self.duration_s)
            .collect::<Vec<_>>()
        {
            self.text("", self.x(f64::from(at_s)), self.y + 12.0, &format!("{at_s} s"));
        }
        self.end_lane("", BAR);
    }

    fn replicas(&mut self, counts: &[(f64, usize)]) {
        let most = counts.iter().map(|(_, count)| *count).max().unwrap_or(0);
        let y = |count: usize| self.y + GRAPH * (1.0 - count as f64 / most.max(1) as f64);
        // The pods of time 0 are counted one by one.
        let counts = &counts[counts.partition_point(|(at_s, _)| *at_s == 0.0).saturating_sub(1)..];
        let ends = counts.iter().skip(1).map(|(at_s, _)| *at_s).chain([self.duration_s]);
        let points = counts.iter().zip(ends).map(|((from_s, count), to_s)| {
            format!("{:.1},{y:.1} {:.1},{y:.1}", self.x(*from_s), self.x(to_s), y = y(*count))
        });
        let line = format!(r#"<polyline points="{}"/>"#, points.collect::<Vec<_>>().join(" "));
        self.elements.push(line);
        self.text("", 0.0, self.y + 26.0, &format!("0 to {most}"));
        self.end_lane("Ready replicas", GRAPH);
    }

    fn pods(&mut self, label: &str, pods: &[&PodHistory]) {
        let (replicas, others): (Vec<_>, Vec<_>) = pods.iter().partition(|pod| pod.is_replica);
        let above = self.rows(&replicas, self.y, REPLICA_ROW);
        let below = self.rows(&others, self.y + above, POD_ROW);
        self.end_lane(label, above + below);
    }

    /// Each pod takes the first row that is free when it appears. Returns the height of all rows.
    fn rows(&mut self, pods: &[&PodHistory], top: f64, height: f64) -> f64 {
        let mut busy_until: Vec<f64> = Vec::new();
        for pod in pods {
            // Pods that had ended before the run are left out.
            let Some(first) =
                pod.changes.first().filter(|first| first.at_s > 0.0 || !first.state.has_ended())
            else {
                continue;
            };
            let row = busy_until.iter().position(|until_s| *until_s < first.at_s).unwrap_or_else(|| {
                busy_until.push(0.0);
                busy_until.len() - 1
            });
            let y = top + row as f64 * height;
            let ends = pod.changes.iter().skip(1).map(|next| next.at_s).chain([self.duration_s]);
            for (change, next_s) in pod.changes.iter().zip(ends) {
                let to_s = if change.state.has_ended() { change.at_s } else { next_s };
                busy_until[row] = to_s + 3.0 / self.scale;
                if change.state != PodState::Deleted {
                    let state = change.state.name();
                    let title = format!("{}/{}: {state} at {:.1} s", pod.namespace, pod.name, change.at_s);
                    let place = (y, height - 1.0);
                    self.rect(&format!("pod-{state}"), (change.at_s, to_s), place, &title);
                }
                if change.state.has_ended() {
                    break;
                }
            }
            if pod.is_replica
                && (busy_until[row] - first.at_s) * self.scale > CHARACTER_WIDTH * pod.name.len() as f64
            {
                self.text("inside", self.x(first.at_s) + 2.0, y + 10.0, &pod.name);
            }
        }
        busy_until.len() as f64 * height
    }

    fn legend(&mut self) {
        let entries = [
            ("fault", "fault, outage or failed pod"),
            ("recovery", "recovery, or pod not ready"),
            ("pod-pending", "pending pod"),
            ("pod-ready", "ready pod"),
            ("leader", "leader, or success"),
        ];
        for (index, (class, label)) in entries.into_iter().enumerate() {
            let at_s = index as f64 * 190.0 / self.scale;
            self.rect(class, (at_s, at_s + 10.0 / self.scale), (self.y + 3.0, 10.0), label);
            self.text("", self.x(at_s) + 14.0, self.y + 12.0, label);
        }
        self.y += BAR;
    }
}

pub(super) fn render(report: &Report) -> String {
    let duration_s = report.duration_s.max(1.0);
    let scale = (WIDTH / duration_s).max(MIN_PIXELS_PER_SECOND);
    let mut chart = Chart { elements: Vec::new(), scale, duration_s, y: 0.0 };
    chart.axis();
    let top = chart.y;
    for (index, fault) in report.faults.iter().enumerate() {
        if let Some(recovery_s) = fault.recovery_s {
            let span = (fault.healed_at_s, fault.healed_at_s + recovery_s);
            chart.rect("recovery", span, (chart.y, BAR), &format!("recovered after {recovery_s:.1} s"));
        }
        chart.bar("fault", (fault.at_s, fault.healed_at_s), &(index + 1).to_string(), &fault.injected);
    }
    chart.end_lane("Faults", BAR);
    if let Some(downtime) = &report.downtime {
        chart.rect("leader", (0.0, duration_s), (chart.y, BAR), "the client succeeds");
        for outage in &downtime.outages {
            let length = format!("{:.1} s", outage.to_s - outage.from_s);
            chart.bar(
                "fault",
                (outage.from_s, outage.to_s),
                &length,
                &format!("down for {length}: {}", outage.error),
            );
        }
        chart.end_lane("Client", BAR);
    }
    for span in &report.timeline.leaders {
        let title = format!("{} leads from {:.1} to {:.1} s", span.node, span.from_s, span.to_s);
        chart.bar("leader", (span.from_s, span.to_s), &span.node, &title);
    }
    chart.end_lane("Leader", BAR);
    chart.replicas(&report.timeline.ready_replicas());
    // By length first, so that d10 follows d9.
    let mut by_node: BTreeMap<(usize, &str), Vec<&PodHistory>> = BTreeMap::new();
    for pod in &report.timeline.pods {
        let node = if pod.node.is_empty() { "no node" } else { &pod.node };
        by_node.entry((node.len(), node)).or_default().push(pod);
    }
    for ((_, node), pods) in by_node {
        chart.pods(&format!("Pods on {node}"), &pods);
    }
    let lanes = std::mem::take(&mut chart.elements);
    for fault in &report.faults {
        chart.rect("band", (fault.at_s, fault.healed_at_s), (top, chart.y - top - PADDING), &fault.injected);
    }
    chart.elements.extend(lanes);
    chart.legend();
    let width = chart.x(duration_s) + 20.0;
    format!(
        "<svg width=\"{width:.0}\" height=\"{}\" role=\"img\" aria-label=\"Faults, leaders and pods over time\">\n{}\n</svg>",
        chart.y,
        chart.elements.join("\n")
    )
}
