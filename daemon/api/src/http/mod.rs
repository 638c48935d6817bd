//! HTTP plumbing: the TLS listener, authentication, request parsing and content negotiation.

pub(crate) mod auth;
pub(crate) mod body;
pub(crate) mod encoding;
pub(crate) mod negotiate;
pub(crate) mod page;
pub(crate) mod query;
pub mod serve;
pub(crate) mod target;
pub mod version;
