//! CertificateSigningRequests.

use super::duration::human;
use super::{Column, age, column, name, name_column, or_none};
use crate::value::{int, items, text};
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;

pub(crate) const REQUEST: &[Column] = &[
    name_column(),
    column("Age"),
    column("SignerName"),
    column("Requestor"),
    column("RequestedDuration"),
    column("Condition"),
];

pub(crate) fn request(object: &Value, now: Timestamp) -> Vec<Value> {
    vec![
        name(object),
        age(object, now),
        or_none(text(object, "/spec/signerName")),
        text(object, "/spec/username").into(),
        int(object, "/spec/expirationSeconds").map_or("<none>".into(), |seconds| human(seconds).into()),
        condition(object).into(),
    ]
}

/// What has become of the request: a denial counts more than an approval.
fn condition(object: &Value) -> String {
    let is = |kind: &str| items(object, "/status/conditions").iter().any(|one| text(one, "/type") == kind);
    let decided = ["Denied", "Approved"].into_iter().find(|kind| is(kind)).unwrap_or("Pending");
    let failed = if is("Failed") { ",Failed" } else { "" };
    let issued = if text(object, "/status/certificate").is_empty() { "" } else { ",Issued" };
    format!("{decided}{failed}{issued}")
}
