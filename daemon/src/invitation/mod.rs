//! Invitations: codes that a host exchanges for the cluster key.
//!
//! `record` is what the cluster stores, `host` answers an invitee, and `invitee` asks and keeps the result.

mod host;
pub(crate) mod invitee;
mod record;

pub(crate) use host::Host;
pub(crate) use record::{AccountTerms, COLLECTION};
pub(crate) use record::{Invitation, Terms};

use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Request {
    /// Random, and the same in each attempt of one machine, so that those count as one use.
    ticket: [u8; 16],
    is_guest: bool,
}

#[derive(Serialize, Deserialize)]
enum Answer {
    Granted { key: [u8; 32], account: Option<Account> },
    Refused(String),
    TryAgain(String),
}

/// A guest's user, whose namespace has the same name.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Account {
    pub name: String,
    pub token: String,
}
