//! One committed change, as replication streams and the saved replica encode it.

use crate::state::{Adopted, Change, Key, Revision, Store};
use serde::Deserialize;
use serde_bytes::ByteBuf;
use serde_json::Value;

/// MessagePack's header of an array of four: the fields of [`Item`].
const FOUR_FIELDS: u8 = 0x94;
/// Enough for the fields other than the object, as a rule.
const ROOM_BYTES: usize = 256;

#[derive(Deserialize)]
pub(super) struct Item {
    pub revision: Revision,
    key: Key,
    value: Option<Value>,
    intent: Option<Adopted>,
}

impl Item {
    /// Copies the object's stored encoding, since a voter encodes each change once per stream.
    pub(super) fn encode(change: &Change) -> Result<ByteBuf, rmp_serde::encode::Error> {
        let packed = change.object.as_ref().and_then(|object| object.packed_bytes());
        let mut bytes = Vec::with_capacity(ROOM_BYTES + packed.map_or(0, <[u8]>::len));
        bytes.push(FOUR_FIELDS);
        rmp_serde::encode::write(&mut bytes, &change.revision)?;
        rmp_serde::encode::write(&mut bytes, &change.key)?;
        match packed {
            Some(packed) => bytes.extend_from_slice(packed),
            None => rmp_serde::encode::write(&mut bytes, &change.object)?,
        }
        rmp_serde::encode::write(&mut bytes, &change.intent)?;
        Ok(bytes.into())
    }

    pub(super) fn decode_all(items: &[ByteBuf]) -> Result<Vec<Self>, rmp_serde::decode::Error> {
        items.iter().map(|item| rmp_serde::from_slice(item)).collect()
    }

    pub(super) fn apply(self, store: &mut Store) {
        store.follow(self.revision, &self.key, self.value, self.intent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Resource;
    use serde_json::json;

    #[test]
    fn objects_records_and_deletions_keep_the_encoding_of_format_1() {
        let intent = Adopted { change: vec![1, 2], heads: vec![[7; 32]], base: None };
        let key = Key::new(Resource::fixed("pods"), "default", "a");
        let values = [Some(json!({"metadata": {"name": "a"}, "n": [1.5, null]})), Some(json!("text")), None];
        let mut store = Store::default();
        for value in values {
            let before = store.revision();
            store.follow(before.next(), &key, value, Some(intent.clone()));
            let change = store.changes_after(before).unwrap().remove(0);
            let tree = change.object.as_ref().map(|object| object.value());
            let expected = rmp_serde::to_vec(&(change.revision, &key, tree, &change.intent)).unwrap();
            assert_eq!(Item::encode(&change).unwrap(), expected);
        }
    }
}
