//! `--secret`: files that reach the tasks in a Secret. It has the name of its Workflow or Job, and is deleted with that at the latest.

use super::MapArgs;
use super::results::Target;
use crate::connection::JSON;
use crate::failure::Usage;
use crate::volume::printable;
use anyhow::{Context, Result, ensure};
use axum::http::Method;
use gaggle_client_base::workflow::Client;
use k8s_openapi::ByteString;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::Read;

/// Kubernetes' limit for a Secret.
const MAX_BYTES: u64 = 1 << 20;

/// The contents, by the index of their option.
pub struct Secrets(BTreeMap<String, ByteString>);

impl Secrets {
    pub fn read(args: &MapArgs, target: &Target) -> Result<Self> {
        let mut files = BTreeMap::new();
        let mut room = MAX_BYTES;
        for (index, secret) in args.secret.iter().enumerate() {
            let shown = printable(&secret.file);
            ensure!(
                !target.is_input(&secret.file),
                Usage(format!("{shown} is a --secret, so it cannot be an input"))
            );
            let mut bytes = Vec::new();
            let read = std::fs::File::open(&secret.file)
                .and_then(|file| file.take(room + 1).read_to_end(&mut bytes));
            let length = read.with_context(|| format!("cannot read the secret {shown}"))?;
            room = room
                .checked_sub(length as u64)
                .with_context(|| format!("with {shown}, the secrets exceed 1 MiB"))?;
            files.insert(index.to_string(), ByteString(bytes));
        }
        Ok(Self(files))
    }

    /// The workflow's pods wait for this.
    pub async fn create(&self, client: &Client, workflow: &Value) -> Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        let name = &workflow["metadata"]["name"];
        let owner = json!({"apiVersion": workflow["apiVersion"], "kind": workflow["kind"], "name": name, "uid": workflow["metadata"]["uid"]});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "ownerReferences": [owner]}, "data": self.0});
        client
            .connection
            .write(Method::POST, &collection(client), JSON, &secret)
            .await
            .context("cannot store the secrets")?;
        Ok(())
    }
}

pub async fn delete(client: &Client, workflow: &str) -> Result<()> {
    match client
        .connection
        .write(Method::DELETE, &format!("{}/{workflow}", collection(client)), JSON, &json!({}))
        .await
    {
        Err(error) if !error.is_not_found() => {
            Err(error).with_context(|| format!("cannot delete the Secret {workflow}"))
        }
        _ => Ok(()),
    }
}

fn collection(client: &Client) -> String {
    format!("/api/v1/namespaces/{}/secrets", client.namespace)
}
