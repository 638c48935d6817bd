//! The report as one HTML page, with no scripts and no other files. Text from outside goes through [`escape`].

mod chart;

use super::report::Report;
use super::timeline::Usage;

const STYLE: &str = include_str!("page.css");

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

pub(super) fn render(report: &Report) -> String {
    let Report { verdict, seed, nodes, guests, version, started, duration_s, .. } = report;
    let check =
        report.check.as_ref().map(|words| format!("<p>Check: <code>{}</code></p>", escape(&words.join(" "))));
    let client = report.client.as_ref().map(|line| format!("<p>Client: <code>{}</code></p>", escape(line)));
    let error = report.error.as_ref().map(|error| format!("<pre class=\"failed\">{}</pre>", escape(error)));
    format!(
        r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>Chaos run {verdict}: seed {seed}</title>
<style>{STYLE}</style>
<h1>Chaos run <span class="{verdict}">{verdict}</span></h1>
<p>Seed {seed}, {nodes} nodes with {guests} guest(s), {duration_s:.0} s from {started}, gaggle {version}</p>
{}{}{}
<h2>Timeline</h2>
<div class="scroll">{}</div>
<h2>Faults</h2>
{}
<p class="note">The leader and the replicas are timed from the start of the fault; a dash means that they were not lost.
Recovery is timed from the start of healing until all nodes and replicas are ready, every file has two copies, and
the client succeeds. The pods' logs are in <code>pods/</code>, and the Events in <code>events.txt</code>.</p>
{}
<h2>Daemons</h2>
{}
<p class="note">First, highest and last measurement.</p>
</html>
"#,
        check.unwrap_or_default(),
        client.unwrap_or_default(),
        error.unwrap_or_default(),
        chart::render(report),
        faults(report),
        checkers(report),
        daemons(report),
    )
}

/// The cells are HTML.
fn table<const N: usize>(headings: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let rows: Vec<_> = rows.map(|cells| format!("<tr><td>{}</td></tr>", cells.join("</td><td>"))).collect();
    format!("<table><tr><th>{}</th></tr>\n{}</table>", headings.join("</th><th>"), rows.join("\n"))
}

fn mark(passed: bool) -> String {
    let word = if passed { "passed" } else { "failed" };
    format!("<span class=\"{word}\">{word}</span>")
}

fn faults(report: &Report) -> String {
    let time = |seconds: Option<f64>| seconds.map_or("–".to_owned(), |seconds| format!("{seconds:.1} s"));
    let rows = report.faults.iter().enumerate().map(|(index, fault)| {
        let check = fault.check.as_ref().map(|check| {
            format!(
                "<details><summary>{}</summary><pre>{}</pre></details>",
                mark(check.passed),
                escape(&check.describe())
            )
        });
        [
            (index + 1).to_string(),
            time(Some(fault.at_s)),
            format!("<code title=\"{}\">{}</code>", escape(&fault.planned), escape(&fault.injected)),
            time(Some(fault.healed_at_s - fault.at_s)),
            time(fault.leader_back_s),
            time(fault.replicas_back_s),
            fault.recovery_s.map_or("not seen".to_owned(), |seconds| time(Some(seconds))),
            time(fault.downtime_s),
            check.unwrap_or("–".to_owned()),
        ]
    });
    table(
        ["#", "At", "Fault", "Lasted", "Leader back", "Replicas back", "Recovery", "Client down", "Check"],
        rows,
    )
}

fn checkers(report: &Report) -> String {
    let rows = report.checks.iter().map(|check| {
        let violations = check.findings.violations.iter().map(|text| format!("<pre>{}</pre>", escape(text)));
        let details = escape(&check.findings.summary) + &violations.collect::<Vec<_>>().concat();
        [escape(&check.name), mark(check.passed), details]
    });
    format!("<h2>Built-in checks</h2>\n{}", table(["Checker", "Result", "Details"], rows))
}

fn daemons(report: &Report) -> String {
    let rows = (1..=report.nodes).map(|index| {
        let node = format!("d{index}");
        let range = |value: fn(&Usage) -> Option<f64>| {
            let own = report.timeline.usage.iter().filter(|usage| usage.node == node);
            let values: Vec<f64> = own.filter_map(value).collect();
            let highest = values.iter().copied().fold(0.0, f64::max);
            let ends = values.first().zip(values.last());
            ends.map_or("–".to_owned(), |(first, last)| format!("{first:.0} / {highest:.0} / {last:.0}"))
        };
        [
            node.clone(),
            range(|usage| Some(usage.memory_mib)),
            range(|usage| Some(usage.descriptors as f64)),
            range(|usage| usage.disk_mib),
        ]
    });
    table(["Node", "Memory, MiB", "Descriptors", "Disk, MiB"], rows)
}

#[cfg(test)]
mod tests {
    use super::super::check::CheckResult;
    use super::super::client::{Downtime, Outage};
    use super::super::report::{Findings, StepReport};
    use super::super::timeline::Timeline;
    use super::*;
    use crate::nemesis::fault::Fault;
    use crate::nemesis::plan::Step;
    use crate::pods::PodState;
    use std::time::Duration;

    #[test]
    fn text_from_outside_stays_text() {
        let markup = "<img src=\"x\">";
        let step =
            Step { faults: vec![Fault::KillAll], holds: Duration::ZERO, calm: Duration::ZERO, whole: true };
        let check = CheckResult {
            passed: false,
            exit_code: Some(1),
            duration_s: 1.0,
            output: markup.into(),
            timeout_option: "",
        };
        let fault =
            StepReport { check: Some(check), ..StepReport::new(&step.into(), "kill all".into(), 1.0) };
        let mut report = Report {
            nodes: 3,
            check: Some(vec![markup.into()]),
            client: Some(markup.into()),
            faults: vec![fault],
            ..Report::empty(1)
        };
        let pod = serde_json::json!({"metadata": {"name": markup, "resourceVersion": "1"}, "spec": {"nodeName": "d1"}});
        let mut timeline = Timeline::default();
        timeline.see(0.0, &serde_json::from_value(pod).unwrap(), PodState::Ready);
        let mut downtime = Downtime::default();
        downtime.outages.push(Outage { from_s: 1.0, to_s: 2.0, error: markup.into() });
        report.finish(10.0, timeline, Some(downtime));
        report.fail(markup.into());
        report.add("files".into(), Findings { summary: markup.into(), violations: vec![markup.into()] });
        let page = render(&report);
        assert!(!page.contains("<img"));
        assert_eq!(page.matches("&lt;img src=&quot;x&quot;&gt;").count(), 8);
    }
}
