//! The kinds of the group `storage.k8s.io`, and `node.k8s.io`.

use super::{Entry, Keeping, Strategy, Subresource};
use crate::value::set;
use crate::{defaults, table, validate};
use k8s_openapi::api::node::v1::RuntimeClass;
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment};
use serde_json::{Value, json};

/// That of what drivers of volumes, and those who attach them, tell each other.
const CSI: Strategy = Strategy { returns_deleted: true, ..Strategy::CONDITIONAL };

pub(super) static KINDS: &[Entry] = &[
    Entry {
        short_names: &["sc"],
        strategy: Strategy::SHOWN_DELETED,
        default: defaults::storage::class,
        validate: validate::storage::class,
        validate_update: validate::storage::class_update,
        ..Entry::of::<StorageClass>(table::storage::CLASS)
    },
    Entry {
        strategy: CSI.counting("spec"),
        default: defaults::storage::driver,
        validate: validate::storage::driver,
        validate_update: validate::storage::driver_update,
        ..Entry::of::<CSIDriver>(table::storage::DRIVER)
    },
    Entry {
        keeping: Keeping::Committed,
        strategy: CSI,
        validate: validate::storage::node,
        validate_update: validate::storage::node_update,
        ..Entry::of::<CSINode>(table::storage::NODE)
    },
    Entry {
        keeping: Keeping::Committed,
        strategy: CSI,
        subresources: &[Subresource::Status],
        begin: |attachment: &mut Value| set(attachment, "status", json!({"attached": false})),
        validate: validate::storage::attachment,
        validate_update: validate::storage::attachment_update,
        ..Entry::of::<VolumeAttachment>(table::storage::ATTACHMENT)
    },
    Entry {
        keeping: Keeping::Committed,
        strategy: CSI,
        validate: validate::storage::capacity,
        validate_update: validate::storage::capacity_update,
        ..Entry::of::<CSIStorageCapacity>(table::storage::CAPACITY)
    },
    Entry {
        strategy: Strategy { creates_on_update: true, ..Strategy::CONDITIONAL },
        validate: validate::storage::runtime_class,
        validate_update: validate::storage::runtime_class_update,
        ..Entry::of::<RuntimeClass>(table::storage::RUNTIME_CLASS)
    },
];
