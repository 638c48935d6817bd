//! `gaggle status`: whether the cluster works, and what its nodes offer.

use super::Place;
use super::output::{OutputFormat, write_object};
use super::table::Columns;
use super::volume::{fetch_health, storage_problems};
use clap::ValueEnum;
use gaggle_client_base::connection::{Connection, JSON};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::io::Write;

/// `gaggle describe node` has the rest of a longer note.
const NOTE_WIDTH: usize = 60;

/// Show whether the cluster works, and each node's CPUs, memory and pods
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES)]
pub struct StatusArgs {
    /// json: everything, for scripts
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<StatusFormat>,
    /// Also show the cluster's ID, the Raft group, its epoch and term, and revisions
    #[arg(short, long)]
    verbose: bool,
}

const EXAMPLES: &str = "\
Examples:
  gaggle status
  gaggle status -o json | jq -r .leader

CPUS and MEMORY are what a node offers to pods. PODS leaves out finished pods. OWNER says whether a person is using
the machine. Roles: the leader schedules pods, voters commit writes with it, and followers are non-voting replicas.
Guests only run pods. RELAYED is the number of nodes that a node reaches only through others.";

#[derive(Clone, Copy, Debug, ValueEnum)]
enum StatusFormat {
    Json,
    Yaml,
}

/// What a daemon says of its cluster.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ClusterStatus {
    cluster: Option<String>,
    group: Option<String>,
    epoch: u64,
    term: u64,
    revision: u64,
    leader: Option<String>,
    quorum: bool,
    there: u64,
    roster: u64,
    may_fail: Option<u64>,
    waiting: String,
    voters: Vec<String>,
    nodes: Vec<NodeStatus>,
    /// By node name.
    capacity: BTreeMap<String, Capacity>,
    /// Sentences of the daemon about what is wrong.
    problems: Vec<String>,
    storage: gaggle_base::health::Health,
    guests: Vec<String>,
    /// For each node that reaches some others only through relays, how many.
    relayed: BTreeMap<String, u64>,
    essential_relays: Vec<String>,
}

impl ClusterStatus {
    /// What the nodes that count toward quorum are called.
    fn member_word(&self) -> &'static str {
        if self.guests.is_empty() { "node" } else { "host" }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Capacity {
    cpu_millis: u64,
    memory_bytes: u64,
    active_pods: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct NodeStatus {
    name: String,
    addresses: Vec<String>,
    ready: bool,
    role: Option<String>,
    revision: u64,
    on_battery: Option<bool>,
    owner_active: Option<bool>,
    /// Why it takes no pods.
    problem: String,
}

pub(crate) async fn run(place: &Place, args: StatusArgs) -> anyhow::Result<()> {
    let connection = Connection::open(place).await?;
    let mut answer = connection.get("/gaggle/v1/status", JSON).await?;
    if let (Some(fields), Some(health)) = (answer.as_object_mut(), fetch_health(&connection).await?) {
        fields.insert("storage".into(), serde_json::to_value(health)?);
    }
    if let (Some(fields), Some(reminder)) =
        (answer.as_object_mut(), crate::kubeconfig::reminder(&connection).await)
        && let Some(problems) = fields.entry("problems").or_insert(serde_json::json!([])).as_array_mut()
    {
        problems.push(reminder.into());
    }
    let mut out = std::io::stdout().lock();
    match args.output {
        Some(StatusFormat::Json) => write_object(&mut out, &answer, &OutputFormat::Json)?,
        Some(StatusFormat::Yaml) => write_object(&mut out, &answer, &OutputFormat::Yaml)?,
        None => {
            let status = serde_json::from_value(answer)?;
            show(&mut out, &status, if args.verbose { Detail::Verbose } else { Detail::Plain })?;
        }
    }
    Ok(())
}

#[derive(Clone, Copy, PartialEq)]
enum Detail {
    Plain,
    Verbose,
}

fn show(out: &mut impl Write, status: &ClusterStatus, detail: Detail) -> std::io::Result<()> {
    writeln!(out, "{}", summary(status))?;
    let member = status.member_word();
    match status.may_fail {
        Some(0) => writeln!(out, "To keep it working, no more {member}s may fail.")?,
        Some(1) => writeln!(out, "It keeps working if 1 more {member} fails.")?,
        Some(count) => writeln!(out, "It keeps working if {count} more {member}s fail.")?,
        None => {}
    }
    if !status.essential_relays.is_empty() {
        let relays = status.essential_relays.join(" or ");
        writeln!(out, "Without {relays}, some nodes could not reach each other.")?;
    }
    if detail == Detail::Verbose {
        let ClusterStatus { epoch, term, revision, .. } = status;
        let [cluster, group, leader] = [&status.cluster, &status.group, &status.leader]
            .map(|name| name.as_deref().unwrap_or("none yet"));
        writeln!(
            out,
            "cluster {cluster}, group {group} (epoch {epoch}, term {term}), leader {leader}, revision {revision}"
        )?;
    }
    writeln!(out)?;
    Columns::default().print(out, &table(status, detail))?;
    let problems = [problems(status), storage_problems(&status.storage)].concat();
    if !problems.is_empty() {
        writeln!(out)?;
    }
    for problem in problems {
        writeln!(out, "! {problem}")?;
    }
    Ok(())
}

fn summary(status: &ClusterStatus) -> String {
    let ClusterStatus { there, roster, .. } = status;
    let guests = status.nodes.iter().filter(|node| node.ready && status.guests.contains(&node.name));
    let rest = match guests.count() {
        0 if *there == 1 => "is".to_owned(),
        0 => "are".to_owned(),
        1 => "and 1 guest are".to_owned(),
        count => format!("and {count} guests are"),
    };
    let up = format!("{there} of {roster} {}s {rest} up", status.member_word());
    if !status.quorum {
        return match roster {
            0 => "The cluster has not formed yet.".to_owned(),
            _ => format!("The cluster cannot start new work: {up}, and it has no quorum."),
        };
    }
    let ready: Vec<_> = status
        .nodes
        .iter()
        .filter(|node| node.ready)
        .filter_map(|node| status.capacity.get(&node.name))
        .collect();
    if !status.nodes.iter().any(|node| node.ready) {
        return format!("The cluster cannot run pods: {up}, but none is ready.");
    }
    if ready.is_empty() {
        return format!("The cluster is working: {up}.");
    }
    let millis = ready.iter().map(|node| node.cpu_millis).sum();
    let unit = if millis == 1000 { "CPU" } else { "CPUs" };
    let memory = memory(ready.iter().map(|node| node.memory_bytes).sum());
    format!("The cluster is working: {up}, with {} {unit} and {memory} of memory for pods.", cpus(millis))
}

fn cpus(millis: u64) -> String {
    (millis as f64 / 1000.0).to_string()
}

fn memory(bytes: u64) -> String {
    format!("{:.1} GiB", bytes as f64 / f64::from(1 << 30))
}

/// The header and one row for each node. A column that is unknown for every node is left out.
fn table(status: &ClusterStatus, detail: Detail) -> Vec<Vec<String>> {
    let cells = |node: &NodeStatus| {
        let capacity = status.capacity.get(&node.name);
        let either =
            |known: Option<bool>, yes: &str, no: &str| known.map(|is| if is { yes } else { no }.to_owned());
        [
            Some(node.name.clone()),
            either(Some(node.ready), "yes", "NO"),
            capacity.map(|capacity| cpus(capacity.cpu_millis)),
            capacity.map(|capacity| memory(capacity.memory_bytes)),
            capacity.map(|capacity| capacity.active_pods.to_string()),
            either(node.owner_active, "present", "away"),
            either(node.on_battery, "battery", "mains"),
            if status.guests.contains(&node.name) { Some("guest".to_owned()) } else { node.role.clone() },
            status.relayed.get(&node.name).map(u64::to_string),
            node.addresses.first().cloned(),
            (detail == Detail::Verbose).then(|| node.revision.to_string()),
            (!node.problem.is_empty())
                .then(|| console::truncate_str(&node.problem, NOTE_WIDTH, "…").into_owned()),
        ]
    };
    let header = [
        "NAME", "READY", "CPUS", "MEMORY", "PODS", "OWNER", "POWER", "ROLE", "RELAYED", "ADDRESS",
        "REVISION", "NOTE",
    ];
    let nodes: Vec<_> = status.nodes.iter().map(cells).collect();
    let shown: Vec<_> =
        (0..header.len()).filter(|column| nodes.iter().any(|row| row[*column].is_some())).collect();
    let rows = [header.map(|title| Some(title.to_owned()))].into_iter().chain(nodes);
    rows.map(|mut row| shown.iter().map(|column| row[*column].take().unwrap_or_else(|| "-".into())).collect())
        .collect()
}

/// What a user should know before trusting the table, the daemon's own sentences first.
fn problems(status: &ClusterStatus) -> Vec<String> {
    let mut problems = status.problems.clone();
    if status.group.is_none() {
        problems.push("this node is still looking for the others".to_owned());
    } else if !status.quorum {
        let why = if status.waiting.is_empty() { "there is no active leader" } else { &status.waiting };
        problems.push(format!(
            "{why}; until quorum returns, pods keep running, writes are stored but not committed, and \
             nothing new is scheduled"
        ));
    } else if !status.waiting.is_empty() {
        problems.push(status.waiting.clone());
    }
    let absent: Vec<&str> = status
        .nodes
        .iter()
        .filter(|node| !node.ready && node.role.as_deref() != Some("off"))
        .filter(|node| node.role.as_deref() != Some("gone") || !status.guests.contains(&node.name))
        .map(|node| node.name.as_str())
        .collect();
    if !absent.is_empty() {
        problems.push(format!("not ready: {} (gaggle describe node NAME says why)", absent.join(", ")));
    }
    let lost: Vec<&str> = status
        .voters
        .iter()
        .filter(|voter| !status.nodes.iter().any(|node| node.name == **voter))
        .map(String::as_str)
        .collect();
    if !lost.is_empty() {
        problems.push(format!("voters that are unreachable: {}", lost.join(", ")));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn shown(status: &serde_json::Value, detail: Detail) -> String {
        let mut out = Vec::new();
        show(&mut out, &serde_json::from_value(status.clone()).unwrap(), detail).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn a_healthy_cluster_is_a_sentence_and_a_table_and_ids_need_verbose() {
        let status = json!({"cluster": "c1", "group": "g1", "epoch": 1, "term": 2, "revision": 30, "leader": "pc1",
            "quorum": true, "there": 2, "roster": 3, "may_fail": 0, "voters": ["pc1"],
            "nodes": [
                {"name": "pc1", "addresses": ["10.0.0.1"], "ready": true, "role": "leader", "revision": 30, "pods": 20,
                 "owner_active": true},
                {"name": "pc2", "addresses": ["10.0.0.2"], "ready": true, "role": "voter", "owner_active": false,
                 "on_battery": true},
                {"name": "pc3", "role": "off"}],
            "capacity": {
                "pc1": {"cpu_millis": 8000, "memory_bytes": 16_u64 << 30, "active_pods": 2},
                "pc2": {"cpu_millis": 1500, "memory_bytes": 512 << 20, "active_pods": 0},
                "pc3": {"cpu_millis": 4000, "memory_bytes": 1 << 30, "active_pods": 0}}});
        assert_eq!(
            shown(&status, Detail::Plain),
            "The cluster is working: 2 of 3 nodes are up, with 9.5 CPUs and 16.5 GiB of memory for pods.\n\
             To keep it working, no more nodes may fail.\n\n\
             NAME   READY   CPUS   MEMORY     PODS   OWNER     POWER     ROLE     ADDRESS\n\
             pc1    yes     8      16.0 GiB   2      present   -         leader   10.0.0.1\n\
             pc2    yes     1.5    0.5 GiB    0      away      battery   voter    10.0.0.2\n\
             pc3    NO      4      1.0 GiB    0      -         -         off      -\n"
        );
        let verbose = shown(&status, Detail::Verbose);
        assert!(
            verbose.contains("cluster c1, group g1 (epoch 1, term 2), leader pc1, revision 30"),
            "{verbose}"
        );
        assert!(verbose.contains("REVISION"), "{verbose}");
    }

    #[test]
    fn guests_are_counted_apart_and_an_absent_one_is_no_problem() {
        let status = json!({"group": "g1", "quorum": true, "there": 1, "roster": 1, "may_fail": 0,
            "nodes": [
                {"name": "pc", "ready": true, "role": "leader"}, {"name": "ann", "ready": true, "role": "follower"},
                {"name": "ben", "ready": true, "role": "follower"}, {"name": "cy", "role": "gone"}],
            "guests": ["ann", "ben", "cy"], "relayed": {"ann": 1, "ben": 1}, "essential_relays": ["pc"]});
        assert_eq!(
            shown(&status, Detail::Plain),
            "The cluster is working: 1 of 1 hosts and 2 guests are up.\n\
             To keep it working, no more hosts may fail.\n\
             Without pc, some nodes could not reach each other.\n\n\
             NAME   READY   ROLE     RELAYED\n\
             pc     yes     leader   -\n\
             ann    yes     guest    1\n\
             ben    yes     guest    1\n\
             cy     NO      guest    -\n"
        );
    }

    #[test]
    fn a_cluster_without_a_ready_node_is_not_called_working() {
        let status =
            json!({"group": "g1", "quorum": true, "there": 1, "roster": 1, "nodes": [{"name": "pc1"}]});
        assert!(
            shown(&status, Detail::Plain).starts_with("The cluster cannot run pods: 1 of 1 nodes is up, but")
        );
    }

    #[test]
    fn what_is_wrong_is_said() {
        let text = shown(
            &json!({"cluster": "c1", "group": "g1", "leader": null, "quorum": false,
            "there": 1, "roster": 3, "waiting": "1 of 3 nodes are reachable: more than half are needed",
            "voters": ["pc1", "pc9"], "nodes": [{"name": "pc1", "ready": false}]}),
            Detail::Verbose,
        );
        for said in [
            "cannot start new work: 1 of 3 nodes is up",
            "leader none yet",
            "! 1 of 3 nodes are reachable",
            "! not ready: pc1",
            "! voters",
            "pc9",
        ] {
            assert!(text.contains(said), "{said} is missing in {text}");
        }
        assert!(shown(&json!({}), Detail::Plain).contains("! this node is still looking"));
    }
}
