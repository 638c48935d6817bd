//! The kind of the group `certificates.k8s.io`.

use super::{Entry, Keeping, Scope, Strategy, Subresource, any_update, decode_as, nothing};
use crate::schema::describe;
use crate::value::set;
use crate::{table, validate};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use serde_json::{Value, json};

pub const GROUP: &str = "certificates.k8s.io";
pub const KIND: &str = "CertificateSigningRequest";

const STRATEGY: Strategy = Strategy::USUAL
    .unheeded("there is no built-in signer: the request waits for a signer that you run yourself");

pub(super) static KINDS: &[Entry] = &[Entry {
    group: GROUP,
    version: "v1",
    kind: KIND,
    plural: "certificatesigningrequests",
    singular: "certificatesigningrequest",
    short_names: &["csr"],
    categories: &[],
    scope: Scope::Cluster,
    keeping: Keeping::Ordered,
    strategy: STRATEGY,
    subresources: &[Subresource::Status, Subresource::Approval],
    fields: &[("spec.signerName", &["/spec/signerName"], "")],
    columns: table::certificates::REQUEST,
    cells: table::certificates::request,
    begin: |request: &mut Value| set(request, "status", json!({})),
    default: nothing,
    validate: validate::certificates::request,
    validate_update: any_update,
    name: validate::path_segment,
    schema: describe::<CertificateSigningRequest>,
    decode: decode_as::<CertificateSigningRequest>,
}];
