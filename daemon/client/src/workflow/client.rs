//! Requests for Argo's kinds in one namespace, and manifests from files or URLs.

use super::{items, text};
use crate::Place;
use crate::connection::{Connection, JSON, RequestError};
use crate::follow;
use crate::manifests::{self, MAX_MANIFEST_BYTES, Manifest, ManifestArgs};
use crate::target::{Query, check_name};
use anyhow::{Context, Result, bail};
use axum::http::Method;
use gaggle_base::web;
use gaggle_workflow::submit::{collection, plural};
use serde_json::Value;
use std::collections::BTreeSet;

pub const WORKFLOWS: &str = "workflows";
/// A table's rows carry the objects without `status.nodes`, which may be large.
const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";

#[derive(Clone)]
pub struct Client {
    pub connection: Connection,
    /// Empty for all namespaces.
    pub namespace: String,
    asked: Option<String>,
}

impl Client {
    pub async fn open(place: &Place, asked: Option<String>) -> Result<Self> {
        Self::on(Connection::open(place).await?, asked)
    }

    pub fn on(connection: Connection, asked: Option<String>) -> Result<Self> {
        let namespace = asked.clone().unwrap_or_else(|| connection.namespace().into());
        check_name(&namespace)?;
        Ok(Self { connection, namespace, asked })
    }

    pub fn within(&self, namespace: &str) -> Self {
        Self { namespace: namespace.into(), ..self.clone() }
    }

    pub fn beside(&self, object: &Value) -> Self {
        self.within(object["metadata"]["namespace"].as_str().unwrap_or(&self.namespace))
    }

    pub fn path(&self, plural: &str, name: &str) -> Result<String> {
        check_name(name)?;
        Ok(format!("{}/{name}", collection(plural, &self.namespace)))
    }

    pub async fn get(&self, plural: &str, name: &str) -> Result<Value> {
        Ok(self.connection.get(&self.path(plural, name)?, JSON).await?)
    }

    /// A workflow without its nodes.
    pub async fn summary(&self, name: &str) -> Result<Value> {
        let table = self
            .connection
            .get(&format!("{}?includeObject=Object", self.path(WORKFLOWS, name)?), TABLE)
            .await?;
        Ok(table["rows"][0]["object"].clone())
    }

    /// Objects without their nodes, the newest first.
    pub async fn list(&self, plural: &str, query: Query) -> Result<Vec<Value>> {
        let table = follow::list(
            &self.connection,
            &collection(plural, &self.namespace),
            &query.with("includeObject", "Object"),
            TABLE,
        )
        .await?;
        let mut objects: Vec<_> = items(&table["rows"]).iter().map(|row| row["object"].clone()).collect();
        objects.sort_by_cached_key(|object| {
            let metadata = &object["metadata"];
            (
                text(&metadata["creationTimestamp"]).to_owned(),
                text(&metadata["resourceVersion"]).parse::<u64>().ok(),
            )
        });
        objects.reverse();
        Ok(objects)
    }

    /// The name itself, or that of the newest object for `@latest`.
    pub async fn resolve(&self, plural: &str, name: &str) -> Result<String> {
        if name != "@latest" {
            return Ok(name.into());
        }
        let objects = self.list(plural, Query::default()).await?;
        let newest = objects
            .first()
            .with_context(|| format!("there are no {plural} in the namespace {}", self.namespace))?;
        Ok(text(&newest["metadata"]["name"]).into())
    }

    pub async fn create(&self, object: &Value, query: Query) -> Result<Value, RequestError> {
        let path =
            collection(plural(text(&object["kind"])).unwrap_or(WORKFLOWS), &self.beside(object).namespace);
        self.connection.write(Method::POST, &query.on(&path), JSON, object).await
    }

    pub async fn patch(&self, plural: &str, name: &str, patch: &Value) -> Result<Value> {
        Ok(self
            .connection
            .write(Method::PATCH, &self.path(plural, name)?, "application/merge-patch+json", patch)
            .await?)
    }

    /// The manifests of one of Argo's kinds, or of all four. Others are skipped with a warning.
    pub async fn read(&self, sources: &[String], wanted: Option<&str>) -> Result<Vec<Manifest>> {
        let mut found = Vec::new();
        for source in sources {
            if source.starts_with("http://") || source.starts_with("https://") {
                let fetched = async {
                    let mut body = web::download(source, &[]).await?;
                    web::read_beyond(&mut body, MAX_MANIFEST_BYTES as usize).await
                };
                let bytes = fetched.await.with_context(|| format!("cannot download {source}"))?;
                manifests::check_size(&bytes).with_context(|| source.clone())?;
                manifests::parse(bytes, source, &mut found)?;
            } else {
                found.extend(ManifestArgs::of(source.into()).read()?);
            }
        }
        let is_wanted = |manifest: &Manifest| {
            plural(manifest.kind()).is_some_and(|plural| wanted.is_none_or(|wanted| wanted == plural))
        };
        let others: Vec<_> = found.extract_if(.., |manifest| !is_wanted(manifest)).collect();
        if found.is_empty() {
            let kinds: BTreeSet<_> = others.iter().map(|other| format!("{:?}", other.kind())).collect();
            let instead = if kinds.is_empty() {
                String::new()
            } else {
                format!(
                    ", only the kind {}: check the spelling of `kind`",
                    Vec::from_iter(kinds).join(" and ")
                )
            };
            bail!("found no {} in {}{instead}", wanted.unwrap_or(WORKFLOWS), sources.join(", "));
        }
        for other in others {
            eprintln!(
                "Warning: skipped the {} in {}: create it with `gaggle apply -f`",
                other.kind(),
                other.source
            );
        }
        for manifest in &mut found {
            manifests::settle_namespace(manifest, self.asked.as_deref(), &self.namespace)?;
        }
        Ok(found)
    }
}
