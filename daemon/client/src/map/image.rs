//! Which build an image name stands for, so that a rebuilt image makes its results outdated.

use super::MapArgs;
use super::workflow::resources;
use crate::connection::JSON;
use crate::run::started;
use crate::target::Query;
use crate::workflow::client::Client;
use crate::workflow::text;
use anyhow::{Context, Result};
use axum::http::Method;
use serde_json::json;

/// `None` while no node has the image.
pub async fn known_id(client: &Client, image: &str) -> Result<Option<String>> {
    if image.contains("sha256:") {
        return Ok(Some(image.into()));
    }
    let path = format!("/gaggle/v1/namespaces/{}/image-builds", client.namespace);
    let answer = client.connection.get(&Query::default().with("name", image).on(&path), JSON).await?;
    let builds = &answer["builds"];
    Ok(builds.as_object().is_some_and(|builds| !builds.is_empty()).then(|| builds.to_string()))
}

/// Has a node pull the image if none has it. A misspelt name fails here, before anything is uploaded.
pub async fn id(client: &Client, args: &MapArgs) -> Result<String> {
    let image = &args.image;
    if let Some(id) = known_id(client, image).await? {
        return Ok(id);
    }
    eprintln!("no node has {image} yet; pulling it");
    let container =
        json!({"name": "pull", "image": image, "command": ["sh", "-c", ":"], "resources": resources(args)});
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"generateName": "map-pull-"},
        "spec": {"restartPolicy": "Never", "containers": [container]},
    });
    let (connection, pods) = (&client.connection, format!("/api/v1/namespaces/{}/pods", client.namespace));
    let pod = connection.write(Method::POST, &pods, JSON, &pod).await?;
    let name = text(&pod["metadata"]["name"]);
    let pulled = started(connection, &pods, name).await;
    connection.write(Method::DELETE, &format!("{pods}/{name}"), JSON, &json!({})).await?;
    pulled.with_context(|| {
        format!("cannot get the image {image}: build it on a node, or use `gaggle image load`")
    })?;
    known_id(client, image)
        .await?
        .with_context(|| format!("no node reports the image {image}; see `gaggle image ls`"))
}
