//! The credentials in a kubeconfig.

use anyhow::{Context, Result};
use base64::Engine;
use kube::config::Kubeconfig;
use std::path::Path;

/// The connection settings in a kubeconfig with one cluster and one user, for clients other than `kube`.
pub struct Credentials {
    pub(crate) server: http::Uri,
    pub(crate) server_name: String,
    /// The cluster's certificate authority, in PEM.
    pub authority: Vec<u8>,
    /// The user's bearer token.
    pub token: String,
}

impl Credentials {
    /// Parses a kubeconfig that `gaggle kubeconfig` wrote.
    pub fn read(file: &Path) -> Result<Self> {
        let config = Kubeconfig::read_from(file)?;
        let missing = |field: &str| format!("{} has no {field}", file.display());
        let cluster = config.clusters.into_iter().find_map(|named| named.cluster);
        let cluster = cluster.with_context(|| missing("cluster"))?;
        let authority =
            cluster.certificate_authority_data.with_context(|| missing("certificate authority"))?;
        // Serializing exposes the token without a dependency on the crate that wraps it.
        let user = serde_json::to_value(config.auth_infos.into_iter().find_map(|named| named.auth_info))?;
        Ok(Self {
            server: cluster.server.with_context(|| missing("server"))?.parse()?,
            server_name: cluster.tls_server_name.with_context(|| missing("tls-server-name"))?,
            authority: base64::engine::general_purpose::STANDARD.decode(authority)?,
            token: user["token"].as_str().with_context(|| missing("token"))?.to_owned(),
        })
    }
}
