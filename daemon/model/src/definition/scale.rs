//! Field paths of the `scale` subresource.

/// Where an object's scale stands in it, as JSON pointers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Paths {
    /// The desired count: a CRD's `specReplicasPath`.
    pub replicas: String,
    /// The observed count: a CRD's `statusReplicasPath`.
    pub seen: String,
    /// A text; for kinds without one it is made of `spec.selector`.
    pub selector: Option<String>,
}
