//! `gaggle top`: the CPU and memory in use.

use super::Place;
use super::output::take_items;
use super::table::{Columns, text};
use super::target::{NamespaceArgs, Query};
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_sched::scheduler::quantity;
use serde_json::Value;

const METRICS: &str = "/apis/metrics.k8s.io/v1beta1";

/// Show the CPU and memory that nodes or pods use, the busiest first
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:\n  gaggle top nodes\n  gaggle top pods -A --sort-by memory")]
pub struct TopArgs {
    what: What,
    /// Only those with these labels, such as app=web
    #[arg(short = 'l', long, value_name = "LABELS")]
    selector: Option<String>,
    /// Pods of all namespaces
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    all_namespaces: bool,
    /// What to sort by
    #[arg(long, default_value = "cpu")]
    sort_by: SortBy,
    #[command(flatten)]
    namespace: NamespaceArgs,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum What {
    #[value(aliases = ["node", "no"])]
    Nodes,
    #[value(aliases = ["pod", "po"])]
    Pods,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum SortBy {
    Cpu,
    Memory,
}

/// Millicores and bytes; `None` for a node that does not answer.
type Row = (Option<[i128; 2]>, Vec<String>);

pub(crate) async fn run(place: &Place, args: TopArgs) -> anyhow::Result<()> {
    let connection = Connection::open(place).await?;
    let query = Query::default().with_some("labelSelector", args.selector.as_ref());
    let list = async |path: &str| anyhow::Ok(take_items(&mut connection.get(&query.on(path), JSON).await?));
    let (header, mut rows): (&[&str], Vec<Row>) = match args.what {
        What::Nodes => {
            let (nodes, metrics) = (list("/api/v1/nodes").await?, list(&format!("{METRICS}/nodes")).await?);
            (
                &["NAME", "CPU", "MEMORY", "CPU%", "MEMORY%"],
                nodes.iter().map(|node| node_row(node, &metrics)).collect(),
            )
        }
        What::Pods => {
            let scope = match args.all_namespaces {
                true => String::new(),
                false => format!("/namespaces/{}", args.namespace.resolve(&connection)?),
            };
            let pods = list(&format!("{METRICS}{scope}/pods")).await?;
            (&["NAMESPACE", "NAME", "CPU", "MEMORY"], pods.iter().map(pod_row).collect())
        }
    };
    if rows.is_empty() {
        eprintln!("No matching nodes or running pods found.");
        return Ok(());
    }
    rows.sort_by_key(|(used, _)| std::cmp::Reverse(used.map(|used| used[args.sort_by as usize])));
    let header = header.iter().map(|title| (*title).to_owned()).collect();
    let rows: Vec<_> = std::iter::once(header).chain(rows.into_iter().map(|(_, cells)| cells)).collect();
    Ok(Columns::default().print(&mut std::io::stdout().lock(), &rows)?)
}

fn amounts(resources: &Value) -> [i128; 2] {
    let of = |name: &str| resources[name].as_str().unwrap_or_default();
    [quantity::millis(of("cpu")), quantity::units(of("memory"))].map(Result::unwrap_or_default)
}

fn cells([cpu, memory]: [i128; 2]) -> [String; 2] {
    [format!("{cpu}m"), format!("{}Mi", memory >> 20)]
}

fn node_row(node: &Value, metrics: &[Value]) -> Row {
    let name = &node["metadata"]["name"];
    let used = metrics.iter().find(|it| it["metadata"]["name"] == *name).map(|it| amounts(&it["usage"]));
    let capacity = amounts(&node["status"]["capacity"]);
    let figures = match used {
        Some(used) => {
            [cells(used), [0, 1].map(|at| format!("{}%", 100 * used[at] / capacity[at].max(1)))].concat()
        }
        None => vec!["<unknown>".to_owned(); 4],
    };
    (used, [vec![text(name).to_string()], figures].concat())
}

fn pod_row(pod: &Value) -> Row {
    let containers = pod["containers"].as_array().into_iter().flatten().map(|it| amounts(&it["usage"]));
    let used = containers.fold([0, 0], |sum, more| [sum[0] + more[0], sum[1] + more[1]]);
    let names = ["namespace", "name"].map(|field| text(&pod["metadata"][field]).to_string());
    (Some(used), [names, cells(used)].concat())
}
