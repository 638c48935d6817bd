//! `gaggle usage`, and the peak use that `describe job` and `workflow get` show.

use super::Place;
use super::table::Columns;
use super::target::Query;
use gaggle_base::totals::{BY_NAMESPACE, Item, Total, Totals};
use gaggle_client_base::connection::{Connection, JSON, RequestError};
use gaggle_client_base::duration;
use gaggle_client_base::usage::{fetch, of_owner};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

const HOUR: f64 = 3600.0;
const GIB: f64 = (1 << 30) as f64;

/// Show the core-hours and memory-hours that pods have used, and what they would cost
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  gaggle usage\n  gaggle usage --by workflow --since 7d --cpu-price 0.03 --memory-price 0.004"
)]
pub struct UsageArgs {
    /// One row for each namespace, or for each Workflow and Job
    #[arg(long, default_value = "namespace")]
    by: By,
    /// Only this namespace [default: all]
    #[arg(short, long)]
    namespace: Option<String>,
    /// How far back; it counts from the start of that day in UTC
    #[arg(long, value_name = "DURATION", default_value = "30d", value_parser = duration::parse_with_unit)]
    since: Duration,
    /// Count what pods requested, as a cloud bills it, and not what they used
    #[arg(long)]
    requested: bool,
    /// The price of one core for an hour
    #[arg(long, value_name = "PRICE", value_parser = parse_price)]
    cpu_price: Option<f64>,
    /// The price of one GiB for an hour
    #[arg(long, value_name = "PRICE", value_parser = parse_price)]
    memory_price: Option<f64>,
    /// Print JSON
    #[arg(short, long, value_parser = ["json"])]
    output: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum By {
    Namespace,
    Workflow,
}

fn parse_price(text: &str) -> Result<f64, &'static str> {
    let price = text.parse().ok().filter(|price: &f64| price.is_finite() && *price >= 0.0);
    price.ok_or("write a number with a decimal point and no currency, such as 0.03")
}

fn is_forbidden(error: &anyhow::Error) -> bool {
    error.downcast_ref::<RequestError>().is_some_and(|error| error.reason() == "Forbidden")
}

pub(crate) async fn run(place: &Place, args: UsageArgs) -> anyhow::Result<()> {
    let since = Timestamp::now().checked_sub(args.since).unwrap_or_default().max(Timestamp::UNIX_EPOCH);
    let query = Query::default().with("since", since.to_string());
    let connection = Connection::open(place).await?;
    let totals = match fetch(&connection, args.namespace.as_deref(), query.clone()).await {
        // Users of one namespace see the others' sums, and only their own workflows.
        Err(error) if args.namespace.is_none() && is_forbidden(&error) => match args.by {
            By::Namespace => serde_json::from_value(connection.get(&query.on(BY_NAMESPACE), JSON).await?)?,
            By::Workflow => fetch(&connection, Some(connection.namespace()), query).await?,
        },
        totals => totals?,
    };
    let mut groups = BTreeMap::<_, Total>::new();
    for Item { owner, total } in &totals.items {
        let name = (args.by == By::Workflow && !owner.kind.is_empty())
            .then(|| format!("{}/{}", owner.kind.to_lowercase(), owner.name));
        groups.entry((owner.namespace.as_str(), name)).or_default().add(total);
    }
    let (mut out, is_priced) = (std::io::stdout().lock(), args.cpu_price.or(args.memory_price).is_some());
    if args.output.is_some() {
        let items = groups.iter().map(|((namespace, owner), total)| {
            let [cores, memory, cost] = args.figures(total);
            json!({"namespace": namespace, "owner": owner, "coreHours": cores, "gibHours": memory, "cost": is_priced.then_some(cost)})
        });
        return Ok(writeln!(
            out,
            "{:#}",
            json!({"items": items.collect::<Vec<_>>(), "missingNodes": totals.missing})
        )?);
    }
    let mut sum = Total::default();
    groups.values().for_each(|total| sum.add(total));
    let row = |namespace: &str, name: &str, total: &Total| {
        let [cores, memory, cost] = args.figures(total);
        [
            namespace.to_owned(),
            name.to_owned(),
            format!("{cores:.3}"),
            format!("{memory:.3}"),
            format!("{cost:.2}"),
        ]
    };
    let rows = groups
        .iter()
        .map(|((namespace, name), total)| row(namespace, name.as_deref().unwrap_or("(other pods)"), total));
    let header = ["NAMESPACE", "WORKFLOW", "CORE-HOURS", "GIB-HOURS", "COST"].map(String::from);
    let shown = [true, args.by == By::Workflow, true, true, is_priced];
    let rows = [header].into_iter().chain(rows).chain([row("(total)", "", &sum)]);
    let rows: Vec<Vec<_>> = rows
        .map(|row| row.into_iter().zip(shown).filter_map(|(cell, is)| is.then_some(cell)).collect())
        .collect();
    Columns::default().print(&mut out, &rows)?;
    missing(&totals).inspect(|missing| eprintln!("Warning: {missing}"));
    Ok(())
}

impl UsageArgs {
    /// Core-hours, GiB-hours and cost.
    fn figures(&self, total: &Total) -> [f64; 3] {
        let (cores, bytes) = match self.requested {
            true => (total.requested_core_seconds, total.requested_byte_seconds),
            false => (total.core_seconds, total.byte_seconds),
        };
        let (cores, memory) = (cores / HOUR, bytes / GIB / HOUR);
        [cores, memory, cores * self.cpu_price.unwrap_or(0.0) + memory * self.memory_price.unwrap_or(0.0)]
    }
}

fn missing(totals: &Totals) -> Option<String> {
    (!totals.missing.is_empty())
        .then(|| format!("these nodes did not answer and are not counted: {}", totals.missing.join(", ")))
}

/// A table of the peaks in [`of_owner`].
pub(super) async fn peaks(connection: &Connection, object: &Value) -> Vec<Vec<String>> {
    let totals = of_owner(connection, object).await;
    let cpu = |millicores: u64| if millicores == 0 { "-".to_owned() } else { format!("{millicores}m") };
    let memory =
        |bytes: u64| if bytes == 0 { "-".to_owned() } else { format!("{}Mi", bytes.div_ceil(1 << 20)) };
    let rows = totals.items.iter().map(|Item { owner, total }| {
        let name = format!("{}/{}", owner.template, owner.container).trim_start_matches('/').to_owned();
        vec![
            name,
            cpu(total.peak_millicores.max(1)),
            cpu(total.request_millicores),
            memory(total.peak_bytes),
            memory(total.request_bytes),
        ]
    });
    let header =
        ["CONTAINER", "PEAK CPU", "CPU REQUEST", "PEAK MEMORY", "MEMORY REQUEST"].map(String::from).to_vec();
    let note = missing(&totals).map(|missing| vec![format!("({missing})")]);
    if totals.items.is_empty() { Vec::new() } else { [header].into_iter().chain(rows).chain(note).collect() }
}
