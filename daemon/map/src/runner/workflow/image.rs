//! Which build an image name stands for, so that all tasks run it and a rebuilt image makes its results outdated.

use super::preflight::Preflight;
use super::private_image;
use crate::cluster::Api;
use crate::inputs::registry::{NeedsLogin, Registry};
use crate::plan::{Identity, Image};
use crate::runner::trial::Memo;
use anyhow::{Context, Result, anyhow, ensure};
use gaggle_client_base::connection::JSON;
use gaggle_client_base::query::Query;
use gaggle_sched::scheduler::repository;
use std::time::Duration;
use tokio::time::timeout;

/// For a registry. Firewalls often drop packets silently.
const ANSWERS_WITHIN: Duration = Duration::from_secs(6);

/// What the nodes know of the image now.
pub(crate) async fn look_up(Api { client, .. }: Api<'_>, name: &str) -> Result<Image> {
    let path = format!("/gaggle/v1/namespaces/{}/image-builds", client.namespace);
    let path = Query::default().with("name", name).on(&path);
    let mut image: Image = serde_json::from_value(client.connection.get(&path, JSON).await?)?;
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

/// Has a node pull the image if none has it, or if its tag has moved. A misspelt name fails here, before anything is uploaded.
/// A known build that cannot be had is returned without an entrypoint.
pub(crate) async fn resolve(api: Api<'_>, preflight: &Preflight<'_>) -> Result<Image> {
    let name = &api.spec.program.image;
    let is_complete = |image: &Image| !image.id.is_empty() && image.entrypoint.is_some();
    let mut image = look_up(api, name).await?;
    // The nodes that have it may be off.
    image.entrypoint = image.entrypoint.take().or_else(|| Memo::of_entrypoint(api.spec, &image).recall());
    if is_complete(&image) {
        image = follow_tag(api, preflight, image).await?;
    } else {
        match preflight.pull().await {
            Ok(()) => image = look_up(api, name).await?,
            // Stored results outlive their image.
            Err(error) if !image.id.is_empty() && !api.spec.program.keep_entrypoint => {
                api.events.note(format!("only stored results can be used: {error:#}"));
                return Ok(image);
            }
            Err(error) => return Err(error),
        }
    }
    ensure!(!image.id.is_empty(), "no node reports the image {name}; see `gaggle image ls`");
    let entrypoint = image.entrypoint.as_ref();
    let entrypoint = entrypoint
        .with_context(|| format!("no node tells the entrypoint of {name}; upgrade gaggle on the nodes"))?;
    Memo::of_entrypoint(api.spec, &image).remember(entrypoint);
    warn_of_missing_build(api, &image).await?;
    Ok(image)
}

/// Returns the image after the nodes have pulled what the registry has now. A user's own build stays.
async fn follow_tag(api: Api<'_>, preflight: &Preflight<'_>, mut image: Image) -> Result<Image> {
    let name = &api.spec.program.image;
    if image.pulled.is_empty() {
        return Ok(image);
    }
    let repository = repository(name);
    let tag = name[repository.len()..].strip_prefix(':').unwrap_or("latest");
    let answer = timeout(ANSWERS_WITHIN, Registry::of(repository).digest_of(tag)).await;
    let digest = match answer.unwrap_or_else(|_| Err(anyhow!("it gave no answer"))) {
        Ok(digest) => digest,
        Err(error) => {
            // A node's Docker may be set up to send a login without TLS.
            let is_proven =
                image.pulled.iter().all(|architecture| image.unproven_build(architecture).is_none());
            if error.is::<NeedsLogin>() && is_proven && private_image::pull_again(api).await? {
                return look_up(api, name).await;
            }
            let why = error.root_cause();
            api.events.note(format!(
                "using the cluster's build of {name}, since its registry cannot be asked: {why}"
            ));
            return Ok(image);
        }
    };
    for architecture in image.pulled.clone() {
        let nodes = api.nodes(Some(format!("kubernetes.io/arch={architecture}"))).await?;
        if image.has_digest(&architecture, &digest) || !nodes.iter().flatten().any(|node| node.selected) {
            continue;
        }
        if let Some(id) = image.unproven_build(&architecture)
            && !timeout(ANSWERS_WITHIN, Registry::of(repository).digest_of(id))
                .await
                .is_ok_and(|known| known.is_ok())
        {
            api.events.note(format!(
                "using the cluster's build of {name}, which its registry does not have; `docker pull` on this node replaces it"
            ));
            continue;
        }
        api.events.note(format!("the registry has a new build of {name}; pulling it"));
        preflight.pull_again(&architecture).await?;
        image = look_up(api, name).await?;
        if !image.has_digest(&architecture, &digest) {
            private_image::pull_again(api).await?;
            image = look_up(api, name).await?;
        }
        ensure!(
            image.has_digest(&architecture, &digest),
            "the registry has a new build of {name}, {digest}, but no {architecture} node got it. Run `docker pull {name}` \
             on one, or choose a build with --image {repository}@DIGEST"
        );
    }
    Ok(image)
}

/// The tasks pin the image's builds, so nodes of another architecture run none.
async fn warn_of_missing_build(api: Api<'_>, image: &Image) -> Result<()> {
    let name = &api.spec.program.image;
    for [built, lacking] in [["amd64", "arm64"], ["arm64", "amd64"]] {
        if image.builds.contains_key(built)
            && !image.builds.contains_key(lacking)
            && let Some(nodes) = api.nodes(Some(format!("kubernetes.io/arch={lacking}"))).await?
            && let count @ 1.. = nodes.iter().filter(|node| node.selected).count()
        {
            api.events.warn(format!(
                "the cluster has {name} only for {built}. To use its {count} {lacking} node(s), build or pull the \
                 image on one of them"
            ));
        }
    }
    Ok(())
}

/// Compares the image that tasks have run with the present one.
pub(crate) async fn check_rebuild(api: Api<'_>, before: &Image) {
    let name = &api.spec.program.image;
    let Ok(now) = look_up(api, name).await else { return };
    if before
        .builds
        .iter()
        .any(|(architecture, id)| now.builds.get(architecture).is_some_and(|new| new != id))
    {
        api.events.note(format!(
            "{name} was rebuilt during the run; all results are from the build that the run began with"
        ));
    }
}
