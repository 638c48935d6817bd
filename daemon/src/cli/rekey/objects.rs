//! The objects that hold something of the old key: copies of the certificate authority, and tokens in Secrets.

use crate::node::pki::Authority;
use anyhow::Result;
use gaggle_api::tokens::SigningKey;
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_gossip::identity::ClusterKey;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// ConfigMaps, each with its entry for the authority.
const AUTHORITIES: [(&str, &str); 2] =
    [("kube-root-ca.crt", "ca.crt"), ("extension-apiserver-authentication", "client-ca-file")];

pub(crate) async fn renew(connection: &Connection, key: &ClusterKey) -> Result<()> {
    let authority = Authority::of_api(key)?;
    for (name, entry) in AUTHORITIES {
        for map in
            list::<ConfigMap>(connection, &format!("configmaps?fieldSelector=metadata.name%3D{name}")).await?
        {
            let data = json!({entry: authority.certificate_pem()});
            patch(connection, "configmaps", &map.metadata, map.immutable, data).await?;
        }
    }
    let tokens = "secrets?fieldSelector=type%3Dkubernetes.io/service-account-token";
    for secret in list::<Secret>(connection, tokens).await? {
        let token = secret.data.as_ref().and_then(|data| data.get("token"));
        if token.is_some_and(|token| SigningKey::of(key).verify(&String::from_utf8_lossy(&token.0)).is_none())
        {
            // The leader fills them in again.
            let data = json!({"token": null, "ca.crt": null});
            patch(connection, "secrets", &secret.metadata, secret.immutable, data).await?;
        }
    }
    Ok(())
}

async fn list<T: DeserializeOwned>(connection: &Connection, query: &str) -> Result<Vec<T>> {
    Ok(serde_json::from_value(connection.get(&format!("/api/v1/{query}"), JSON).await?["items"].take())?)
}

async fn patch(
    connection: &Connection,
    resource: &str,
    metadata: &ObjectMeta,
    is_immutable: Option<bool>,
    data: Value,
) -> Result<()> {
    let [namespace, name] = [&metadata.namespace, &metadata.name].map(|it| it.as_deref().unwrap_or_default());
    if is_immutable == Some(true) {
        eprintln!(
            "Warning: {resource}/{name} in {namespace} is immutable, and no longer works: create it again"
        );
        return Ok(());
    }
    let path = format!("/api/v1/namespaces/{namespace}/{resource}/{name}");
    match connection.patch(&path, &json!({"data": data})).await {
        Err(error) if !error.is_not_found() => Err(error.into()),
        _ => Ok(()),
    }
}
