//! The Rust client `kube`, run inside a desktop's network as a program on that desktop would.

use crate::bench::{Bench, Desktop};
use anyhow::{Context, Result};
use base64::Engine;
use kube::Config;
use kube::config::{KubeConfigOptions, Kubeconfig};
use nix::sched::{CloneFlags, setns};
use std::fs::File;
use std::path::Path;

/// The connection settings in a kubeconfig with one cluster and one user, for clients other than `kube`.
pub struct Credentials {
    pub server: http::Uri,
    pub server_name: String,
    /// The cluster's certificate authority, in PEM.
    pub authority: Vec<u8>,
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

/// Runs a program that is given what it takes to reach the desktop's API. Its runtime lives on one thread, which is in that
/// desktop's network.
pub fn inside<T: Send>(
    bench: &Bench,
    desktop: &Desktop,
    program: impl AsyncFnOnce(Config) -> Result<T> + Send,
) -> Result<T> {
    desktop.make_kubeconfig()?;
    let kubeconfig = Kubeconfig::read_from(desktop.kubeconfig_file())?;
    let namespace = File::open(format!("/run/netns/{}", bench.layout().namespace(desktop.index())))?;
    // It may be there already: whoever comes first installs it for the process.
    let _ = rustls::crypto::ring::default_provider().install_default();
    std::thread::scope(|scope| {
        let program = scope.spawn(|| {
            setns(&namespace, CloneFlags::CLONE_NEWNET).context("entering a desktop's network")?;
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(async {
                let options = KubeConfigOptions::default();
                program(Config::from_custom_kubeconfig(kubeconfig, &options).await?).await
            })
        });
        program.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
