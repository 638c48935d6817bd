//! The object model: kinds, schemas, defaults, validation, patches and tables. The API server and the client share it.
//!
//! Each layer imports only earlier ones:
//!
//! 1. `format`, `value`, `aside`, `names`, `problems`: text and JSON.
//! 2. `types`, `structure`: what the schema of a Kubernetes type or a CRD says.
//! 3. `strict`, `protobuf`, `canonical`, `defaults`, `validate`, `table`, `autoscaling_v1`, `events_v1`: rules for
//!    single kinds.
//! 4. `kinds`, `review_kinds`, `definition`, `schema`: the catalogue. These import each other, because a kind has a
//!    schema, the schemas are compiled from the list of kinds, and a CRD is a kind that defines kinds.
//! 5. `typing`, `apply`, `status`, `decode`, `patch`, `selector`: requests and their errors.

pub mod apply;
mod autoscaling_v1;
pub mod blocking;
pub mod canonical;
pub mod decode;
mod defaults;
pub mod definition;
mod events_v1;
pub mod format;
pub mod kinds;
mod names;
pub mod patch;
mod problems;
mod protobuf;
pub mod review_kinds;
pub mod schema;
pub mod selector;
pub mod status;
pub mod strict;
pub mod structure;
pub mod table;
mod types;
pub mod typing;
pub mod validate;
pub mod value;

use k8s_openapi::jiff::Timestamp;

/// The time as Kubernetes writes it: whole seconds.
pub fn now() -> Timestamp {
    let now = Timestamp::now();
    Timestamp::from_second(now.as_second()).unwrap_or(now)
}
