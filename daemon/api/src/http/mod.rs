//! HTTP plumbing: the TLS listener, authentication, request parsing and content negotiation.

pub mod auth;
pub mod body;
pub mod encoding;
pub mod negotiate;
pub mod page;
pub mod query;
pub mod serve;
pub mod target;
pub mod version;
