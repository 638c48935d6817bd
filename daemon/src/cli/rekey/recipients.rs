//! Which nodes get the new key.

use crate::control::{NodeStatus, StatusReport};
use crate::rekey::Recipient;
use anyhow::{Result, ensure};
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_client_base::failure::Usage;
use gaggle_sched::controller::node::SWITCHED_OFF;
use serde::Deserialize;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Guests {
    Included,
    LeftOut,
}

#[derive(Deserialize)]
pub(super) struct Status {
    #[serde(flatten)]
    pub report: StatusReport,
    #[serde(default)]
    guests: Vec<String>,
}

/// Gossip shows a node as alive for a moment after it has switched off.
fn is_on(node: &NodeStatus) -> bool {
    !matches!(node.role.as_str(), "gone" | "off") && node.problem != SWITCHED_OFF
}

impl Status {
    pub(crate) async fn fetch(connection: &Connection) -> Result<Self> {
        Ok(serde_json::from_value(connection.get("/gaggle/v1/status", JSON).await?)?)
    }

    /// The recipients, and the text that shows them and the others. `own` is this node's name.
    pub(crate) fn choose(&self, own: &str, guests: Guests) -> Result<(Vec<Recipient>, String)> {
        let is_guest = |name: &str| self.guests.iter().any(|guest| guest == name);
        ensure!(!is_guest(own), Usage("this node is a guest: run `gaggle rekey` on a host".into()));
        ensure!(
            self.report.quorum,
            "a rekey needs quorum ({}): switch more nodes on, or see `gaggle recover`",
            self.report.waiting
        );
        let gets_key =
            |node: &&NodeStatus| is_on(node) && (guests == Guests::Included || !is_guest(&node.name));
        let (chosen, others): (Vec<_>, Vec<_>) = self.report.nodes.iter().partition(gets_key);
        let width = self.report.nodes.iter().map(|node| node.name.len()).max().unwrap_or(0);
        let row = |node: &&NodeStatus| {
            let kind = if is_guest(&node.name) { "guest" } else { "host" };
            let place = node.addresses.first().filter(|_| is_on(node)).map_or("is off", String::as_str);
            format!("  {:width$}  {kind:5}  {place:15}  {}\n", node.name, node.id)
        };
        let mut text = format!(
            "These nodes will get the new key. Evict any that you do not trust first.\n{}",
            String::from_iter(chosen.iter().map(row))
        );
        if !others.is_empty() {
            text += &format!(
                "These will not. Each stops when it meets one of the above, and rejoins by `gaggle up --ask` or \
                 --invitation. What it accepts until then is not committed.\n{}",
                String::from_iter(others.iter().map(row))
            );
        }
        let recipients = chosen.iter().map(|node| Recipient { name: node.name.clone(), id: node.id.clone() });
        Ok((recipients.collect(), text))
    }

    /// The names of those that are not on.
    pub(super) fn missing(&self, recipients: &[Recipient]) -> Vec<String> {
        let is_back = |id: &str| self.report.nodes.iter().any(|node| node.id == id && is_on(node));
        recipients.iter().filter(|node| !is_back(&node.id)).map(|node| node.name.clone()).collect()
    }
}
