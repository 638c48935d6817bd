//! The check of this machine's ufw or firewalld.

use super::{Finding, Verdict};
use crate::node::firewall;
use crate::node::options::UpOptions;
use crate::remote::data_port::DEFAULT_DATA_PORT;
use gaggle_network::desktop_firewall;

const SUBJECT: &str = "firewall";

/// `in_use`: the running daemon's ports. Without them, those of the next `gaggle up` are checked.
pub(super) async fn check(options: &UpOptions, in_use: Option<Vec<u16>>) -> Vec<Finding> {
    let ports = in_use.unwrap_or_else(|| {
        firewall::tcp_ports(
            options.listen,
            options.data_port.unwrap_or(DEFAULT_DATA_PORT),
            options.api_listen,
        )
    });
    let active = desktop_firewall::inspect(&ports).await;
    if active.is_empty() {
        return vec![Verdict::Ok.on(SUBJECT, "neither ufw nor firewalld is active")];
    }
    let findings = active.into_iter().map(|(name, blocked)| match blocked {
        Ok(blocked) if blocked.is_empty() => {
            Verdict::Ok.on(SUBJECT, format!("{name} lets this node's traffic pass"))
        }
        Ok(blocked) => Verdict::Fail.on(SUBJECT, firewall::problem(name, &blocked)),
        Err(error) => Verdict::Warn
            .on(SUBJECT, format!("cannot read the rules of {name} ({error}): run this again as root")),
    });
    findings.collect()
}
