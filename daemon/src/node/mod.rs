//! Node-local configuration and state: options, data directory, certificates and owner activity.

pub mod datadir;
pub(crate) mod erase;
pub(crate) mod firewall;
pub(crate) mod keys;
pub mod kubeconfig;
pub(crate) mod left;
pub(crate) mod logind;
pub mod options;
pub mod owner;
pub mod pki;
