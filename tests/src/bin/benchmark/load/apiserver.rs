//! Kubernetes' own API server before etcd: the peer that does for a write what gaggle does, and is asked in the same words.

use super::etcd::Etcd;
use super::writes::{Side, processes, when_up};
use anyhow::{Context, Result};
use gaggle_lab::bench::{Bench, Desktop, Running};
use kube::{Client, Config};
use std::path::Path;

const NAME: &str = "kube-apiserver";
const PORT: u16 = 7443;
/// Good for one server, in a network that nothing reaches from outside the bench.
const TOKEN: &str = "load";

/// Starts one on this desktop, before the member of `etcd` that is there.
pub(super) fn start(desktop: &Desktop, binary: &Path, etcd: &Etcd) -> Result<Running> {
    desktop.start(&format!(
        "mkdir '{dir}' && cd '{dir}' && echo {TOKEN},load,load,system:masters > tokens && openssl genrsa -out key && \
         exec '{}' --etcd-servers {} --secure-port {PORT} --advertise-address {} --cert-dir . \
         --token-auth-file tokens --authorization-mode RBAC --service-cluster-ip-range 10.96.0.0/16 \
         --service-account-issuer load --service-account-key-file key --service-account-signing-key-file key > log 2>&1",
        binary.display(),
        etcd.client(desktop),
        desktop.address(),
        dir = desktop.dir().join(NAME).display(),
    ))
}

pub(super) async fn side(bench: &Bench, desktop: &Desktop, etcd: &Etcd) -> Result<Side> {
    let mut config =
        Config::new(format!("https://{}:{PORT}", desktop.address()).parse().context("an address")?);
    // Its certificate is one that it made up for itself.
    config.accept_invalid_certs = true;
    config.auth_info.token = Some(TOKEN.into());
    let client = Client::try_from(config)?;
    let first_write = async || {
        let pids = [processes(bench, NAME, ""), etcd.pids(bench)].concat();
        let side = Side::kubernetes(NAME, pids, client.clone());
        side.write("ready").await.map(|()| side)
    };
    when_up(NAME, first_write).await
}
