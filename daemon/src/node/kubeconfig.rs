//! What kubectl and its relatives need to reach the cluster through one desktop.

use crate::invitation::Account;
use crate::node::pki::{SERVER_NAME, ServerCertificate};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use gaggle_api::tokens::AdminToken;

/// A kubeconfig for `server` (`https://ADDRESS:PORT`). It holds the administrator's token: keep it as the passphrase.
pub(crate) fn render(
    certificate: &ServerCertificate,
    admin: &AdminToken,
    server: &str,
    cluster: &str,
) -> String {
    for_user(certificate, (&format!("gaggle-{cluster}-admin"), admin.expose()), server, cluster, "")
}

/// The same for a guest's account.
pub(crate) fn render_account(
    certificate: &ServerCertificate,
    account: &Account,
    server: &str,
    cluster: &str,
) -> String {
    let [name, token] = [&account.name, &account.token].map(|text| serde_json::json!(text).to_string());
    for_user(certificate, (&name, &token), server, cluster, &format!("    namespace: {name}\n"))
}

fn for_user(
    certificate: &ServerCertificate,
    (user, token): (&str, &str),
    server: &str,
    cluster: &str,
    more_context: &str,
) -> String {
    let authority = STANDARD.encode(certificate.authority().certificate_pem());
    format!(
        "apiVersion: v1
kind: Config
clusters:
- name: gaggle-{cluster}
  cluster:
    server: {server}
    tls-server-name: {SERVER_NAME}
    certificate-authority-data: {authority}
users:
- name: {user}
  user:
    token: {token}
contexts:
- name: gaggle
  context:
    cluster: gaggle-{cluster}
    user: {user}
{more_context}current-context: gaggle
"
    )
}
