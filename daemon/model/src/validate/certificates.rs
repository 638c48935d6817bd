//! CertificateSigningRequests: what is asked for, and what is said to it.

use super::{Problems, names};
use crate::value::{int, items, text};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::CertificateSigningRequestDer;
use rustls::pki_types::pem::PemObject;
use serde_json::Value;
use std::collections::BTreeSet;

const USAGES: [&str; 23] = [
    "any",
    "cert sign",
    "client auth",
    "code signing",
    "content commitment",
    "crl sign",
    "data encipherment",
    "decipher only",
    "digital signature",
    "email protection",
    "encipher only",
    "ipsec end system",
    "ipsec tunnel",
    "ipsec user",
    "key agreement",
    "key encipherment",
    "microsoft sgc",
    "netscape sgc",
    "ocsp signing",
    "s/mime",
    "server auth",
    "signing",
    "timestamping",
];
/// Conditions that are there or not, and never false.
const DECISIONS: [&str; 3] = ["Approved", "Denied", "Failed"];
/// Seconds that a certificate has to hold at least.
const SHORTEST: i64 = 600;

pub(crate) fn request(object: &Value, problems: &mut Problems) {
    let pem = STANDARD.decode(text(object, "/spec/request")).unwrap_or_default();
    if CertificateSigningRequestDer::from_pem_slice(&pem).is_err() {
        let why = "PEM block type must be CERTIFICATE REQUEST";
        problems.invalid("spec.request", &"<request data>".into(), why);
    }
    let usages = items(object, "/spec/usages");
    if usages.is_empty() {
        problems.required("spec.usages", "");
    }
    let mut seen = BTreeSet::new();
    for (i, usage) in usages.iter().filter_map(Value::as_str).enumerate() {
        problems.one_of(&format!("spec.usages[{i}]"), usage, &USAGES);
        if !seen.insert(usage) {
            problems.duplicate(&format!("spec.usages[{i}]"), usage);
        }
    }
    problems.mandatory("spec", &object["spec"], "signerName", signer);
    if let Some(seconds) = int(object, "/spec/expirationSeconds").filter(|seconds| *seconds < SHORTEST) {
        let why = "may not specify a duration less than 600 seconds (10 minutes)";
        problems.invalid("spec.expirationSeconds", &seconds.into(), why);
    }
}

/// `example.com/signer-name`
fn signer(name: &str) -> Result<(), String> {
    match name.split_once('/') {
        Some((domain, path)) if domain.contains('.') && !path.contains('/') => {
            names::subdomain(domain)?;
            names::subdomain(path)
        }
        _ => Err("must be a fully qualified domain and path of the form 'example.com/signer-name'".into()),
    }
}

/// What is said to a request. Only an `approval` may add that it is approved or denied; nobody takes back what was decided.
pub fn decided(new: &Value, old: &Value, approval: bool, problems: &mut Problems) {
    let at = "status.conditions";
    let conditions = |request| items(request, "/status/conditions").iter();
    let mut seen = BTreeSet::new();
    for (i, condition) in conditions(new).enumerate() {
        let (kind, status) = (text(condition, "/type"), text(condition, "/status"));
        if kind.is_empty() {
            problems.required(&format!("{at}[{i}].type"), "");
        }
        let possible: &[&str] =
            if DECISIONS.contains(&kind) { &["True"] } else { &["False", "True", "Unknown"] };
        match status {
            "" => problems.required(&format!("{at}[{i}].status"), ""),
            status => problems.one_of(&format!("{at}[{i}].status"), status, possible),
        }
        if !seen.insert(kind) {
            problems.duplicate(&format!("{at}[{i}].type"), kind);
        }
        let other = match kind {
            "Approved" => "Denied",
            "Denied" => "Approved",
            _ => continue,
        };
        if seen.contains(other) {
            let why = "Approved and Denied conditions are mutually exclusive";
            problems.invalid(&format!("{at}[{i}].type"), &kind.into(), why);
        }
    }
    for kind in DECISIONS {
        let has = |request| conditions(request).any(|condition| text(condition, "/type") == kind);
        match (has(old), has(new)) {
            (true, false) => {
                problems.forbidden(at, &format!("updates may not remove a condition of type {kind:?}"));
            }
            (false, true) if !approval && kind != "Failed" => {
                problems.forbidden(at, &format!("updates may not add a condition of type {kind:?}"));
            }
            _ => {}
        }
    }
    let certificate = |request| text(request, "/status/certificate");
    if !certificate(old).is_empty() && certificate(new) != certificate(old) {
        problems.forbidden("status.certificate", "updates may not modify existing certificate content");
    }
}
