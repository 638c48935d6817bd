//! An invitation as the cluster stores it: a ConfigMap in `kube-system`, without any secret. Pure.

use gaggle_client::attendees::Limits;
use gaggle_gossip::identity::{ClusterKey, InvitationCode};
use gaggle_sched::state::Key;
use k8s_openapi::api::core::v1::ConfigMap;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(crate) const COLLECTION: &str = "/api/v1/namespaces/kube-system/configmaps";
const NAME_PREFIX: &str = "gaggle-invitation-";

/// The code is derived from these, so editing them only breaks it.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Terms {
    /// In seconds since 1970.
    pub(crate) expires: i64,
    pub(crate) uses: u16,
    /// `None` in an invitation for hosts.
    pub(crate) account: Option<AccountTerms>,
    /// The ID of the key that it was made with.
    pub cluster: String,
    /// Keeps a revoked code from coming back with the same number and terms.
    pub(crate) salt: u64,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct AccountTerms {
    pub limits: Limits,
    pub seconds: u64,
}

pub(crate) struct Invitation {
    pub number: u16,
    pub terms: Terms,
    /// The terms as they are stored.
    text: String,
    /// The hashes of the tickets that have redeemed it, in order.
    pub(crate) used: Vec<String>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unusable {
    #[error("the invitation has expired: ask for a new one")]
    Expired,
    #[error("the invitation is used up: ask for a new one")]
    UsedUp,
    #[error("the invitation is for guests: add --guest")]
    ForGuests,
    #[error("the invitation is for a host: pass --guest=false, or ask for one for guests")]
    ForHosts,
}

impl Invitation {
    pub(crate) fn new(number: u16, terms: Terms) -> Self {
        Self { number, text: json!(terms).to_string(), terms, used: Vec::new() }
    }

    pub(crate) fn name(number: u16) -> String {
        format!("{NAME_PREFIX}{number:04}")
    }

    pub(crate) fn key(number: u16) -> Key {
        Key::of::<ConfigMap>("kube-system", &Self::name(number))
    }

    /// `None` for any other ConfigMap.
    pub(crate) fn of(object: &Value) -> Option<Self> {
        let number = object["metadata"]["name"].as_str()?.strip_prefix(NAME_PREFIX)?.parse().ok()?;
        let text = object["data"]["terms"].as_str()?.to_owned();
        let used = object["data"]["used"].as_str().unwrap_or_default().lines().map(str::to_owned).collect();
        Some(Self { number, terms: serde_json::from_str(&text).ok()?, text, used })
    }

    pub(crate) fn to_object(&self) -> Value {
        let data = json!({"terms": self.text, "used": self.used.join("\n")});
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": Self::name(self.number)}, "data": data})
    }

    /// `None` if a rekey has ended it.
    pub(crate) fn code(&self, key: &ClusterKey) -> Option<InvitationCode> {
        (self.terms.cluster == key.cluster_id()).then(|| InvitationCode::derive(key, self.number, &self.text))
    }

    pub(crate) fn has_expired(&self, now: i64) -> bool {
        self.terms.expires <= now
    }

    /// The user and namespace of the guest with this place in [`Self::used`].
    pub(crate) fn account_name(&self, index: usize) -> String {
        format!("guest-{:04}-{}", self.number, index + 1)
    }

    /// Counts a use, unless this ticket has one. Returns its place in [`Self::used`].
    pub(crate) fn redeem(&mut self, ticket: &str, is_guest: bool, now: i64) -> Result<usize, Unusable> {
        match (self.terms.account.is_some(), is_guest) {
            _ if self.has_expired(now) => return Err(Unusable::Expired),
            (true, false) => return Err(Unusable::ForGuests),
            (false, true) => return Err(Unusable::ForHosts),
            _ => {}
        }
        if let Some(index) = self.used.iter().position(|used| used == ticket) {
            return Ok(index);
        }
        if self.used.len() >= usize::from(self.terms.uses) {
            return Err(Unusable::UsedUp);
        }
        self.used.push(ticket.to_owned());
        Ok(self.used.len() - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invitation_keeps_to_its_terms_and_a_retry_is_no_further_use() {
        let key = ClusterKey::from_bytes([1; 32]);
        let terms = Terms { expires: 100, uses: 2, account: None, cluster: key.cluster_id(), salt: u64::MAX };
        let mut made = Invitation::new(7, terms);
        assert_eq!(made.redeem("a", true, 0), Err(Unusable::ForHosts));
        assert_eq!(["a", "b"].map(|ticket| made.redeem(ticket, false, 99)), [Ok(0), Ok(1)]);

        let mut object = made.to_object();
        let mut stored = Invitation::of(&object).unwrap();
        assert_eq!(["b", "c"].map(|ticket| stored.redeem(ticket, false, 99)), [Ok(1), Err(Unusable::UsedUp)]);
        assert_eq!(stored.redeem("a", false, 100), Err(Unusable::Expired));
        assert!(stored.code(&key).is_some() && stored.code(&key) == made.code(&key));
        assert_eq!(stored.code(&ClusterKey::from_bytes([2; 32])), None);

        object["data"]["terms"] = made.text.replace(":100", ":999").into();
        assert_ne!(Invitation::of(&object).unwrap().code(&key), made.code(&key));
    }
}
