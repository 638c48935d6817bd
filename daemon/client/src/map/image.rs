//! Which build an image name stands for, so that all tasks run it and a rebuilt image makes its results outdated.

use super::MapArgs;
use super::identity::Identity;
use super::preflight::{Preflight, count_nodes};
use crate::connection::JSON;
use crate::target::Query;
use crate::workflow::watch::printable;
use anyhow::{Result, ensure};
use gaggle_client_base::workflow::Client;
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
    /// For comparing it with the image on another cluster.
    #[serde(default, rename = "digests")]
    pub identity: Identity,
}

impl Image {
    /// Says nothing if the command names the entrypoint itself.
    pub fn tell_skipped_entrypoint(&self, args: &MapArgs) {
        if let Some(words) =
            self.entrypoint.as_ref().filter(|words| !args.keep_entrypoint && !args.command.starts_with(words))
        {
            let entrypoint = printable(&words.join(" "));
            eprintln!(
                "the image's entrypoint ({entrypoint}) is skipped; --keep-entrypoint runs the command through it"
            );
        }
    }
}

/// What the nodes know of the image now.
pub async fn look_up(client: &Client, name: &str) -> Result<Image> {
    let path = format!("/gaggle/v1/namespaces/{}/image-builds", client.namespace);
    let mut image: Image = serde_json::from_value(
        client.connection.get(&Query::default().with("name", name).on(&path), JSON).await?,
    )?;
    if let Some(at) = name.find("sha256:") {
        image.id = name.into();
        image.identity = Identity::of_digest(&name[at..]);
    } else if !image.builds.is_empty() {
        image.id = serde_json::to_string(&image.builds)?;
        let mut identity = Identity::of_builds(image.builds.values().map(String::as_str));
        identity.add_digests_from(&image.identity);
        image.identity = identity;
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
    ensure!(is_complete(&image), "no node tells the entrypoint of {name}; upgrade gaggle on the nodes");
    image.tell_skipped_entrypoint(args);
    warn_of_missing_build(client, args, &image).await?;
    Ok(image)
}

/// The tasks pin the image's builds, so nodes of another architecture run none.
async fn warn_of_missing_build(client: &Client, args: &MapArgs, image: &Image) -> Result<()> {
    for [built, lacking] in [["amd64", "arm64"], ["arm64", "amd64"]] {
        if image.builds.contains_key(built)
            && !image.builds.contains_key(lacking)
            && let count @ 1.. = count_nodes(client, args, lacking).await?
        {
            eprintln!(
                "Warning: the cluster has {} only for {built}. To use its {count} {lacking} node(s), build or pull the \
                 image on one of them",
                args.image
            );
        }
    }
    Ok(())
}
