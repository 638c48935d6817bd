//! ServiceAccount token requests: the agent makes them and the API signs them.

/// A ServiceAccount, and what its token does not outlive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    pub bound: Option<BoundTo>,
}

/// An object in the ServiceAccount's namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BoundTo {
    pub kind: String,
    pub name: String,
    pub uid: String,
}

/// A token that is wanted; whoever writes it down has it signed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenSpec {
    pub account: Account,
    pub audiences: Vec<String>,
    pub seconds: u32,
}

/// Signs the tokens that pods are given.
pub trait PodTokens: Send + Sync + 'static {
    fn sign(&self, request: &TokenSpec) -> String;
}
