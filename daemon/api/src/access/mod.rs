//! Who may do what: role-based access control, as Kubernetes has it.
//!
//! `attributes` says what a request is about, `rules` whether a rule allows it, `policy` which rules somebody has, all
//! pure; `gate` is the one place through which every request comes in, and `grants` keeps people from handing out what
//! they do not have. `privilege` keeps those who are not administrators from becoming root on a node. Who somebody is was found out before.
//! (Kubernetes, "Authorization Overview" and "Using RBAC Authorization".)

mod attributes;
mod gate;
mod grants;
mod impersonation;
mod policy;
pub(crate) mod privilege;
mod rules;

pub(crate) use crate::tokens::{ANONYMOUS, AUTHENTICATED, MASTERS, UNAUTHENTICATED};
pub(crate) use attributes::Asked;
pub use attributes::Attributes;
pub(crate) use attributes::verb_of;
pub use gate::Location;
pub(crate) use gate::authorize;
pub(crate) use gate::guard;
pub(crate) use grants::check as check_grants;
pub(crate) use grants::is_judged;
pub use policy::{Policy, Verdict};
pub(crate) use policy::{is_master, is_program};

/// Where roles and their bindings are.
pub(crate) const GROUP: &str = "rbac.authorization.k8s.io";

#[cfg(test)]
mod tests;
