//! The store itself: objects by key, their indexes, and the recent history that watches read.

mod apply;
mod load;
mod memory;
mod secrets;

pub(crate) use load::Loaded;

use super::history::History;
use super::recent_txns::RecentTxns;
use super::records;
use super::{Adopted, ByKey, Gaps, Heads, Key, Object, Place, Resource, Revision, Seen, TxnId, resource_of};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;

/// One committed change: what the key held before and holds now.
#[derive(Clone, Debug)]
pub struct Change {
    /// The revision at which it was committed.
    pub revision: Revision,
    /// The object that changed.
    pub key: Key,
    /// `None` if the object was removed.
    pub object: Option<Arc<Object>>,
    /// What was there before, for selectors that an object can fall out of. Not sent to followers, who have it.
    pub previous: Option<Arc<Object>>,
    /// The intent change that came with it, for the documents that every node keeps.
    pub intent: Option<Adopted>,
}

/// History no longer reaches back to the revision that was asked for, or it is of another group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the oldest change still known is {oldest}")]
pub struct Expired {
    /// The history holds only the changes after this revision.
    pub oldest: Revision,
}

/// Everything in a store but its history.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Snapshot {
    pub(crate) revision: Revision,
    /// Each object and internal record, with the revision of its last write.
    pub objects: Vec<(Key, Revision, Value)>,
    pub(crate) adopted: Vec<(Key, Heads)>,
    /// Transactions that were ordered lately, oldest first.
    #[serde(rename = "ordered")]
    pub(crate) recent_txns: Vec<(TxnId, Revision)>,
    #[serde(default)]
    pub(crate) term: u64,
    #[serde(default)]
    pub(crate) gaps: Gaps,
}

/// Which group's order a store holds, and the how-manieth founding of that group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Lineage {
    /// The Raft group's ID.
    pub group: String,
    /// Grows with each recovery of the group.
    pub epoch: u64,
}

/// The right to change a store, until somebody else claims it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim(u64);

/// A consistent copy of a store that shares its content, to be encoded without holding a lock.
#[derive(Clone, Debug)]
pub struct Frozen {
    pub(crate) revision: Revision,
    /// All objects and internal records.
    pub objects: ByKey<Arc<Object>>,
    /// The document heads from which each object was last committed; see [`Store::adopted`].
    pub adopted: ByKey<Arc<Heads>>,
    pub(crate) recent_txns: Vec<(TxnId, Revision)>,
    pub(crate) term: u64,
    pub(crate) gaps: Gaps,
}

/// Objects by key, with indexes by owner and by node.
#[derive(Debug)]
pub struct Store {
    revision: Revision,
    /// Raft's term of the last entry, within the lineage's epoch.
    term: u64,
    /// Whose order this is; `None` until a group is founded or followed. Not part of a snapshot.
    lineage: Option<Lineage>,
    /// See [`Store::generation`].
    generation: u64,
    /// The newest claim, and whether it is this node's own voter that writes.
    claim: u64,
    owned: bool,
    objects: ByKey<Arc<Object>>,
    by_owner: HashMap<String, BTreeSet<Key>>,
    /// Objects without an owner, so that finding those up for adoption is no scan.
    ownerless: ByKey<()>,
    by_node: HashMap<String, BTreeSet<Key>>,
    adopted: ByKey<Arc<Heads>>,
    /// See [`Store::gone_but_adopted`].
    gone: BTreeSet<Key>,
    /// Known to those who vote: what is followed says nothing of it.
    recent_txns: RecentTxns,
    gaps: Gaps,
    history: History,
    record_history: History,
    /// See [`Store::ended_secrets`].
    ended_secrets: u64,
    /// Where the sweep goes on, and the writes since its last step.
    sweep: (Option<Key>, usize),
}

impl Default for Store {
    fn default() -> Self {
        Self::starting_at(Revision::default())
    }
}

impl Store {
    /// An empty store whose first write gets the revision after `revision`.
    pub fn starting_at(revision: Revision) -> Self {
        Self {
            revision,
            term: 0,
            lineage: None,
            generation: 0,
            claim: 0,
            owned: false,
            objects: ByKey::encoding_records(records::CODEC),
            by_owner: HashMap::new(),
            ownerless: ByKey::default(),
            by_node: HashMap::new(),
            adopted: ByKey::default(),
            gone: BTreeSet::new(),
            recent_txns: RecentTxns::default(),
            gaps: Gaps::default(),
            history: History::of_objects(revision),
            record_history: History::of_records(),
            ended_secrets: 0,
            sweep: (None, 0),
        }
    }

    /// As [`Store::from_snapshot`], of what is in memory already: the objects are shared.
    pub fn from_frozen(frozen: Frozen) -> Self {
        let mut store = Self::starting_at(frozen.revision);
        for (place, object) in frozen.objects.slots(None).filter(|(place, _)| !place.resource.is_record()) {
            store.set(&place.key(), Some(object.load()));
        }
        store.objects = frozen.objects;
        store.adopt(frozen.adopted);
        store.recent_txns = frozen.recent_txns.into_iter().collect();
        store.term = frozen.term;
        store.gaps = frozen.gaps;
        store
    }

    /// A full copy of the content, with every object decoded. [`Store::freeze`] is much cheaper.
    pub fn snapshot(&self) -> Snapshot {
        let objects = self.objects.slots(None);
        let adopted = self.adopted.iter();
        Snapshot {
            revision: self.revision,
            objects: objects
                .map(|(place, object)| (place.key(), object.revision(), object.decoded().into_owned()))
                .collect(),
            adopted: adopted.map(|(place, heads)| (place.key(), Heads::clone(heads))).collect(),
            recent_txns: self.recent_txns.list(),
            term: self.term,
            gaps: self.gaps.clone(),
        }
    }

    /// What [`Store::snapshot`] holds, without copying anything of any object.
    pub fn freeze(&self) -> Frozen {
        Frozen {
            revision: self.revision,
            objects: self.objects.clone(),
            adopted: self.adopted.clone(),
            recent_txns: self.recent_txns.list(),
            term: self.term,
            gaps: self.gaps.clone(),
        }
    }

    /// The revision that the store has reached.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The group and epoch whose state this is; `None` until a group is bootstrapped or followed.
    pub fn lineage(&self) -> Option<&Lineage> {
        self.lineage.as_ref()
    }

    /// Whether this is a revision of those who were left behind when the group was founded anew: what was shown of it is
    /// not part of this store.
    pub fn has_lost(&self, revision: Revision) -> bool {
        self.gaps.contain(revision)
    }

    /// The last revision that this store holds of each earlier epoch.
    pub(crate) fn epoch_ends(&self) -> impl Iterator<Item = Revision> {
        self.gaps.starts()
    }

    /// Raft's term of the last entry: of two copies of one lineage, the one of the later term has seen more.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// For whoever applies what a group has ordered, together with the change.
    pub fn set_term(&mut self, term: u64) {
        self.term = term;
    }

    /// Grows when the content was replaced by another lineage's, or by an older state of the same one: a revision
    /// (or a watch) from before means nothing any more, even where the numbers overlap.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Takes the right to write for as long as this node votes: a follower that has not noticed yet must not apply
    /// a change a second time.
    pub(crate) fn own(&mut self) {
        self.claim += 1;
        self.owned = true;
    }

    /// Gives the right back, when this node's group stops.
    pub(crate) fn disown(&mut self) {
        self.claim += 1;
        self.owned = false;
    }

    /// Whether this node's own voter writes.
    pub fn is_owned(&self) -> bool {
        self.owned
    }

    /// Takes the right to write from another follower; `None` while this node votes.
    pub(crate) fn claim(&mut self) -> Option<Claim> {
        if self.owned {
            return None;
        }
        self.claim += 1;
        Some(Claim(self.claim))
    }

    pub(crate) fn is_claimed_by(&self, claim: Claim) -> bool {
        self.claim == claim.0
    }

    /// Puts another store's content in place of this one's. Watches that cannot go on are told `Expired`.
    pub fn replace(&mut self, with: Store, lineage: Lineage) {
        let other_group = self.lineage.as_ref().is_some_and(|old| old.group != lineage.group);
        let back = with.revision < self.revision;
        let generation = self.generation + u64::from(other_group || back);
        let lineage = Some(lineage);
        let ended_secrets = self.ended_secrets + with.ended_secrets + self.secrets_missing_in(&with);
        *self = Self { lineage, generation, ended_secrets, claim: self.claim, owned: self.owned, ..with };
    }

    /// Keeps the content and begins a new order with it, at the start of the lineage's epoch or later. The founding
    /// takes a revision of its own, so that nothing older of the lineage has the same one.
    pub fn found(&mut self, lineage: Lineage) {
        let other_group = self.lineage.as_ref().is_some_and(|old| old.group != lineage.group);
        self.generation += u64::from(other_group);
        let before = self.revision;
        self.revision = before.max(Revision::first_of(lineage.epoch)).next();
        self.gaps.note(before, self.revision);
        self.term = 0;
        self.history = History::of_objects(self.revision);
        self.record_history = History::of_records();
        self.lineage = Some(lineage);
    }

    /// All objects and records. A clone is a cheap snapshot.
    pub fn objects(&self) -> &ByKey<Arc<Object>> {
        &self.objects
    }

    /// The current version of an object or internal record.
    pub fn get(&self, key: &Key) -> Option<&Arc<Object>> {
        self.objects.get(key)
    }

    /// An object as its Kubernetes type; `namespace` is empty for cluster-scoped kinds.
    pub fn get_as<T>(&self, namespace: &str, name: &str) -> Option<Arc<T>>
    where
        T: k8s_openapi::Resource + DeserializeOwned + Send + Sync + 'static,
    {
        self.get(&Key::of::<T>(namespace, name))?.typed()
    }

    /// The objects of a resource, in one namespace or in all, in order of namespace and name.
    pub fn list<'a>(
        &'a self,
        resource: &Resource,
        namespace: Option<&'a str>,
    ) -> impl Iterator<Item = (Key, &'a Arc<Object>)> + use<'a> {
        self.objects.of(resource, namespace).map(|(place, object)| (place.key(), object))
    }

    /// As [`Store::list`], decoded as a Kubernetes type. Objects that do not decode are left out.
    pub fn list_as<T>(&self, namespace: Option<&str>) -> Vec<Arc<T>>
    where
        T: k8s_openapi::Resource + DeserializeOwned + Send + Sync + 'static,
    {
        self.list(&resource_of::<T>(), namespace).filter_map(|(_, object)| object.typed()).collect()
    }

    /// How many objects a resource has.
    pub fn count(&self, resource: &Resource) -> usize {
        self.objects.count(resource)
    }

    /// Every resource that has objects, not counting internal records.
    pub fn resources(&self) -> impl Iterator<Item = &Resource> {
        self.objects.resources().filter(|resource| !resource.is_record())
    }

    /// Keys of the objects that name `owner`, which has this uid, as one of theirs. What is in a namespace owns nothing in
    /// another one, whatever is said there. (Kubernetes, "Owners and Dependents".)
    pub fn owned_by(&self, owner: &Key, uid: &str) -> impl Iterator<Item = &Key> {
        let may_own = |key: &&Key| owner.namespace.is_empty() || owner.namespace == key.namespace;
        self.by_owner.get(uid).into_iter().flatten().filter(may_own)
    }

    /// Keys of the objects of a resource and namespace that name no owner at all, in order of name.
    pub(crate) fn ownerless<'a>(
        &'a self,
        resource: &Resource,
        namespace: &'a str,
    ) -> impl Iterator<Item = Key> + use<'a> {
        self.ownerless.of(resource, Some(namespace)).map(|(place, ())| place.key())
    }

    /// Keys of the objects (pods) whose `spec.nodeName` is `node`.
    pub fn on_node(&self, node: &str) -> impl Iterator<Item = &Key> {
        self.by_node.get(node).into_iter().flatten()
    }

    /// Every name that is some object's `spec.nodeName`.
    pub(crate) fn nodes_in_use(&self) -> BTreeSet<&str> {
        self.by_node.keys().map(String::as_str).collect()
    }

    /// The heads of the intent document that the object was last adopted from; also of deleted objects.
    pub fn adopted(&self, key: &Key) -> Option<&Heads> {
        self.adopted.get(key).map(|heads| &**heads)
    }

    /// Where a reader stands that has seen everything so far.
    pub fn seen(&self) -> Seen {
        Seen { generation: self.generation, revision: self.revision }
    }

    /// The changes after what was seen, oldest first, or `Expired` when history no longer reaches back to it, or the
    /// content was replaced since.
    ///
    /// # Errors
    /// The reader has to begin anew.
    pub fn changes_since(&self, seen: Seen) -> Result<Vec<Arc<Change>>, Expired> {
        match self.generation == seen.generation {
            true => self.changes_after(seen.revision),
            false => Err(Expired { oldest: self.revision }),
        }
    }

    /// The changes after `revision`, oldest first. Unlike [`Store::changes_since`], it does not check the generation.
    pub fn changes_after(&self, revision: Revision) -> Result<Vec<Arc<Change>>, Expired> {
        if revision > self.revision {
            return Err(self.history.expired());
        }
        self.history.after(revision)
    }

    /// Only the keys of [`Store::changes_since`].
    pub(super) fn keys_changed_since(&self, seen: Seen) -> Option<impl Iterator<Item = &Key>> {
        let is_ours = self.generation == seen.generation && seen.revision <= self.revision;
        self.history.keys_after(seen.revision).filter(|_| is_ours)
    }

    /// As [`Store::changes_after`], including the changes of internal records: what a replica needs.
    pub(crate) fn all_changes_after(&self, revision: Revision) -> Result<Vec<Arc<Change>>, Expired> {
        let mut changes = self.changes_after(revision)?;
        changes.extend(self.record_history.after(revision)?);
        changes.sort_by_key(|change| change.revision);
        Ok(changes)
    }

    /// Takes over which transactions were ordered from a store with the same content: every voter must know the same ones,
    /// and a view that only followed knows none.
    pub fn learn_committed(&mut self, from: Store) {
        self.recent_txns = from.recent_txns;
    }

    /// Applies a change that the group has committed: the follower's way in.
    pub fn follow(&mut self, revision: Revision, key: &Key, value: Option<Value>, intent: Option<Adopted>) {
        self.revision = revision;
        let object = value.map(|value| Arc::new(Object::new(revision, value)));
        self.commit(key, object, intent);
        self.trim();
    }

    /// As [`Store::follow`], of a change that another store in this process has made: its object is shared.
    pub fn follow_shared(&mut self, change: &Change) {
        self.revision = change.revision;
        self.commit(&change.key, change.object.clone(), change.intent.clone());
        self.trim();
    }

    /// Objects that something was adopted for, and that are gone, in order of their keys; those after that key.
    pub fn gone_but_adopted(&self, after: Option<&Key>) -> impl Iterator<Item = &Key> {
        let after = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.gone.range::<Key, _>((after, Bound::Unbounded))
    }

    /// Takes over what was adopted for the objects that are there, and for others.
    fn adopt(&mut self, adopted: ByKey<Arc<Heads>>) {
        self.adopted = adopted;
        let keys = self.adopted.iter().filter(|(place, heads)| is_gone(&self.objects, *place, heads));
        self.gone = keys.map(|(place, _)| place.key()).collect();
    }

    /// Keeps [`Store::gone_but_adopted`] true for a key whose object, or what was adopted for it, may have changed.
    fn index_gone(&mut self, key: &Key) {
        match self.adopted.get(key).is_some_and(|heads| is_gone(&self.objects, key, heads)) {
            true => self.gone.insert(key.clone()),
            false => self.gone.remove(key),
        };
    }

    fn commit(&mut self, key: &Key, object: Option<Arc<Object>>, intent: Option<Adopted>) {
        match &intent {
            Some(intent) if intent.heads.is_empty() && object.is_none() => drop(self.adopted.remove(key)),
            Some(intent) => drop(self.adopted.insert(key, Arc::new(intent.heads.clone()))),
            None => {}
        }
        let previous = self.set(key, object.clone());
        self.index_gone(key);
        let change = Change { revision: self.revision, key: key.clone(), object, previous, intent };
        self.ended_secrets += u64::from(change.ends_secret());
        match key.resource.is_record() {
            true => self.record_history.push(Change { previous: None, ..change }),
            false => self.history.push(change),
        }
        self.sweep.1 += 1;
    }

    /// Puts `object` under `key`, keeps the indexes true, and returns what was there.
    fn set(&mut self, key: &Key, object: Option<Arc<Object>>) -> Option<Arc<Object>> {
        let previous = match &object {
            Some(object) => self.objects.insert(key, object.clone()),
            None => self.objects.remove(key),
        };
        if key.resource.is_record() {
            return previous;
        }
        if let Some(previous) = &previous {
            for owner in previous.owner_uids() {
                unindex(&mut self.by_owner, owner, key);
            }
            if let Some(node) = previous.node() {
                unindex(&mut self.by_node, node, key);
            }
        }
        let mut owned = false;
        if let Some(object) = &object {
            for owner in object.owner_uids() {
                owned = true;
                self.by_owner.entry(owner.to_owned()).or_default().insert(key.clone());
            }
            if let Some(node) = object.node() {
                self.by_node.entry(node.to_owned()).or_default().insert(key.clone());
            }
        }
        match object.is_some() && !owned {
            true => self.ownerless.insert(key, ()),
            false => self.ownerless.remove(key),
        };
        previous
    }
}

/// Whether there is no object where something was adopted for one.
fn is_gone<'a>(objects: &ByKey<Arc<Object>>, place: impl Into<Place<'a>>, adopted: &Heads) -> bool {
    !adopted.is_empty() && objects.get(place).is_none()
}

fn unindex(index: &mut HashMap<String, BTreeSet<Key>>, at: &str, key: &Key) {
    if let Some(keys) = index.get_mut(at) {
        keys.remove(key);
        if keys.is_empty() {
            index.remove(at);
        }
    }
}
