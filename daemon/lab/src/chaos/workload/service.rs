//! Requests from every node to a Service, by name. Some fail during a fault, but none gets a wrong answer, and they
//! succeed again on every node after each recovery.

use super::{Ending, Findings, Probe, Scene, Workload};
use crate::history::fixture::{self, apps, core};
use anyhow::{Result, ensure};
use serde_json::json;
use std::path::PathBuf;

const REPLICAS: usize = 3;
const SERVER: &str = "echo right > /tmp/index.html; exec httpd -f -p 8080 -h /tmp";
/// Records one line for each request.
const CLIENT: &str = r#"while :; do
  answer=$(timeout 3 wget -qO- http://server/ 2> /dev/null) || answer=failed
  echo "$answer" >> "/out/$NODE"
  sleep 0.5
done"#;
/// As many as there are replicas, so that a dead endpoint is likely to show.
const SUCCESSES_IN_A_ROW: usize = REPLICAS;

pub(super) struct Service {
    dir: PathBuf,
    nodes: Vec<String>,
}

impl Service {
    pub(super) fn start(scene: &Scene) -> Result<Self> {
        let bench = scene.cluster.bench;
        let access = &scene.cluster.access;
        let dir = fixture::evidence(bench, "service")?;
        let servers = fixture::controller("Deployment", "server", Some(REPLICAS), fixture::pod(SERVER, &dir));
        access.create(&apps("deployments"), &servers)?;
        let spec = json!({"selector": {"app": "server"}, "ports": [{"port": 80, "targetPort": 8080}]});
        let service =
            json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "server"}, "spec": spec});
        access.create(&core("services"), &service)?;
        let mut client = fixture::pod(CLIENT, &dir);
        client["containers"][0]["env"] =
            json!([{"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}]);
        access.create(&apps("daemonsets"), &fixture::controller("DaemonSet", "client", None, client))?;
        Ok(Self { dir, nodes: bench.desktops().iter().map(crate::bench::Desktop::name).collect() })
    }

    /// Empty until the node's client has started.
    fn answers(&self, node: &str) -> String {
        String::from_utf8_lossy(&std::fs::read(self.dir.join(node)).unwrap_or_default()).into_owned()
    }
}

impl Workload for Service {
    fn run(&self, _: &Scene, ending: &Ending) -> Result<Findings> {
        ending.wait()?;
        Ok(judge(&self.nodes.iter().map(|node| (node.as_str(), self.answers(node))).collect::<Vec<_>>()))
    }

    fn progress_from_now(&self) -> Probe<'_> {
        let earlier: Vec<usize> = self.nodes.iter().map(|node| self.answers(node).lines().count()).collect();
        Box::new(move || {
            for (node, earlier) in self.nodes.iter().zip(&earlier) {
                ensure!(is_served(&self.answers(node), *earlier), "requests from {node} to the Service fail");
            }
            Ok(())
        })
    }
}

/// Whether the latest answers, all after the `earlier` ones, are right.
fn is_served(answers: &str, earlier: usize) -> bool {
    let successes = answers.lines().rev().take_while(|answer| *answer == "right").count();
    successes.min(answers.lines().count().saturating_sub(earlier)) >= SUCCESSES_IN_A_ROW
}

fn judge(answers: &[(&str, String)]) -> Findings {
    let all = || answers.iter().flat_map(|(node, text)| text.lines().map(move |answer| (node, answer)));
    let failed = all().filter(|(_, answer)| *answer == "failed").count();
    let wrong = all().filter(|(_, answer)| !matches!(*answer, "right" | "failed"));
    Findings {
        summary: format!("{} requests, of which {failed} failed", all().count()),
        violations: wrong
            .map(|(node, answer)| format!("a request from {node} got the answer {answer:?}"))
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_successes_count() {
        assert!(is_served("failed\nright\nright\nright\n", 1));
        assert!(!is_served("failed\nright\nright\nright\n", 2));
        assert!(!is_served("right\nright\nright\nfailed\nright\n", 0));
    }

    #[test]
    fn a_wrong_answer_is_a_violation_and_a_failure_is_not() {
        let findings = judge(&[("d1", "right\nfailed\n".into()), ("d2", "other\n".into())]);
        assert_eq!(findings.summary, "3 requests, of which 1 failed");
        assert_eq!(findings.violations, ["a request from d2 got the answer \"other\""]);
    }
}
