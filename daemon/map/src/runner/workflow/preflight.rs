//! Checks before anything is uploaded: quorum, the image, and whether any node could ever run a task.

use super::private_image;
use crate::cluster::{Api, unique_name};
use crate::manifest::pod;
use crate::runner::waiting::without_preemption;
use crate::spec::Resources;
use anyhow::{Context, Result, bail, ensure};
use gaggle_base::capacity::NodeCapacity;
use gaggle_client_base::pod::started;
use gaggle_client_base::workflow::POLL;
use gaggle_sched::images::NO_BUILD;
use gaggle_sched::required_paths::{ABSENT, UNCHECKED};
use indicatif::HumanBytes;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::DeleteOptions;
use std::cell::RefCell;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Nodes look for a directory every second, so an answer may be outdated for about this long.
const FINDINGS_SETTLE: Duration = Duration::from_secs(3);
/// The run starts if some nodes have not looked by then.
const FINDINGS_WITHIN: Duration = Duration::from_secs(15);

pub(crate) struct Preflight<'a> {
    api: Api<'a>,
    /// The name of the trial pod, from just before it is created until it is deleted.
    trial: RefCell<Option<String>>,
}

impl<'a> Preflight<'a> {
    pub(crate) fn new(api: Api<'a>) -> Self {
        Self { api, trial: RefCell::default() }
    }

    /// Refuses a run whose tasks could never start.
    pub(crate) async fn check(&self) -> Result<()> {
        self.api.require_quorum().await?;
        let nodes = self.api.nodes(None).await?;
        fits(&self.api.spec.resources, nodes.as_deref().unwrap_or_default())?;
        for (name, value) in &self.api.spec.resources.excluded {
            let excluded = self.api.nodes_with(format!("{name}={value}")).await?;
            if excluded.is_some_and(|nodes| nodes.iter().all(|node| !node.selected)) {
                self.api.events.warn(format!(
                    "--on {name}!={value} excludes no node; see `gaggle get nodes --show-labels`"
                ));
            }
        }
        if self.api.spec.program.mounts.is_empty() {
            return Ok(());
        }
        let nodes = nodes.context("--mount needs the role edit in the namespace")?;
        let name = self.start_trial(None).await.context("--mount is not possible")?;
        let checked = self.await_findings(&name, nodes.iter().filter(|node| node.selected).count()).await;
        checked.and(self.clean_up().await)
    }

    /// Has a node fetch the image.
    pub(crate) async fn pull(&self) -> Result<()> {
        let image = &self.api.spec.program.image;
        self.check().await?;
        self.api.events.note(format!("no node has {image} yet; pulling it"));
        let pulled = match self.pull_once(None).await? {
            // The scheduler has learnt this too, and chooses another architecture if there is one.
            Err(error) if format!("{error:#}").contains(NO_BUILD) => self.pull_once(None).await?,
            pulled => pulled,
        };
        match pulled {
            Ok(()) => Ok(()),
            Err(refusal) => private_image::pull(self.api, refusal).await,
        }
    }

    /// Has a node of this architecture ask the registry. If that fails, the cluster keeps its build.
    pub(crate) async fn pull_again(&self, architecture: &str) -> Result<()> {
        self.check().await?;
        self.pull_once(Some(architecture)).await.map(drop)
    }

    /// The inner result tells whether the trial pod has started. See [`Self::start_trial`] for `renewed`.
    async fn pull_once(&self, renewed: Option<&str>) -> Result<Result<()>> {
        let name = self.start_trial(renewed).await?;
        let pods = self.api.collection::<Pod>();
        let Api { client, events, .. } = self.api;
        let pulled =
            started(&client.connection, &pods, &name, pod::TRIAL_CONTAINER, |why| events.note(why)).await;
        self.clean_up().await.map(|()| pulled)
    }

    /// Deletes the trial pod, if there is one.
    pub(crate) async fn clean_up(&self) -> Result<()> {
        let Some(name) = self.trial.borrow().clone() else { return Ok(()) };
        let at_once = DeleteOptions { grace_period_seconds: Some(0), ..Default::default() };
        self.api.delete::<Pod>(&name, at_once).await?;
        self.trial.take();
        Ok(())
    }

    /// `renewed` is the architecture whose build the pod pulls again.
    async fn start_trial(&self, renewed: Option<&str>) -> Result<String> {
        let name = unique_name("map-pull");
        self.trial.replace(Some(name.clone()));
        let mut pod = pod::trial(self.api.spec, &name);
        if let Some((architecture, spec)) = renewed.zip(pod.spec.as_mut()) {
            spec.containers[0].image_pull_policy = Some("Always".into());
            spec.node_selector
                .get_or_insert_default()
                .insert("kubernetes.io/arch".into(), architecture.into());
        }
        self.api.create(&pod).await.map(|_| name)
    }

    /// Fails if all of the `selected` nodes lack a directory. One that is off may have it.
    async fn await_findings(&self, name: &str, selected: usize) -> Result<()> {
        let began = Instant::now();
        loop {
            let pod: Pod =
                self.api.get(name).await?.with_context(|| format!("the pod {name} was deleted"))?;
            let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
            let scheduled = conditions.find(|condition| condition.type_ == "PodScheduled");
            let message = scheduled.map(|condition| condition.message.as_deref().unwrap_or_default());
            match message {
                Some(message) if nodes_that(message, ABSENT) >= selected.max(1) => ensure!(
                    began.elapsed() < FINDINGS_SETTLE,
                    "no node has every directory of --mount ({}); create it on the nodes, or --include local files",
                    without_preemption(message)
                ),
                Some(message) if !message.contains(UNCHECKED) => return Ok(()),
                _ if began.elapsed() > FINDINGS_WITHIN => return Ok(()),
                _ => {}
            }
            sleep(POLL).await;
        }
    }
}

/// How many nodes the scheduler's message counts for a reason.
fn nodes_that(message: &str, reason: &str) -> usize {
    let count = |at: usize| message[..at].split_whitespace().next_back()?.parse::<usize>().ok();
    message.match_indices(reason).filter_map(|(at, _)| count(at)).sum()
}

/// Whether some node, on or off, has the labels and is large enough.
fn fits(needs: &Resources, nodes: &[NodeCapacity]) -> Result<()> {
    let selected: Vec<_> = nodes.iter().filter(|node| node.selected).collect();
    let excluded = needs.excluded.iter().map(|(name, value)| format!("{name}!={value}"));
    let on = Vec::from_iter(needs.selectors().into_iter().chain(excluded)).join(" and ");
    ensure!(
        nodes.is_empty() || !selected.is_empty(),
        "no node has the label {on}; see `gaggle get nodes --show-labels`, and set one with `gaggle up --label`"
    );
    let suffices = |node: &&NodeCapacity| {
        i128::from(node.cpu_millis) >= needs.cpu.value
            && i128::from(node.memory_bytes) >= needs.memory_bytes()
            && node.gpus >= needs.gpus.into()
    };
    // A node that offers nothing has not reached its Docker yet.
    if selected.is_empty() || selected.iter().any(|node| suffices(node) || node.cpu_millis == 0) {
        return Ok(());
    }
    let most = |of: fn(&NodeCapacity) -> i64| selected.iter().map(|node| of(node)).max().unwrap_or_default();
    let none = format!("no node{}{on} is large enough for", if on.is_empty() { "" } else { " with " });
    let cpu = most(|node| node.cpu_millis);
    let memory = most(|node| node.memory_bytes);
    let gpus = most(|node| node.gpus);
    let (asked, most) = match &needs.memory {
        _ if needs.cpu.value > cpu.into() => {
            (format!("--cpu {}", needs.cpu.text), (cpu as f64 / 1e3).to_string())
        }
        Some(asked) if asked.value > memory.into() => {
            (format!("--memory {}", asked.text), HumanBytes(memory.unsigned_abs()).to_string())
        }
        _ if i64::from(needs.gpus) > gpus => (format!("--gpus {}", needs.gpus), gpus.to_string()),
        _ => bail!("{none} --cpu, --memory and --gpus together; ask for less of one"),
    };
    bail!("{none} {asked}: the most that one offers is {most}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::spec;

    #[test]
    fn only_what_no_node_could_ever_run_is_refused() {
        let node = |cpus: i64, gib: i64, selected| NodeCapacity {
            cpu_millis: cpus * 1000,
            memory_bytes: gib << 30,
            selected,
            ..NodeCapacity::default()
        };
        let nodes = [node(8, 4, true), node(2, 16, true), node(64, 512, false)];
        let verdict = |options: &str, nodes| {
            fits(&spec(&format!("f -o o {options} -- x")).resources, nodes).map_err(|error| error.to_string())
        };
        assert_eq!(verdict("--cpu 8 -m 4g", &nodes), Ok(()));
        assert_eq!(verdict("--cpu 99", &[]), Ok(()));
        for (options, why) in [
            ("--cpu 9", "--cpu 9: the most that one offers is 8"),
            ("-m 500Gi", "--memory 500Gi: the most that one offers is 16.00 GiB"),
            ("--gpus 1", "--gpus 1: the most that one offers is 0"),
            ("--cpu 8 -m 16g", "together"),
        ] {
            assert!(verdict(options, &nodes).unwrap_err().contains(why), "{options}");
        }
        assert!(verdict("--on a=b", &nodes[2..]).unwrap_err().contains("no node has the label a=b"));
    }

    #[test]
    fn nodes_are_counted_over_all_directories() {
        let message = format!("0/15 nodes are available: 1 {ABSENT} /a, 12 {ABSENT} /b, 2 {UNCHECKED} /a.");
        assert_eq!(nodes_that(&message, ABSENT), 13);
    }
}
