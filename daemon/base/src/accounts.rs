//! ServiceAccount token requests: the agent makes them and the API signs them.

/// A ServiceAccount, and what its token does not outlive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    /// The namespace of the account, and of the bound object.
    pub namespace: String,
    /// The ServiceAccount's name.
    pub name: String,
    /// Tells the account from a later one of the same name.
    pub uid: String,
    /// The object whose deletion invalidates the token, if any.
    pub bound: Option<BoundTo>,
}

/// An object in the ServiceAccount's namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "mirrors Kubernetes' BoundObjectReference")]
pub struct BoundTo {
    pub kind: String,
    pub name: String,
    pub uid: String,
}

/// A token that is wanted; whoever writes it down has it signed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenSpec {
    /// The account that the token authenticates as.
    pub account: Account,
    /// The `aud` claim; empty means the API itself.
    pub audiences: Vec<String>,
    /// The token's lifetime.
    pub seconds: u32,
}

/// Signs the tokens that pods are given.
pub trait PodTokens: Send + Sync + 'static {
    /// Returns a new bearer token.
    fn sign(&self, request: &TokenSpec) -> String;
}
