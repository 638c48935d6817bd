//! `gaggle recover`: go on with less than half of the desktops, because a person takes the risk.

use super::{Place, confirm};
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_client_base::json::items;
use serde_json::{Value, json};
use std::io::Write;

/// Continue without the missing nodes after losing quorum
///
/// A cluster has quorum while more than half of its nodes are reachable. Without quorum, pods keep running and
/// writes are stored, but nothing is scheduled. This command makes the reachable nodes continue from the newest
/// state that any of them holds.
///
/// The risk: if the other nodes are running behind a network partition, pods may run on both sides. The sides
/// merge when they reconnect: writes from both are kept, and duplicate pods are removed.
///
/// If the cluster resumed without the nodes that stopped last, this command releases the at-most-once pods
/// that wait for them.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES)]
pub struct RecoverArgs {
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

const EXAMPLES: &str = "\
Examples:
  gaggle status          see how many nodes are reachable
  gaggle recover         explain the risk, confirm, and recover
  gaggle recover --yes   skip the confirmation

gaggle up --autonomy 5m does the same automatically after five minutes.";

pub(crate) async fn run(place: &Place, args: RecoverArgs) -> anyhow::Result<()> {
    let connection = Connection::open(place).await?;
    let status = connection.get("/gaggle/v1/status", JSON).await?;
    let mut out = std::io::stdout();
    writeln!(out, "{}", risk(&status))?;
    anyhow::ensure!(args.yes || confirm("Continue without them?")?, "nothing was done");
    let answer = connection.post("/gaggle/v1/recover", &json!({})).await?;
    writeln!(out, "{}", answer["done"].as_str().unwrap_or("done"))?;
    Ok(())
}

fn risk(status: &Value) -> String {
    let count = |field: &str| status[field].as_u64().unwrap_or_default();
    let missing =
        items(&status["nodes"]).iter().filter(|node| node["role"] == "gone" || node["role"] == "off");
    let missing: Vec<&str> = missing.filter_map(|node| node["name"].as_str()).collect();
    let missing = if missing.is_empty() { "the others".to_owned() } else { missing.join(", ") };
    format!(
        "{} of {} nodes are reachable. If {missing} are still running behind a network partition, pods \
         may run on both sides until they reconnect and merge. If you can switch them on or repair the \
         network, do that instead.",
        count("there"),
        count("roster"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_risk_names_who_is_missing() {
        let status = json!({"there": 2, "roster": 5, "nodes": [
            {"name": "pc1", "role": "voter"}, {"name": "pc3", "role": "gone"}, {"name": "pc4", "role": "gone"}]});
        let text = risk(&status);
        assert!(text.starts_with("2 of 5 nodes are reachable. If pc3, pc4 are still running"), "{text}");
    }
}
