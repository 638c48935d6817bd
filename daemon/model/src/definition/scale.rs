//! Field paths of the `scale` subresource.

/// Where an object's scale stands in it, as JSON pointers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Paths {
    pub replicas: String,
    pub seen: String,
    /// A text; for kinds without one it is made of `spec.selector`.
    pub selector: Option<String>,
}
