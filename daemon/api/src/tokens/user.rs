//! Authenticated users, their built-in groups, and static bearer tokens.

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// Whoever is in this group may do everything, whatever the store holds or lacks.
pub(crate) const MASTERS: &str = "system:masters";
/// Everybody who has shown who it is.
pub(crate) const AUTHENTICATED: &str = "system:authenticated";
/// Everybody else.
pub(crate) const UNAUTHENTICATED: &str = "system:unauthenticated";
pub(crate) const ANONYMOUS: &str = "system:anonymous";

/// Who a token belongs to, in the words of Kubernetes' authorization.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    pub(crate) name: String,
    pub(crate) groups: Vec<String>,
    /// Empty where the name says it all.
    pub(crate) uid: String,
    /// What else is known, such as the pod that asks.
    pub(crate) extra: BTreeMap<String, Vec<String>>,
}

impl User {
    /// As reviews show it.
    pub(crate) fn to_info(&self) -> Value {
        let mut info = json!({"username": self.name, "groups": self.groups});
        if !self.uid.is_empty() {
            info["uid"] = self.uid.as_str().into();
        }
        if !self.extra.is_empty() {
            info["extra"] = json!(self.extra);
        }
        info
    }
}

/// Knows the users by their tokens.
pub trait Authenticate: Send + Sync + 'static {
    /// The user of a token, in a time that tells nothing about the tokens that are known.
    fn authenticate(&self, token: &str) -> Option<User>;
}

/// A fixed set of tokens, kept as digests.
pub struct Tokens(Vec<([u8; 32], User)>);

impl Tokens {
    pub(crate) fn new<T: AsRef<str>>(tokens: impl IntoIterator<Item = (T, User)>) -> Self {
        let digest = |token: &str| Sha256::digest(token.as_bytes()).into();
        Self(tokens.into_iter().map(|(token, user)| (digest(token.as_ref()), user)).collect())
    }
}

impl Authenticate for Tokens {
    fn authenticate(&self, token: &str) -> Option<User> {
        let given: [u8; 32] = Sha256::digest(token.as_bytes()).into();
        // Every known token is compared in full: neither position nor common prefix shows in the time.
        let mut found = None;
        for (known, user) in &self.0 {
            let difference = known.iter().zip(given).fold(0, |sum, (a, b)| sum | (a ^ b));
            if std::hint::black_box(difference) == 0 {
                found = Some(user);
            }
        }
        found.cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_token_opens() {
        let groups = vec!["system:masters".into()];
        let user = User { name: "admin".into(), groups, ..User::default() };
        let tokens = Tokens::new([("secret", user.clone())]);
        assert_eq!(tokens.authenticate("secret"), Some(user));
        for wrong in ["", "secre", "secret ", "secrets", "SECRET"] {
            assert_eq!(tokens.authenticate(wrong), None, "{wrong:?}");
        }
    }
}
