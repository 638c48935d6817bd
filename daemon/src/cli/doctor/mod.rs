//! `gaggle doctor`: checks of this machine and of its way to the other nodes, each failure with its remedy.

mod engine;
mod firewall;
mod machine;
mod peers;
mod pods;

pub(super) use engine::connect as connect_to_engine;

use super::{Place, saved_options, say};
use crate::node::datadir::peek_remembered;
use crate::node::firewall::PROBLEM_PREFIX;
use crate::node::options::{ROOT_DATA_DIR, UpOptions};
use crate::remote::checkup::Peer;
use gaggle_base::health::Health;
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_client_base::failure::{AlreadyReported, Usage};
use serde_json::Value;
use std::path::Path;

/// Check that this machine can run pods and reach the other nodes
///
/// It runs a container with a mount, and checks FUSE, nftables, the disk, the clock, ufw or firewalld, and each port
/// of each other node. Run it as the user who runs `gaggle up`. It works with or without a running daemon.
/// With one, it also sends packets as a pod would, and warns if shared volumes are near a limit.
///
/// Only connections from this machine are tested, so run it on another node to test any other firewall here.
/// The exit code is 1 if a check fails; warnings do not count.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES)]
pub(super) struct DoctorArgs {
    /// Also check this node (may be repeated)
    #[arg(long = "peer", value_name = "HOST[:PORT]")]
    peers: Vec<crate::node::options::PeerAddress>,
}

const EXAMPLES: &str = "\
Examples:
  sudo gaggle doctor               check this machine, and the nodes that it knows or finds
  sudo gaggle doctor --peer pc7    before joining: also check the way to pc7";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Ok,
    Warn,
    Fail,
}

/// The result of one check. The text of a warning or failure includes the remedy.
#[derive(Debug)]
struct Finding {
    verdict: Verdict,
    subject: String,
    text: String,
}

impl Verdict {
    fn on(self, subject: &str, text: impl Into<String>) -> Finding {
        Finding { verdict: self, subject: subject.to_owned(), text: text.into() }
    }
}

impl Finding {
    fn of(subject: &str, outcome: Result<String, String>) -> Self {
        outcome.map_or_else(|text| Verdict::Fail.on(subject, text), |text| Verdict::Ok.on(subject, text))
    }
}

pub(super) async fn run(place: &Place, args: DoctorArgs) -> anyhow::Result<()> {
    anyhow::ensure!(
        place.kubeconfig.is_none(),
        Usage("doctor checks this machine: leave --kubeconfig out".into())
    );
    let mut options = saved_options::effective(place)?;
    options.peers.extend(args.peers);
    let mut failures = 0;
    let mut show = |findings: Vec<Finding>| {
        for Finding { verdict, subject, text } in findings {
            failures += usize::from(verdict == Verdict::Fail);
            let verdict = match verdict {
                Verdict::Ok => "ok",
                Verdict::Warn => "WARN",
                Verdict::Fail => "FAIL",
            };
            say(&format!("{verdict:<5} {subject:<8} {text}"));
        }
    };
    let (status, members) = ask_daemon(place).await.unzip();
    show(
        status
            .as_ref()
            .map_or_else(|| without_daemon(place, &options), |status| with_daemon(status, &options)),
    );
    show(vec![engine::check(&options).await]);
    show(vec![machine::fuse(), machine::network().await, machine::disk(&options.data_dir), machine::clock()]);
    let ports = status.as_ref().and_then(|status| serde_json::from_value(status["tcp_ports"].clone()).ok());
    show(firewall::check(&options, ports).await);
    if status.is_some() {
        show(volumes(place).await);
        show(Vec::from_iter(pods::check(place).await));
    }
    show(peers::check(&options, members).await);
    if failures == 0 {
        return Ok(());
    }
    say(&format!("\n{failures} failed"));
    Err(AlreadyReported.into())
}

/// The daemon's status and its peers.
async fn ask_daemon(place: &Place) -> Option<(Value, Vec<Peer>)> {
    let connection = Connection::open(place).await.ok()?;
    let status = connection.get("/gaggle/v1/status", JSON).await.ok()?;
    let peers = connection.get("/gaggle/v1/peers", JSON).await.unwrap_or_default();
    Some((status, serde_json::from_value(peers).unwrap_or_default()))
}

/// The limits of shared volumes that are near. A daemon that does not answer has been reported already.
async fn volumes(place: &Place) -> Vec<Finding> {
    let Ok(connection) = Connection::open(place).await else { return Vec::new() };
    let answer = connection.get("/gaggle/v1/storage", JSON).await.unwrap_or_default();
    let report: Health = serde_json::from_value(answer).unwrap_or_default();
    report.fullness.warnings.into_iter().map(|warning| Verdict::Warn.on("volumes", warning)).collect()
}

fn without_daemon(place: &Place, options: &UpOptions) -> Vec<Finding> {
    let is_roots =
        place.data_dir.is_none() && !nix::unistd::geteuid().is_root() && Path::new(ROOT_DATA_DIR).exists();
    let remedy = if is_roots { "root has one, so run this with sudo" } else { "`gaggle up` starts it" };
    let text = format!("not running in {}; {remedy}", options.data_dir.display());
    vec![Verdict::Warn.on("daemon", text), machine::ports(options)]
}

fn with_daemon(status: &Value, options: &UpOptions) -> Vec<Finding> {
    let name = peek_remembered(&options.data_dir).name;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let own = status["nodes"].as_array().into_iter().flatten().find(|node| node["name"] == name.as_str());
    let outcome = match own.map(|node| text(&node["problem"])) {
        Some(problem) if !problem.is_empty() => Err(format!("{name} is not ready: {problem}")),
        _ if status["quorum"] != true && status["majority_connected"] == true => Err(format!(
            "no quorum: {}. Enough nodes are connected; if this lasts, check their load and their disks",
            text(&status["waiting"])
        )),
        _ if status["quorum"] != true => Err(format!(
            "no quorum: {}. Switch the missing nodes on, or see `gaggle recover --help`",
            text(&status["waiting"])
        )),
        _ => Ok(format!("{name} runs, in a cluster with quorum")),
    };
    let problems = status["problems"].as_array().into_iter().flatten();
    // The firewall has a check of its own, which is more recent.
    let problems = problems.map(text).filter(|problem| !problem.starts_with(PROBLEM_PREFIX));
    let problems = problems.map(|problem| Verdict::Fail.on("daemon", problem));
    std::iter::once(Finding::of("daemon", outcome)).chain(problems).collect()
}
