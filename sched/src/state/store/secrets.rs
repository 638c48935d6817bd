//! What a node needs to know to erase deleted and replaced Secrets.

use super::{Change, Store};
use crate::state::{Resource, Revision};

const SECRETS: Resource = Resource::fixed("secrets");

impl Change {
    pub(super) fn ends_secret(&self) -> bool {
        self.previous.is_some() && self.key.resource == SECRETS
    }
}

impl Store {
    /// Grows whenever a Secret is deleted or replaced in this copy of the store, also by a snapshot.
    pub fn ended_secrets(&self) -> u64 {
        self.ended_secrets
    }

    /// Drops enough history that no watch or replica gets a version of a Secret that had ended by `revision`.
    pub fn forget_ended_secrets(&mut self, revision: Revision) {
        self.history.drop_through(|change| change.revision <= revision && change.ends_secret());
    }

    pub(super) fn secrets_missing_in(&self, other: &Self) -> u64 {
        let missing = self.list(&SECRETS, None).filter(|(key, secret)| {
            other.get(key).is_none_or(|theirs| theirs.revision() != secret.revision())
        });
        missing.count() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Key, Lineage};
    use serde_json::json;

    fn write(store: &mut Store, resource: &'static str, value: Option<&str>) -> Revision {
        let key = Key::new(Resource::fixed(resource), "default", "a");
        store.follow(store.revision().next(), &key, value.map(|value| json!({"data": value})), None);
        store.revision()
    }

    #[test]
    fn a_replaced_or_deleted_secret_is_counted_and_leaves_the_history() {
        let mut store = Store::default();
        write(&mut store, "configmaps", Some("1"));
        write(&mut store, "configmaps", None);
        let created = write(&mut store, "secrets", Some("1"));
        store.forget_ended_secrets(created);
        assert_eq!((store.ended_secrets(), store.changes_after(Revision(0)).unwrap().len()), (0, 3));
        let replaced = write(&mut store, "secrets", Some("2"));
        let other = write(&mut store, "configmaps", Some("2"));
        write(&mut store, "secrets", None);
        assert_eq!(store.ended_secrets(), 2);
        store.forget_ended_secrets(other);
        assert_eq!(store.changes_after(created).unwrap_err().oldest, replaced);
        assert_eq!(store.changes_after(replaced).unwrap().len(), 2);
    }

    #[test]
    fn a_snapshot_ends_the_secrets_that_it_lacks() {
        let (mut store, lineage) = (Store::default(), Lineage { group: "g".into(), epoch: 1 });
        write(&mut store, "secrets", Some("1"));
        store.replace(Store::from_frozen(store.freeze()), lineage.clone());
        assert_eq!(store.ended_secrets(), 0);
        store.replace(Store::default(), lineage);
        assert_eq!(store.ended_secrets(), 1);
    }
}
