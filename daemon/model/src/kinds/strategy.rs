//! How requests about a kind's objects are dealt with, where Kubernetes' kinds differ from each other.

/// What may be done with the objects of a kind, in the words of Kubernetes' authorization.
const EVERYTHING: &[&str] =
    &["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];
/// The same where objects are deleted by name alone.
pub(super) const BY_NAME: &[&str] = &["create", "delete", "get", "list", "patch", "update", "watch"];

/// What becomes of the objects that a deleted one owns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Propagation {
    /// They follow after it.
    Background,
    /// They go first.
    Foreground,
    /// They stay.
    Orphan,
}

/// One kind's rules for requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Strategy {
    /// The verbs that are served, as discovery lists them.
    pub verbs: &'static [&'static str],
    /// Whether a `PUT` need not say which revision it replaces.
    pub updates_unconditionally: bool,
    /// Whether a `PUT` makes the object that it does not find.
    pub creates_on_update: bool,
    /// Whether a deletion is answered with the object that is gone, and not with a `Status`.
    pub returns_deleted: bool,
    /// What becomes of dependents when neither the request nor a finalizer says it.
    pub propagation: Propagation,
    /// What a client is told that left this open; empty: nothing.
    pub propagation_warning: &'static str,
    /// The field whose changes `metadata.generation` counts; empty: objects have no such number.
    pub(crate) counted: &'static str,
    /// What whoever writes an object is told whose promise nobody keeps here; empty: nothing.
    pub(crate) unheeded: &'static str,
}

impl Strategy {
    /// That of most kinds.
    pub(crate) const USUAL: Self = Self {
        verbs: EVERYTHING,
        updates_unconditionally: true,
        creates_on_update: false,
        returns_deleted: false,
        propagation: Propagation::Background,
        propagation_warning: "",
        counted: "",
        unheeded: "",
    };
    /// That of kinds whose objects are replaced only by who says which revision he has read.
    pub(crate) const CONDITIONAL: Self = Self { updates_unconditionally: false, ..Self::USUAL };
    /// That of kinds whose deleted objects are shown once more.
    pub(crate) const SHOWN_DELETED: Self = Self { returns_deleted: true, ..Self::USUAL };
    /// That of kinds whose objects a `PUT` also makes.
    pub(crate) const MADE_BY_PUT: Self = Self { creates_on_update: true, ..Self::USUAL };

    /// The same where `metadata.generation` counts the changes of this field.
    pub(crate) const fn counting(self, field: &'static str) -> Self {
        Self { counted: field, ..self }
    }

    /// The same where nobody does what the objects ask for: `told` says so.
    pub(crate) const fn unheeded(self, told: &'static str) -> Self {
        Self { unheeded: told, ..self }
    }
}
