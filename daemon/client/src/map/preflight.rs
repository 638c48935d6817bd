//! Checks before anything is uploaded: quorum, the image, and whether any node could ever run a task.

use super::MapArgs;
use super::pod;
use crate::connection::{JSON, RequestError};
use crate::target::Query;
use crate::workflow::{items, text};
use anyhow::{Context, Result, anyhow, bail, ensure};
use axum::http::Method;
use gaggle_base::capacity::NodeCapacity;
use gaggle_client_base::pod::started;
use gaggle_client_base::workflow::Client;
use gaggle_sched::images::NO_BUILD;
use gaggle_sched::required_paths::{ABSENT, UNCHECKED};
use gaggle_sched::scheduler::quantity;
use indicatif::HumanBytes;
use serde_json::json;
use std::cell::RefCell;
use std::time::{Duration, Instant};
use tokio::time::sleep;

pub const NO_QUORUM: &str = "the cluster has no quorum: switch on more of its nodes, or go on without them with \
                             `gaggle recover`. `gaggle status` lists them";
const POLL: Duration = Duration::from_millis(200);
/// Nodes that have just started find each other within this.
const QUORUM_WITHIN: Duration = Duration::from_secs(5);
/// Nodes look for a directory every second, so an answer may be outdated for about this long.
const FINDINGS_SETTLE: Duration = Duration::from_secs(3);
/// A node that has not looked by then runs an older release.
const FINDINGS_WITHIN: Duration = Duration::from_secs(15);

pub struct Preflight<'a> {
    client: &'a Client,
    args: &'a MapArgs,
    /// The path of the trial pod, from just before it is created until it is deleted.
    trial: RefCell<Option<String>>,
}

pub async fn has_quorum(client: &Client) -> Result<bool> {
    match client.connection.stream(Method::GET, "/readyz", "*/*").await {
        Ok(_) => Ok(true),
        Err(RequestError::Refused(status)) if status.code >= 500 => Ok(false),
        Err(error) => Err(error.into()),
    }
}

pub async fn require_quorum(client: &Client) -> Result<()> {
    let began = Instant::now();
    while !has_quorum(client).await? {
        ensure!(began.elapsed() < QUORUM_WITHIN, NO_QUORUM);
        sleep(POLL).await;
    }
    Ok(())
}

/// `None` from a daemon of release 0.2.0.
pub async fn nodes(client: &Client, args: &MapArgs) -> Result<Option<Vec<NodeCapacity>>> {
    nodes_selected_by(client, &labels(args)).await
}

/// How many of the run's nodes have this architecture.
pub async fn count_nodes(client: &Client, args: &MapArgs, architecture: &str) -> Result<usize> {
    let mut labels = labels(args);
    labels.push(format!("kubernetes.io/arch={architecture}"));
    Ok(nodes_selected_by(client, &labels).await?.iter().flatten().filter(|node| node.selected).count())
}

async fn nodes_selected_by(client: &Client, labels: &[String]) -> Result<Option<Vec<NodeCapacity>>> {
    let path = format!("/gaggle/v1/namespaces/{}/capacity", client.namespace);
    match client.connection.get(&Query::default().with("labels", labels.join(",")).on(&path), JSON).await {
        Err(RequestError::Refused(status)) if matches!(status.code, 403 | 404) => Ok(None),
        answer => Ok(Some(serde_json::from_value(answer?)?)),
    }
}

fn labels(args: &MapArgs) -> Vec<String> {
    args.on.iter().map(|(name, value)| format!("{name}={value}")).collect()
}

impl<'a> Preflight<'a> {
    pub fn new(client: &'a Client, args: &'a MapArgs) -> Self {
        Self { client, args, trial: RefCell::default() }
    }

    /// Refuses a run whose tasks could never start.
    pub async fn check(&self) -> Result<()> {
        let nodes = self.check_size().await?;
        if self.args.mount.is_empty() {
            return Ok(());
        }
        let nodes = nodes.context("--mount needs a newer gaggle on the nodes")?;
        let name = self.start_trial().await.context("--mount is not possible")?;
        let checked = self.await_findings(&name, nodes.iter().filter(|node| node.selected).count()).await;
        checked.and(self.clean_up().await)
    }

    async fn check_size(&self) -> Result<Option<Vec<NodeCapacity>>> {
        require_quorum(self.client).await?;
        let nodes = nodes(self.client, self.args).await?;
        nodes.as_deref().map_or(Ok(()), |nodes| fits(self.args, nodes))?;
        Ok(nodes)
    }

    /// Has a node fetch the image.
    pub async fn pull(&self) -> Result<()> {
        let image = &self.args.image;
        self.check().await?;
        eprintln!("no node has {image} yet; pulling it");
        match self.pull_once().await {
            // The scheduler has learnt this too, and chooses another architecture if there is one.
            Err(error) if format!("{error:#}").contains(NO_BUILD) => self.pull_once().await,
            pulled => pulled,
        }
    }

    async fn pull_once(&self) -> Result<()> {
        let name = self.start_trial().await?;
        let pulled = started(&self.client.connection, &self.pods(), &name, |why| eprintln!("{why}")).await;
        let pulled = pulled.with_context(|| {
            format!(
                "cannot get the image {}: build it on a node, or use `gaggle image load`",
                self.args.image
            )
        });
        pulled.and(self.clean_up().await)
    }

    /// Deletes the trial pod, if there is one.
    pub async fn clean_up(&self) -> Result<()> {
        let Some(path) = self.trial.borrow().clone() else { return Ok(()) };
        match self
            .client
            .connection
            .write(Method::DELETE, &path, JSON, &json!({"gracePeriodSeconds": 0}))
            .await
        {
            Err(error) if !error.is_not_found() => return Err(error.into()),
            _ => self.trial.take(),
        };
        Ok(())
    }

    fn pods(&self) -> String {
        format!("/api/v1/namespaces/{}/pods", self.client.namespace)
    }

    async fn start_trial(&self) -> Result<String> {
        let name = super::workflow::unique_name("map-pull");
        self.trial.replace(Some(format!("{}/{name}", self.pods())));
        self.client.connection.write(Method::POST, &self.pods(), JSON, &pod::trial(self.args, &name)).await?;
        Ok(name)
    }

    /// Fails if all of the `selected` nodes lack a directory. One that is off may have it.
    async fn await_findings(&self, name: &str, selected: usize) -> Result<()> {
        let began = Instant::now();
        loop {
            let pod = self.client.connection.get(&format!("{}/{name}", self.pods()), JSON).await?;
            let scheduled = items(&pod["status"]["conditions"])
                .iter()
                .find(|condition| condition["type"] == "PodScheduled");
            let message = scheduled.map(|condition| text(&condition["message"]));
            match message {
                Some(message) if nodes_that(message, ABSENT) >= selected.max(1) => ensure!(
                    began.elapsed() < FINDINGS_SETTLE,
                    "no node has every directory of --mount ({}); create it on the nodes, or --include local files",
                    super::waiting::without_preemption(message)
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
fn fits(args: &MapArgs, nodes: &[NodeCapacity]) -> Result<()> {
    let selected: Vec<_> = nodes.iter().filter(|node| node.selected).collect();
    let on = labels(args).join(" and ");
    ensure!(
        nodes.is_empty() || !selected.is_empty(),
        "no node has the label {on}; see `gaggle get nodes --show-labels`, and set one with `gaggle up --label`"
    );
    let cpu = quantity::millis(&args.cpu)?;
    let memory = args.memory.as_deref().map_or(Ok(0), quantity::units)?;
    let suffices = |node: &&NodeCapacity| {
        i128::from(node.cpu_millis) >= cpu
            && i128::from(node.memory_bytes) >= memory
            && node.gpus >= args.gpus.into()
    };
    // A node that offers nothing has not reached its Docker yet.
    if selected.is_empty() || selected.iter().any(|node| suffices(node) || node.cpu_millis == 0) {
        return Ok(());
    }
    let most = |of: fn(&NodeCapacity) -> i64| selected.iter().map(|node| of(node)).max().unwrap_or_default();
    let among = if on.is_empty() { String::new() } else { format!(" with {on}") };
    let too_large = |asked: String, most: String| {
        anyhow!("no node{among} is large enough for {asked}: the most that one offers is {most}")
    };
    if cpu > most(|node| node.cpu_millis).into() {
        bail!(too_large(
            format!("--cpu {}", args.cpu),
            (most(|node| node.cpu_millis) as f64 / 1e3).to_string()
        ));
    } else if let Some(asked) =
        args.memory.as_ref().filter(|_| memory > most(|node| node.memory_bytes).into())
    {
        bail!(too_large(
            format!("--memory {asked}"),
            HumanBytes(most(|node| node.memory_bytes).unsigned_abs()).to_string()
        ));
    } else if i64::from(args.gpus) > most(|node| node.gpus) {
        bail!(too_large(format!("--gpus {}", args.gpus), most(|node| node.gpus).to_string()));
    }
    bail!("no node{among} is large enough for --cpu, --memory and --gpus together; ask for less of one")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::map::tests::args;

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
            fits(&args(&format!("f -o o {options} -- x")), nodes).map_err(|error| error.to_string())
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
