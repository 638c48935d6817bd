//! CertificateSigningRequests.

use super::Cell::{Of, Text, TextOr};
use super::duration::human;
use super::{AGE, Column, NAME, column};
use crate::value::{int, items, text};
use serde_json::Value;

pub(crate) const REQUEST: &[Column] = &[
    NAME,
    AGE,
    column("SignerName", TextOr("/spec/signerName", "<none>")),
    column("Requestor", Text("/spec/username")),
    column("RequestedDuration", Of(requested_duration)),
    column("Condition", Of(condition)),
];

fn requested_duration(object: &Value) -> Value {
    int(object, "/spec/expirationSeconds").map_or("<none>".into(), |seconds| human(seconds).into())
}

/// What has become of the request: a denial counts more than an approval.
fn condition(object: &Value) -> Value {
    let is = |kind: &str| items(object, "/status/conditions").iter().any(|one| text(one, "/type") == kind);
    let decided = ["Denied", "Approved"].into_iter().find(|kind| is(kind)).unwrap_or("Pending");
    let failed = if is("Failed") { ",Failed" } else { "" };
    let issued = if text(object, "/status/certificate").is_empty() { "" } else { ",Issued" };
    format!("{decided}{failed}{issued}").into()
}
