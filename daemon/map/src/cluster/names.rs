//! Lists of names. Their cost does not depend on the size of the objects, which for a Workflow grows with its tasks.

use crate::manifest::pod::LABEL;
use anyhow::Result;
use gaggle_client_base::follow;
use gaggle_client_base::json::{items, text};
use gaggle_client_base::query::Query;
use gaggle_client_base::workflow::{Client, WORKFLOWS};
use gaggle_workflow::names::COMPLETED;
use gaggle_workflow::submit::collection;
use std::collections::BTreeMap;

const METADATA: &str = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";

/// The Workflows that use a volume, and whether each has finished.
pub(crate) async fn workflows(client: &Client, volume: &str) -> Result<BTreeMap<String, bool>> {
    let query = Query::default().with("labelSelector", format!("{LABEL}={volume}"));
    let path = collection(WORKFLOWS, &client.namespace);
    let list = follow::list(&client.connection, &path, &query, METADATA).await?;
    let all = items(&list["items"]).iter().map(|item| &item["metadata"]);
    Ok(all.map(|it| (text(&it["name"]).to_owned(), it["labels"][COMPLETED] == "true")).collect())
}

/// Of the objects at this path.
pub(crate) async fn all(client: &Client, path: &str) -> Result<Vec<String>> {
    follow::names(&client.connection, path, &Query::default(), METADATA).await
}
