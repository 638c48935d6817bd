//! Values by key, in maps of which a copy costs next to nothing: a snapshot of many objects holds up nobody who writes.

use super::blocks::{Blocks, Codec, Encoded};
use super::{Key, Resource};
use either::Either;
use imbl::OrdMap;
use serde::Serialize;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

/// A map of keys whose copies share what neither has changed since. Its order is that of keys.
#[derive(Clone, Debug)]
pub struct ByKey<V: Clone> {
    groups: BTreeMap<Resource, BTreeMap<String, Group<V>>>,
    records: Option<Codec<V>>,
}

/// A key that is part of a map. It is written down as a [`Key`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Place<'a> {
    /// The resource, as in [`Key`].
    pub resource: &'a Resource,
    /// Empty for cluster-scoped resources.
    pub namespace: &'a str,
    /// Unique within the resource and namespace.
    pub name: &'a str,
}

impl Place<'_> {
    /// An owned copy of the key.
    pub fn key(self) -> Key {
        Key::new(self.resource.clone(), self.namespace, self.name)
    }
}

impl<'a> From<&'a Key> for Place<'a> {
    fn from(key: &'a Key) -> Self {
        Self { resource: &key.resource, namespace: &key.namespace, name: &key.name }
    }
}

impl<V: Clone> Default for ByKey<V> {
    fn default() -> Self {
        Self { groups: BTreeMap::new(), records: None }
    }
}

/// The values of one resource and namespace.
#[derive(Clone, Debug)]
enum Group<V: Clone> {
    Plain(OrdMap<Arc<str>, V>),
    Encoded(Blocks<V>),
}

/// A value in the form in which the map has it.
pub(crate) enum Slot<'a, V> {
    Plain(&'a V),
    Encoded(Encoded<'a, V>),
}

impl<'a, V: Clone> Slot<'a, V> {
    fn cached(self) -> &'a V {
        match self {
            Self::Plain(value) => value,
            Self::Encoded(value) => value.cached(),
        }
    }

    pub(crate) fn load(self) -> V {
        match self {
            Self::Plain(value) => value.clone(),
            Self::Encoded(value) => value.decode(),
        }
    }

    /// `None` for an encoded value.
    pub(super) fn plain(self) -> Option<&'a V> {
        if let Self::Plain(value) = self { Some(value) } else { None }
    }
}

impl<V: Clone> Group<V> {
    fn len(&self) -> usize {
        match self {
            Self::Plain(values) => values.len(),
            Self::Encoded(values) => values.len(),
        }
    }

    fn get(&self, name: &str) -> Option<Slot<'_, V>> {
        match self {
            Self::Plain(values) => values.get(name).map(Slot::Plain),
            Self::Encoded(values) => values.get(name).map(Slot::Encoded),
        }
    }

    fn set(&mut self, name: &str, value: Option<V>) -> Option<V> {
        match (self, value) {
            (Self::Plain(values), Some(value)) => values.insert(name.into(), value),
            (Self::Plain(values), None) => values.remove(name),
            (Self::Encoded(values), value) => values.set(name, value.as_ref()),
        }
    }

    fn starting_at<'a>(&'a self, first: &str) -> impl Iterator<Item = (&'a str, Slot<'a, V>)> + use<'a, V> {
        match self {
            Self::Plain(values) => Either::Left(
                values.range(Arc::<str>::from(first)..).map(|(name, value)| (&**name, Slot::Plain(value))),
            ),
            Self::Encoded(values) => {
                Either::Right(values.starting_at(first).map(|(name, value)| (name, Slot::Encoded(value))))
            }
        }
    }
}

/// These read a record without filling the cache of its block, and so keep the memory of a large state low.
impl<V: Clone> ByKey<V> {
    /// A map that keeps the values of [internal records](Resource::is_record) encoded.
    pub(super) fn encoding_records(codec: Codec<V>) -> Self {
        Self { groups: BTreeMap::new(), records: Some(codec) }
    }

    pub(crate) fn slot<'a>(&self, place: impl Into<Place<'a>>) -> Option<Slot<'_, V>> {
        let Place { resource, namespace, name } = place.into();
        self.groups.get(resource)?.get(namespace)?.get(name)
    }

    /// All, or those from `first` on.
    pub(crate) fn slots(&self, first: Option<Key>) -> impl Iterator<Item = (Place<'_>, Slot<'_, V>)> {
        let groups = self.groups.iter().flat_map(|(resource, namespaces)| {
            namespaces.iter().map(move |(namespace, names)| (resource, namespace, names))
        });
        let groups = groups.filter_map(move |(resource, namespace, names)| {
            let name = match &first {
                Some(first) if (resource, namespace) < (&first.resource, &first.namespace) => return None,
                Some(first) if (resource, namespace) == (&first.resource, &first.namespace) => &first.name,
                _ => "",
            };
            Some(
                names
                    .starting_at(name)
                    .map(move |(name, value)| (Place { resource, namespace, name }, value)),
            )
        });
        groups.flatten()
    }

    /// As [`ByKey::of`].
    pub(crate) fn slots_of<'a>(
        &'a self,
        resource: &Resource,
        namespace: Option<&'a str>,
    ) -> impl Iterator<Item = (Place<'a>, Slot<'a, V>)> + use<'a, V> {
        let from = namespace.map_or(Bound::Unbounded, Bound::Included);
        let found = self.groups.get_key_value(resource).into_iter();
        let found = found.flat_map(move |(resource, namespaces)| {
            let here = namespaces.range::<str, _>((from, Bound::Unbounded));
            here.map(move |(namespace, names)| (resource, namespace.as_str(), names))
        });
        let found = found.take_while(move |(_, found, _)| namespace.is_none_or(|wanted| wanted == *found));
        found.flat_map(|(resource, namespace, names)| {
            names.starting_at("").map(move |(name, value)| (Place { resource, namespace, name }, value))
        })
    }

    /// As [`ByKey::starting_at`].
    pub(crate) fn slots_starting_at<'a>(
        &'a self,
        first: &Key,
    ) -> impl Iterator<Item = (&'a str, Slot<'a, V>)> + use<'a, V> {
        let names = self.groups.get(&first.resource).and_then(|namespaces| namespaces.get(&first.namespace));
        names.map(|names| names.starting_at(&first.name)).into_iter().flatten()
    }

    pub(crate) fn len(&self) -> usize {
        self.groups.values().flat_map(BTreeMap::values).map(Group::len).sum()
    }

    #[cfg(test)]
    pub(crate) fn cached_blocks(&self) -> usize {
        let groups = self.groups.values().flat_map(BTreeMap::values);
        groups.map(|group| if let Group::Encoded(values) = group { values.cached_blocks() } else { 0 }).sum()
    }
}

impl<V: Clone> ByKey<V> {
    /// The value under a key. Reading an encoded record fills the cache of its block.
    pub fn get<'a>(&self, place: impl Into<Place<'a>>) -> Option<&V> {
        self.slot(place).map(Slot::cached)
    }

    /// What was there before.
    pub(crate) fn insert(&mut self, key: &Key, value: V) -> Option<V> {
        if let Some(names) = self.groups.get_mut(&key.resource).and_then(|it| it.get_mut(&key.namespace)) {
            return names.set(&key.name, Some(value));
        }
        let codec = self.records.filter(|_| key.resource.is_record());
        let names = codec.map_or_else(|| Group::Plain(OrdMap::new()), |it| Group::Encoded(Blocks::new(it)));
        let namespaces = self.groups.entry(key.resource.clone()).or_default();
        namespaces.entry(key.namespace.clone()).or_insert(names).set(&key.name, Some(value))
    }

    /// What was there.
    pub(crate) fn remove(&mut self, key: &Key) -> Option<V> {
        let namespaces = self.groups.get_mut(&key.resource)?;
        let names = namespaces.get_mut(&key.namespace)?;
        let removed = names.set(&key.name, None);
        if names.len() == 0 {
            namespaces.remove(&key.namespace);
        }
        if namespaces.is_empty() {
            self.groups.remove(&key.resource);
        }
        removed
    }

    /// All entries, in order of their keys. Reading encoded records fills their caches.
    pub fn iter(&self) -> impl Iterator<Item = (Place<'_>, &V)> {
        self.slots(None).map(|(place, value)| (place, value.cached()))
    }

    /// Those of a resource, in one namespace or in all.
    pub(crate) fn of<'a>(
        &'a self,
        resource: &Resource,
        namespace: Option<&'a str>,
    ) -> impl Iterator<Item = (Place<'a>, &'a V)> + use<'a, V> {
        self.slots_of(resource, namespace).map(|(place, value)| (place, value.cached()))
    }

    /// The namespaces in which a resource has values.
    pub(crate) fn namespaces(&self, resource: &Resource) -> impl Iterator<Item = &str> + use<'_, V> {
        self.groups.get(resource).into_iter().flat_map(BTreeMap::keys).map(String::as_str)
    }

    /// How many there are of a resource. Nothing is looked through for it.
    pub(crate) fn count(&self, resource: &Resource) -> usize {
        self.groups.get(resource).map_or(0, |namespaces| namespaces.values().map(Group::len).sum())
    }

    /// Every resource of which there is something.
    pub(crate) fn resources(&self) -> impl Iterator<Item = &Resource> {
        self.groups.keys()
    }
}

impl<V: Clone> FromIterator<(Key, V)> for ByKey<V> {
    fn from_iter<I: IntoIterator<Item = (Key, V)>>(entries: I) -> Self {
        let mut map = Self::default();
        for (key, value) in entries {
            map.insert(&key, value);
        }
        map
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn key() -> impl Strategy<Value = Key> {
        let resource = prop::sample::select(vec!["pods", "jobs.batch", "_records"]).prop_map(Resource::fixed);
        (resource, "[ab]{0,2}", "[a-c]{1,2}")
            .prop_map(|(resource, namespace, name)| Key::new(resource, namespace, name))
    }

    fn list(map: &ByKey<u32>) -> Vec<(Key, u32)> {
        map.iter().map(|(place, value)| (place.key(), *value)).collect()
    }

    proptest! {
        /// It is the map of keys that one would write without a thought for copies, and copies do not change with it.
        #[test]
        fn it_is_an_ordered_map_and_a_copy_stays_as_it_was(
            steps in prop::collection::vec((key(), prop::option::of(any::<u32>())), 0..60),
            copied_at in 0..60_usize,
        ) {
            let mut map = ByKey::encoding_records(Codec {
                encode: |value: &u32| value.to_le_bytes().into(),
                decode: |bytes| u32::from_le_bytes(bytes.try_into().unwrap()),
            });
            let mut plain = BTreeMap::new();
            let mut copied = None;
            for (at, (key, value)) in steps.into_iter().enumerate() {
                if at == copied_at {
                    copied = Some((map.clone(), list(&map)));
                }
                match value {
                    Some(value) => prop_assert_eq!(map.insert(&key, value), plain.insert(key.clone(), value)),
                    None => prop_assert_eq!(map.remove(&key), plain.remove(&key)),
                }
                prop_assert_eq!(map.get(&key), plain.get(&key));
            }
            let plain: Vec<(Key, u32)> = plain.into_iter().collect();
            prop_assert_eq!(&list(&map), &plain);
            let resources: Vec<Resource> = map.resources().cloned().collect();
            let mut wanted: Vec<Resource> = plain.iter().map(|(key, _)| key.resource.clone()).collect();
            wanted.dedup();
            prop_assert_eq!(resources, wanted);
            for resource in ["pods", "jobs.batch", "_records"].map(Resource::fixed) {
                prop_assert_eq!(map.count(&resource), map.of(&resource, None).count());
                for namespace in [None, Some(""), Some("a"), Some("bb")] {
                    let found: Vec<Key> = map.of(&resource, namespace).map(|(place, _)| place.key()).collect();
                    let is_in = |key: &&Key| key.resource == resource && namespace.is_none_or(|it| key.namespace == it);
                    let wanted: Vec<Key> = plain.iter().map(|(key, _)| key).filter(is_in).cloned().collect();
                    prop_assert_eq!(found, wanted);
                }
            }
            if let Some((copy, before)) = copied {
                prop_assert_eq!(list(&copy), before);
            }
        }
    }
}
