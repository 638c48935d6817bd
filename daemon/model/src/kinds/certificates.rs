//! The kind of the group `certificates.k8s.io`.

use super::{Entry, Keeping, Strategy, Subresource};
use crate::value::set;
use crate::{table, validate};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use serde_json::{Value, json};

/// The API group of certificate signing requests.
pub const GROUP: &str = "certificates.k8s.io";
/// The only kind that is served in [`GROUP`].
pub const KIND: &str = "CertificateSigningRequest";

const STRATEGY: Strategy = Strategy::USUAL
    .unheeded("there is no built-in signer: the request waits for a signer that you run yourself");

pub(super) static KINDS: &[Entry] = &[Entry {
    short_names: &["csr"],
    keeping: Keeping::Committed,
    strategy: STRATEGY,
    subresources: &[Subresource::Status, Subresource::Approval],
    fields: &[("spec.signerName", &["/spec/signerName"], "")],
    begin: |request: &mut Value| set(request, "status", json!({})),
    validate: validate::certificates::request,
    name: validate::path_segment,
    ..Entry::of::<CertificateSigningRequest>(table::certificates::REQUEST)
}];
