//! The kinds of the groups `networking.k8s.io` and `discovery.k8s.io`. They are kept for who asks for them.

use super::{Entry, Keeping, Strategy, Subresource};
use crate::value::set;
use crate::{defaults, table, validate};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass, NetworkPolicy};
use serde_json::{Value, json};

pub(super) static KINDS: &[Entry] = &[
    Entry {
        strategy: Strategy::USUAL.counting("spec"),
        default: defaults::network::ingress_class,
        validate: validate::ingress::class,
        validate_update: validate::ingress::class_update,
        ..Entry::of::<IngressClass>(table::network::INGRESS_CLASS)
    },
    Entry {
        short_names: &["ing"],
        strategy: Strategy::USUAL.counting("spec"),
        subresources: &[Subresource::Status],
        begin: |ingress: &mut Value| set(ingress, "status", json!({"loadBalancer": {}})),
        validate: validate::ingress::ingress,
        ..Entry::of::<Ingress>(table::network::INGRESS)
    },
    Entry {
        short_names: &["netpol"],
        strategy: Strategy::USUAL.counting("spec"),
        default: defaults::network::policy,
        validate: validate::network_policy::policy,
        ..Entry::of::<NetworkPolicy>(table::network::POLICY)
    },
    Entry {
        keeping: Keeping::Committed,
        default: defaults::network::slice,
        validate: validate::endpoints::slice,
        validate_update: validate::endpoints::slice_update,
        ..Entry::of::<EndpointSlice>(table::network::SLICE)
    },
];
