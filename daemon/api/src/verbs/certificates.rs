//! CertificateSigningRequests: what of them is written by whom. Who asks is noted by the server; others approve, and again
//! others sign. Nobody signs here by itself: that is left to signers that people run.
//! (Kubernetes, "Certificates and Certificate Signing Requests".)

use crate::access::{Attributes, Policy, Verdict};
use crate::http::auth::User;
use crate::state::ApiState;
use gaggle_model::kinds::Kind;
use gaggle_model::kinds::certificates::{GROUP, KIND};
use gaggle_model::status::ApiError;
use gaggle_model::validate::{Problems, certificates};
use gaggle_model::value::{child, default_to, items, items_mut, remove, set, set_or_remove, text};
use serde_json::Value;

/// Which part of a request's status somebody writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// Whether it is approved or denied.
    Approval,
    /// The certificate, or that there will be none.
    Certificate,
}

pub(crate) fn is_request(kind: &Kind) -> bool {
    kind.is(GROUP, KIND)
}

/// Notes who asks for a certificate, whatever the request says of that.
pub(crate) fn note_requester(kind: &Kind, user: &User, object: &mut Value) {
    if !is_request(kind) {
        return;
    }
    let spec = child(object, "spec");
    for field in ["extra", "groups", "uid", "username"] {
        remove(spec, field);
    }
    if let Value::Object(known) = user.to_info() {
        known.into_iter().for_each(|(field, value)| set(spec, &field, value));
    }
}

/// The status that `desired` has of the part that is answered, and `current` of the other one, checked.
pub(crate) fn answered(answer: Answer, current: &Value, desired: &Value, problems: &mut Problems) -> Value {
    let mut object = current.clone();
    let status = child(&mut object, "status");
    let written: &[&str] = match answer {
        Answer::Approval => &["conditions"],
        Answer::Certificate => &["certificate", "conditions"],
    };
    for field in written {
        set_or_remove(status, field, desired.get("status").and_then(|status| status.get(field)));
    }
    let now = gaggle_model::now().to_string();
    for condition in items_mut(status, "conditions") {
        let conditions = items(current, "/status/conditions");
        let before = conditions.iter().find(|before| before.get("type") == condition.get("type"));
        let same = before.filter(|before| before.get("status") == condition.get("status"));
        let since = same.map(|same| text(same, "/lastTransitionTime")).filter(|time| !time.is_empty());
        if let Some(before) = before.filter(|_| answer == Answer::Certificate && is_decision(condition)) {
            // Whoever signs has read it, perhaps without all of its fields, and has no say in it.
            condition.clone_from(before);
        }
        default_to(condition, "lastUpdateTime", now.as_str());
        default_to(condition, "lastTransitionTime", since.unwrap_or(&now));
    }
    certificates::decided(&object, current, answer == Answer::Approval, problems);
    object
}

fn is_decision(condition: &Value) -> bool {
    matches!(text(condition, "/type"), "Approved" | "Denied")
}

/// Whether somebody may speak for the signer that a request names, beside writing the request's status.
pub(crate) fn authorize(
    state: &ApiState,
    user: &User,
    answer: Answer,
    kind: &Kind,
    request: &Value,
) -> Result<(), ApiError> {
    let verb = match answer {
        Answer::Approval => "approve",
        Answer::Certificate => "sign",
    };
    let signer = text(request, "/spec/signerName");
    let all = format!("{}/*", signer.split('/').next().unwrap_or_default());
    let may = |name: &str| {
        let attributes = Attributes::object(verb, GROUP, "signers", "", name);
        let verdict = state.view.read(|store| Policy(store).decide(user, &attributes));
        matches!(verdict, Verdict::Allowed(_))
    };
    if may(signer) || may(&all) {
        return Ok(());
    }
    let why = format!("user not permitted to {verb} requests with signerName {signer:?}");
    Err(ApiError::forbidden(kind, text(request, "/metadata/name"), &why))
}
