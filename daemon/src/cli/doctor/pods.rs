//! The check of the pod network, for which the daemon sends packets as a pod would.

use super::{Finding, Verdict};
use crate::cli::Place;
use crate::control::path_check;
use gaggle_client_base::connection::Connection;
use gaggle_network::{Probe, Target};
use serde_json::Value;

const SUBJECT: &str = "pods";

/// `None` if the daemon is older, or has no pod network, which its status reports.
pub(super) async fn check(place: &Place) -> Option<Finding> {
    let connection = Connection::open(place).await.ok()?;
    let probes = match connection.post(path_check::PATH, &Value::Null).await {
        Err(error) if error.is_not_found() => return None,
        Err(error) => return Some(Verdict::Fail.on(SUBJECT, format!("cannot connect a test pod: {error}"))),
        Ok(answer) => serde_json::from_value::<Vec<Probe>>(answer),
    };
    Some(match probes {
        Ok(probes) => judge(&probes),
        Err(error) => Verdict::Warn
            .on(SUBJECT, format!("cannot read the daemon's answer ({error}): run the daemon's own release")),
    })
}

fn judge(probes: &[Probe]) -> Finding {
    let (reached, missed): (Vec<_>, Vec<_>) = probes.iter().partition(|probe| probe.is_reached);
    if missed.is_empty() {
        return Verdict::Ok.on(SUBJECT, format!("a test pod reaches {}", describe(&reached)));
    }
    let text = format!(
        "a test pod gets no answer from {}. Look for a packet filter or VPN that drops traffic of the interfaces gg-*, \
         here and on any node named: `sudo nft list ruleset`, `ip rule`",
        describe(&missed)
    );
    Verdict::Fail.on(SUBJECT, text)
}

fn describe(probes: &[&Probe]) -> String {
    let names = probes.iter().map(|probe| match &probe.target {
        Target::Dns => "cluster DNS".to_owned(),
        Target::Api => "the API's Service".to_owned(),
        Target::Lan => "the LAN".to_owned(),
        Target::Node(name) => format!("node {name}"),
    });
    names.collect::<Vec<_>>().join(", ")
}
