//! `gaggle logs`: what a container has written, from whichever desktop it runs on.

use super::Place;
use super::discovery::Catalogue;
use super::output::take_items;
use super::target::{NamespaceArgs, Query, check_name, parse_single};
use super::workflow::text;
use anyhow::{Context, ensure};
use axum::http::Method;
use futures::StreamExt;
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_client_base::duration;
use gaggle_client_base::failure::{Tally, Usage, is_closed_pipe};
use gaggle_client_base::follow::list;
use gaggle_sched::state::is_final_phase;
use serde_json::Value;
use std::io::Write;
use std::time::Duration;

/// Print a pod's logs
///
/// For a Deployment, ReplicaSet or Job, one of its pods is taken unless --all-pods is given.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES)]
pub struct LogsArgs {
    /// POD, or TYPE/NAME
    #[arg(value_name = "POD|TYPE/NAME", required_unless_present = "selector", conflicts_with = "selector")]
    what: Option<String>,
    /// All pods with these labels, such as app=web
    #[arg(short = 'l', long)]
    selector: Option<String>,
    /// All pods of the Deployment, ReplicaSet or Job; implies --prefix
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true")]
    all_pods: bool,
    /// Begin each line with its pod and container
    #[arg(long)]
    prefix: bool,
    /// The most pods to follow at once
    #[arg(long, value_name = "N", default_value_t = 50)]
    max_log_requests: usize,
    /// The container [default: the only one, or the pod's default]
    #[arg(short, long, value_name = "NAME")]
    container: Option<String>,
    /// Stream new lines
    #[arg(short, long)]
    follow: bool,
    /// Only the last N lines (-1: all)
    #[arg(long, value_name = "N", default_value_t = -1, allow_negative_numbers = true)]
    tail: i64,
    /// Show the logs of the container's previous run
    #[arg(short, long)]
    previous: bool,
    /// Put the time before each line
    #[arg(long)]
    timestamps: bool,
    /// Only lines newer than this (30s, 5m, 1h)
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    since: Option<Duration>,
    /// Maximum number of bytes to print
    #[arg(long, value_name = "N")]
    limit_bytes: Option<u64>,
    #[command(flatten)]
    namespace: NamespaceArgs,
}

const EXAMPLES: &str = "\
Examples:
  gaggle logs web-7d4b9 --tail 20
  gaggle logs -f job/skim --all-pods
  gaggle logs -l app=web --prefix
  gaggle logs web-7d4b9 -c sidecar --previous";

/// With several pods, a longer line is printed in pieces.
const LINE_BYTES: usize = 1 << 20;

pub(crate) async fn run(place: &Place, args: LogsArgs) -> anyhow::Result<()> {
    let connection = Connection::open(place).await?;
    let namespace = args.namespace.resolve(&connection)?;
    args.container.as_deref().map(check_name).transpose()?;
    let pods = match (&args.what, &args.selector) {
        (Some(what), _) if args.all_pods => pods_of(&connection, &namespace, what).await?,
        (Some(what), _) => vec![choose_pod(&connection, &namespace, what).await?],
        (None, selector) => select(&connection, &namespace, selector.as_deref().unwrap_or_default()).await?,
    };
    if pods.is_empty() {
        eprintln!("No pod in the namespace {namespace} has these labels");
    }
    ensure!(
        !args.follow || pods.len() <= args.max_log_requests,
        "{} pods match; to follow them all, pass --max-log-requests {0}",
        pods.len()
    );
    let is_alone = pods.len() == 1;
    let logs = pods.iter().map(async |pod| {
        let name = text(&pod["metadata"]["name"]);
        let container = args.container.clone().or_else(|| default_container(pod));
        let first = text(&pod["spec"]["containers"][0]["name"]);
        let container = container.or((args.all_pods || args.selector.is_some()).then(|| first.to_owned()));
        let prefix = format!("[pod/{name}/{}] ", container.as_deref().unwrap_or(first));
        let prefix =
            if args.prefix || args.all_pods { Some(prefix.as_str()) } else { (!is_alone).then_some("") };
        let path = query(&args, container).on(&format!("/api/v1/namespaces/{namespace}/pods/{name}/log"));
        print(&connection, &path, prefix).await
    });
    let mut printed =
        futures::stream::iter(logs).buffer_unordered(if args.follow { pods.len().max(1) } else { 1 });
    let mut tally = Tally::default();
    while let Some(result) = printed.next().await {
        if result.as_ref().is_err_and(is_closed_pipe) {
            return result;
        }
        tally.note(result);
    }
    tally.finish()
}

fn query(args: &LogsArgs, container: Option<String>) -> Query {
    let flag = |given: bool| given.then_some("true");
    Query::default()
        .with_some("container", container)
        .with_some("follow", flag(args.follow))
        .with_some("previous", flag(args.previous))
        .with_some("timestamps", flag(args.timestamps))
        .with_some("tailLines", (args.tail >= 0).then(|| args.tail.to_string()))
        .with_some("sinceSeconds", args.since.map(|since| duration::whole_seconds(since).max(1).to_string()))
        .with_some("limitBytes", args.limit_bytes.map(|limit| limit.to_string()))
}

/// Prints a log as it comes. With a prefix, even an empty one, it prints whole lines, so that logs can be mixed.
pub(crate) async fn print(connection: &Connection, path: &str, prefix: Option<&str>) -> anyhow::Result<()> {
    let mut pieces = connection.stream(Method::GET, path, "*/*").await?;
    let (mut out, mut line) = (std::io::stdout(), Vec::new());
    let print_line = |line: &mut Vec<u8>| {
        line.extend((!line.ends_with(b"\n")).then_some(b'\n'));
        std::io::stdout().write_all(&[prefix.unwrap_or_default().as_bytes(), &std::mem::take(line)].concat())
    };
    while let Some(piece) = pieces.next().await {
        let piece = piece
            .map_err(|error| anyhow::anyhow!("{}the log broke off: {error}", prefix.unwrap_or_default()))?;
        if prefix.is_none() {
            out.write_all(&piece)?;
            out.flush()?;
            continue;
        }
        for part in piece.split_inclusive(|byte| *byte == b'\n') {
            line.extend(part);
            if part.ends_with(b"\n") || line.len() >= LINE_BYTES {
                print_line(&mut line)?;
            }
        }
    }
    Ok(if line.is_empty() { Ok(()) } else { print_line(&mut line) }?)
}

/// The pod that is meant, or the most telling one of what is meant.
pub(crate) async fn choose_pod(
    connection: &Connection,
    namespace: &str,
    what: &str,
) -> anyhow::Result<Value> {
    let pods = pods_of(connection, namespace, what).await?;
    let found = pods.len();
    let pod = pods.into_iter().min_by_key(telling).unwrap_or_default();
    if found > 1 {
        eprintln!("Found {found} pods, using pod/{}", text(&pod["metadata"]["name"]));
    }
    Ok(pod)
}

/// At least one pod.
async fn pods_of(connection: &Connection, namespace: &str, what: &str) -> anyhow::Result<Vec<Value>> {
    if !what.contains('/') {
        check_name(what)?;
        return Ok(vec![connection.get(&format!("/api/v1/namespaces/{namespace}/pods/{what}"), JSON).await?]);
    }
    let catalogue = Catalogue::read(connection).await?;
    let (resource, name) = parse_single(&catalogue, &[what.to_owned()])?;
    let owner = connection.get(&resource.object_path(Some(namespace), &name), JSON).await?;
    if resource.kind == "Pod" {
        return Ok(vec![owner]);
    }
    let owner_name = format!("{}/{name}", resource.full_singular());
    let selector = selector_of(&owner)
        .with_context(|| Usage(format!("{owner_name} does not select pods: name a pod")))?;
    let pods = select(connection, namespace, &selector).await?;
    ensure!(!pods.is_empty(), "{owner_name} has no pods yet: gaggle describe {what}");
    Ok(pods)
}

async fn select(connection: &Connection, namespace: &str, selector: &str) -> anyhow::Result<Vec<Value>> {
    let query = Query::default().with("labelSelector", selector);
    Ok(take_items(
        &mut list(connection, &format!("/api/v1/namespaces/{namespace}/pods"), &query, JSON).await?,
    ))
}

/// What runs has most to say, then what ended. Among equals, pods that stay and are ready come first, by name.
fn telling(pod: &Value) -> (u8, bool, bool, String) {
    let rank = match pod["status"]["phase"].as_str() {
        Some("Running") => 0,
        Some(phase) if is_final_phase(phase) => 1,
        _ => 2,
    };
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    let is_ready = conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
    let metadata = &pod["metadata"];
    (rank, metadata["deletionTimestamp"].is_string(), !is_ready, text(&metadata["name"]).to_owned())
}

/// The label selector by which a controller knows its pods, in the text form of the API.
pub(crate) fn selector_of(owner: &Value) -> Option<String> {
    let selector = owner["spec"]["selector"].as_object()?;
    let pairs = |labels: &serde_json::Map<String, Value>| {
        labels
            .iter()
            .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()))
            .collect::<Vec<_>>()
    };
    let structured = selector.contains_key("matchLabels") || selector.contains_key("matchExpressions");
    if !structured {
        return Some(pairs(selector).join(",")).filter(|text| !text.is_empty());
    }
    let mut terms = selector.get("matchLabels").and_then(Value::as_object).map(pairs).unwrap_or_default();
    for expression in selector.get("matchExpressions").and_then(Value::as_array).into_iter().flatten() {
        let key = expression["key"].as_str()?;
        let values: Vec<&str> =
            expression["values"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        terms.push(match expression["operator"].as_str()? {
            "In" => format!("{key} in ({})", values.join(",")),
            "NotIn" => format!("{key} notin ({})", values.join(",")),
            "Exists" => key.to_owned(),
            "DoesNotExist" => format!("!{key}"),
            _ => return None,
        });
    }
    Some(terms.join(",")).filter(|text| !text.is_empty())
}

/// The container that a pod itself names as its default; with none, the API decides.
pub(crate) fn default_container(pod: &Value) -> Option<String> {
    let named = pod["metadata"]["annotations"]["kubectl.kubernetes.io/default-container"].as_str()?;
    let containers = pod["spec"]["containers"].as_array()?;
    containers.iter().any(|container| container["name"] == named).then(|| named.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn selectors_of_controllers_become_query_text() {
        let job = json!({"spec": {"selector": {"matchLabels": {"a": "b"}, "matchExpressions": [
            {"key": "c", "operator": "In", "values": ["d", "e"]}, {"key": "f", "operator": "DoesNotExist"}]}}});
        assert_eq!(selector_of(&job).unwrap(), "a=b,c in (d,e),!f");
        assert_eq!(selector_of(&json!({"spec": {"selector": {"app": "web"}}})).unwrap(), "app=web");
        // An empty selector would mean every pod of the namespace.
        assert_eq!(selector_of(&json!({"spec": {"selector": {"matchLabels": {}}}})), None);
        assert_eq!(selector_of(&json!({"data": {}})), None);
    }

    #[test]
    fn a_running_pod_is_preferred() {
        let pod = |name: &str, phase: &str| json!({"metadata": {"name": name}, "status": {"phase": phase}});
        let mut pods = [pod("c", "Pending"), pod("b", "Failed"), pod("z", "Running"), pod("a", "Running")];
        pods.sort_by_key(telling);
        assert_eq!(pods[0]["metadata"]["name"], "a");
        assert_eq!(pods[3]["metadata"]["name"], "c");
    }
}
