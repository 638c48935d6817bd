//! Rules for the voter set and for group membership.
//!
//! They are pure: each returns a decision and its reason. They use no clock (time is an argument), no network and no Raft; the
//! caller carries out the decision.

pub mod assembly;
pub mod attempts;
pub mod consent;
pub mod founding;
pub mod lease;
pub mod resume;
pub mod roster;
mod steadiness;
mod tenure;
mod voters;

pub use steadiness::{Steadiness, SteadinessRules};
pub use tenure::{Own, Tenure, TenureRules, Theirs};
pub use voters::{Candidate, Input, Need, VoterChange, VoterRules, next_change, size_for};
