//! Node-local configuration and state: options, data directory, certificates and owner activity.

pub(crate) mod datadir;
pub(crate) mod erase;
pub(crate) mod firewall;
pub(crate) mod keys;
pub(crate) mod kubeconfig;
pub(crate) mod left;
pub(crate) mod logind;
pub(crate) mod options;
pub(crate) mod owner;
pub(crate) mod pki;
