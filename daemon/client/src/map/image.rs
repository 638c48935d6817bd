//! Which build an image name stands for, so that all tasks run it and a rebuilt image makes its results outdated.

use super::MapArgs;
use super::preflight::Preflight;
use crate::connection::JSON;
use crate::target::Query;
use crate::workflow::client::Client;
use crate::workflow::watch::printable;
use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Deserialize)]
pub struct Image {
    /// Stands for the image in keys. Empty while no node has it.
    #[serde(skip)]
    pub id: String,
    /// Ids by architecture. Empty for a name with a digest.
    pub builds: BTreeMap<String, String>,
    /// `None` if no node that has the image answers.
    pub entrypoint: Option<Vec<String>>,
}

/// What the nodes know of the image now.
pub async fn look_up(client: &Client, name: &str) -> Result<Image> {
    let path = format!("/gaggle/v1/namespaces/{}/image-builds", client.namespace);
    let mut image: Image = serde_json::from_value(
        client.connection.get(&Query::default().with("name", name).on(&path), JSON).await?,
    )?;
    if name.contains("sha256:") {
        image.id = name.into();
    } else if !image.builds.is_empty() {
        image.id = serde_json::to_string(&image.builds)?;
    }
    Ok(image)
}

/// Has a node pull the image if none has it. A misspelt name fails here, before anything is uploaded.
pub async fn resolve(client: &Client, args: &MapArgs, preflight: &Preflight<'_>) -> Result<Image> {
    let name = &args.image;
    let is_complete =
        |image: &Image| !image.id.is_empty() && (image.entrypoint.is_some() || !args.keep_entrypoint);
    let mut image = look_up(client, name).await?;
    if !is_complete(&image) {
        preflight.pull().await?;
        image = look_up(client, name).await?;
    }
    ensure!(!image.id.is_empty(), "no node reports the image {name}; see `gaggle image ls`");
    if args.keep_entrypoint {
        image.entrypoint.as_ref().with_context(|| {
            format!("no node tells the entrypoint of {name}; upgrade gaggle on the nodes")
        })?;
    } else if let Some(skipped) = image.entrypoint.as_ref().filter(|words| !args.command.starts_with(words)) {
        eprintln!(
            "the image's entrypoint ({}) is skipped; --keep-entrypoint runs the command through it",
            printable(&skipped.join(" "))
        );
    }
    Ok(image)
}
