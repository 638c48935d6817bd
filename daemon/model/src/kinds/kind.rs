//! One kind as the handlers see it, wherever it comes from.

use super::{Entry, Field, Keeping, Scope, Strategy, Subresource, Twin, extensions, group_version};
use crate::definition;
use crate::schema::{self, Node};
use crate::table::{self, Column, RowObject};
use crate::validate::{self, Problems};
use gaggle_sched::state::{Key, Resource};
use k8s_openapi::jiff::Timestamp;
use k8s_openapi::schemars::SchemaGenerator;
use serde_json::Value;
use std::borrow::Cow;
use std::ops::Deref;

/// What a kind is called, and where and in which parts its objects are had.
pub struct Names {
    /// Empty for the core group.
    pub group: String,
    /// Without the group: `v1`.
    pub version: String,
    /// As in an object's `kind`: `Deployment`.
    pub kind: String,
    /// The kind of a list of its objects.
    pub list: String,
    /// The resource's name in URLs: `deployments`.
    pub plural: String,
    /// In lower case: `deployment`.
    pub singular: String,
    /// Abbreviations that clients accept: `deploy`.
    pub short_names: Vec<String>,
    /// The groups of resources that include it, such as `all`.
    pub categories: Vec<String>,
    /// Whether its objects are in namespaces.
    pub scope: Scope,
    /// Whether its objects are also stored as desired state.
    pub keeping: Keeping,
    /// Its verbs, and its rules for updates and deletion.
    pub strategy: Strategy,
    /// Those that are served below an object's path.
    pub subresources: Vec<Subresource>,
    /// What field selectors may name beside name and namespace.
    pub fields: Vec<Field>,
    /// A table's columns, as `columnDefinitions` holds them.
    pub columns: Vec<Value>,
}

/// One kind of object in one version.
pub struct Kind {
    names: Names,
    of: Of,
}

impl Deref for Kind {
    type Target = Names;

    fn deref(&self) -> &Names {
        &self.names
    }
}

/// Who says what a kind's objects are.
enum Of {
    Entry(&'static Entry),
    Twin(&'static Twin),
    Definition(Box<definition::Version>),
}

impl Kind {
    pub(super) fn of_entry(entry: &'static Entry) -> Self {
        Self { names: Self::names_of(entry), of: Of::Entry(entry) }
    }

    pub(super) fn of_twin(twin: &'static Twin) -> Self {
        Self { names: Self::names_of(&twin.entry), of: Of::Twin(twin) }
    }

    fn names_of(entry: &Entry) -> Names {
        let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        Names {
            group: entry.group.into(),
            version: entry.version.into(),
            kind: entry.kind.into(),
            list: format!("{}List", entry.kind),
            plural: entry.plural.into(),
            singular: entry.kind.to_lowercase(),
            short_names: owned(entry.short_names),
            categories: owned(entry.categories),
            scope: entry.scope,
            keeping: entry.keeping,
            strategy: entry.strategy,
            subresources: entry.subresources.to_vec(),
            fields: entry.fields.iter().map(Field::from).collect(),
            columns: entry.columns.iter().map(Column::definition).collect(),
        }
    }

    pub(crate) fn of_definition(names: Names, version: definition::Version) -> Self {
        Self { names, of: Of::Definition(Box::new(version)) }
    }

    /// `deployments.apps`, as errors name it.
    pub fn qualified(&self) -> String {
        Resource::new(&self.group, &self.plural).to_string()
    }

    /// Where the store has its objects.
    pub fn resource(&self) -> Resource {
        let group = match &self.of {
            Of::Twin(twin) => twin.kept_in,
            Of::Entry(_) | Of::Definition(_) => self.group.as_str(),
        };
        Resource::new(group, &self.plural)
    }

    /// The store's key for an object of this kind.
    pub fn key(&self, namespace: &str, name: &str) -> Key {
        Key::new(self.resource(), namespace, name)
    }

    /// `v1` or `apps/v1`.
    pub fn api_version(&self) -> String {
        group_version(&self.group, &self.version)
    }

    /// Whether its objects are in namespaces.
    pub fn is_namespaced(&self) -> bool {
        self.scope == Scope::Namespaced
    }

    /// Whether the subresource is served for this kind.
    pub fn has(&self, subresource: Subresource) -> bool {
        self.subresources.contains(&subresource)
    }

    /// The field that a selector calls so; `None` if it may not name it.
    pub(crate) fn field(&self, label: &str) -> Option<Field> {
        match label {
            "metadata.name" | "metadata.namespace" => Some(Field::at(label)),
            label => self.fields.iter().find(|field| field.label == label).cloned(),
        }
    }

    /// Whether it has this group and kind, in any version.
    pub fn is(&self, group: &str, kind: &str) -> bool {
        self.group == group && self.kind == kind
    }

    /// What somebody's definition says of the kind; `None` for those of the table.
    pub fn definition(&self) -> Option<&definition::Version> {
        self.by().err()
    }

    /// The table's entry, or whose definition it is.
    fn by(&self) -> Result<&'static Entry, &definition::Version> {
        match &self.of {
            Of::Entry(entry) => Ok(*entry),
            Of::Twin(twin) => Ok(&twin.entry),
            Of::Definition(version) => Err(version),
        }
    }

    /// Whether objects have a `metadata.generation`.
    pub fn counts_generations(&self) -> bool {
        self.definition().is_some() || !self.strategy.counted.is_empty()
    }

    /// Whether a change is one that `metadata.generation` counts.
    pub fn is_new_generation(&self, before: &Value, after: &Value) -> bool {
        if !self.counts_generations() {
            return false;
        }
        if self.definition().is_none() {
            return before.get(self.strategy.counted) != after.get(self.strategy.counted);
        }
        // Whatever its definer called it is what is wished for.
        let beside = ["apiVersion", "kind", "metadata"];
        let is_beside =
            |field: &str| beside.contains(&field) || (field == "status" && self.has(Subresource::Status));
        let fields = |object: &Value| object.as_object().cloned().unwrap_or_default();
        let (before, after) = (fields(before), fields(after));
        let mut names = before.keys().chain(after.keys()).filter(|field| !is_beside(field));
        names.any(|field| before.get(field) != after.get(field))
    }

    /// Whether a request about the whole object leaves its status as it is.
    pub fn keeps_status_apart(&self) -> bool {
        self.definition().is_none() || self.has(Subresource::Status)
    }

    /// The type of its objects.
    pub fn node(&self) -> Option<Node<'_>> {
        match self.by() {
            Ok(entry) => schema::of(entry.group, entry.version, entry.kind),
            Err(version) => version.node(),
        }
    }

    /// Adds the schema of the Kubernetes type, and tells its name; `None` for a kind that people defined.
    pub(crate) fn describe(&self, generator: &mut SchemaGenerator) -> Option<String> {
        self.by().ok().map(|entry| (entry.schema)(generator))
    }

    pub(crate) fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        match self.by() {
            Ok(entry) => table::cells(entry.columns, object, now),
            Err(version) => version.cells(&version.shown(self, object), now),
        }
    }

    /// A table of objects; `metadata` is that of the list.
    pub fn table<'a>(
        &self,
        objects: impl IntoIterator<Item = &'a Value>,
        metadata: Value,
        with: RowObject,
        now: Timestamp,
    ) -> Value {
        let row =
            |object| table::row(self.cells(object, now), object, with, || self.shown(object).into_owned());
        table::whole(self.columns.clone().into(), objects.into_iter().map(row).collect(), metadata)
    }

    /// Fills in what a new object starts with, such as its status.
    pub fn begin(&self, object: &mut Value) {
        match self.by() {
            Ok(entry) => (entry.begin)(object),
            Err(version) => version.begin(object),
        }
    }

    /// Sets the defaults of unset fields.
    pub fn default(&self, object: &mut Value) {
        match self.by() {
            Ok(entry) => (entry.default)(object),
            Err(version) => version.default(object),
        }
    }

    /// Checks the content of an object that is to be stored; `before` is the stored one.
    pub fn validate(&self, object: &Value, before: Option<&Value>, problems: &mut Problems) {
        if let (Of::Twin(twin), None) = (&self.of, before) {
            (twin.validate_new)(object, problems);
        }
        match self.by() {
            Ok(entry) => {
                (entry.validate)(object, problems);
                if let Some(before) = before {
                    (entry.validate_update)(object, before, problems);
                }
            }
            Err(version) => version.validate(object, before, problems),
        }
        if super::vertical::is_built_in(self) {
            validate::vertical::autoscaler(object, problems);
        }
    }

    /// Whether a request about the status alone has the whole object checked, since its definer has a say in statuses.
    pub fn validates_status(&self) -> bool {
        self.definition().is_some()
    }

    pub(crate) fn check_name(&self, name: &str) -> Result<(), String> {
        match self.by() {
            Ok(entry) => (entry.name)(name),
            Err(_) => validate::subdomain(name),
        }
    }

    /// Checks the metadata of an object that is to be stored.
    pub fn check_metadata(&self, object: &Value, problems: &mut Problems) {
        validate::metadata::check(|name| self.check_name(name), object, problems);
    }

    /// Adds a problem if `prefix` is not a valid `metadata.generateName` for this kind.
    pub fn check_generate_name(&self, prefix: &str, problems: &mut Problems) {
        validate::metadata::check_generate_name(|name| self.check_name(name), prefix, problems);
    }

    /// Round-trips the object through its Kubernetes type, which drops unknown fields. For a CRD's kind, only the metadata.
    pub fn decode(&self, object: &Value) -> Result<Value, String> {
        match self.by() {
            Ok(entry) => (entry.decode)(object),
            Err(version) => version.decode(object),
        }
    }

    /// A stored object as this version shows it: of a kind with several versions it may have been stored in another one.
    pub fn shown<'a>(&self, object: &'a Value) -> Cow<'a, Value> {
        match &self.of {
            Of::Entry(_) => Cow::Borrowed(object),
            Of::Twin(twin) => Cow::Owned((twin.shown)(object.clone())),
            Of::Definition(version) => version.shown(self, object),
        }
    }

    /// An object of this version as it is stored.
    pub fn stored(&self, object: Value) -> Value {
        match &self.of {
            Of::Entry(_) => object,
            Of::Twin(twin) => (twin.stored)(object),
            Of::Definition(version) => version.stored(object),
        }
    }

    /// What clients should be told of a write of this kind.
    pub fn warnings(&self, object: &Value) -> Vec<String> {
        match self.by() {
            Err(version) => version.warnings(),
            Ok(_) if self.is(extensions::GROUP, extensions::KIND) => definition::warnings(object),
            Ok(entry) if entry.strategy.unheeded.is_empty() => Vec::new(),
            Ok(entry) => vec![entry.strategy.unheeded.to_owned()],
        }
    }
}
