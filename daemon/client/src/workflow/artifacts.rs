//! `cp`: downloads and unpacks a workflow's output artifacts, or the results of `gaggle map`.

use super::{items, say, text, tree};
use crate::target::check_name;
use anyhow::{Context, Result, bail, ensure};
use axum::http::Method;
use futures::TryStreamExt;
use gaggle_base::platform::to_path;
use gaggle_client_base::platform;
use gaggle_client_base::volume::{Progress, walk};
use gaggle_client_base::workflow::{Client, WORKFLOWS, is_finished, task_list};
use gaggle_map::Fetched;
use serde_json::Value;
use std::io::{BufReader, Seek, Write};
use std::path::{Path, PathBuf};

#[derive(clap::Args, Debug)]
pub(super) struct CpArgs {
    workflow: String,
    directory: PathBuf,
    /// Only artifacts of this name
    #[arg(long, value_name = "NAME")]
    artifact_name: Option<String>,
    /// Only artifacts of this node
    #[arg(long, value_name = "ID")]
    node_id: Option<String>,
    /// Only artifacts of this template
    #[arg(long, value_name = "NAME")]
    template_name: Option<String>,
    /// The subdirectory for each artifact; {templateName} is also available
    #[arg(long, default_value = "{namespace}/{workflowName}/{nodeId}/outputs/{artifactName}")]
    path: String,
}

pub(super) async fn run(client: &Client, args: CpArgs) -> Result<()> {
    let name = client.resolve(WORKFLOWS, &args.workflow).await?;
    let (workflow, mut copied) = (client.get(WORKFLOWS, &name).await?, 0);
    if task_list(&workflow).is_some() {
        return results(client, &workflow, &args.directory).await;
    }
    let mut elsewhere = Vec::new();
    for node in tree::nodes(&workflow).filter(|node| node["type"] == "Pod") {
        for artifact in items(&node["outputs"]["artifacts"]) {
            let template = node["templateName"]
                .as_str()
                .or(node["templateRef"]["template"].as_str())
                .unwrap_or("inline");
            let parts = [
                ("{namespace}", client.namespace.as_str(), &None),
                ("{workflowName}", &name, &None),
                ("{nodeId}", text(&node["id"]), &args.node_id),
                ("{templateName}", template, &args.template_name),
                ("{artifactName}", text(&artifact["name"]), &args.artifact_name),
            ];
            let is_wanted = parts
                .iter()
                .all(|(_, value, wanted)| wanted.as_deref().is_none_or(|wanted| wanted == *value));
            if let Some(place) =
                [&artifact["s3"], &artifact["gcs"]].into_iter().find(|place| place["bucket"].is_string())
            {
                elsewhere
                    .extend(is_wanted.then(|| format!("{}/{}", text(&place["bucket"]), text(&place["key"]))));
                continue;
            }
            let Some(blob) = artifact["s3"]["key"].as_str().filter(|_| is_wanted) else { continue };
            parts.iter().map(|part| part.1).chain([blob]).try_for_each(check_name)?;
            let below = parts.iter().fold(args.path.clone(), |path, (tag, value, _)| {
                path.replace(tag, &to_path(value.as_bytes()).to_string_lossy())
            });
            let dir = args.directory.join(below);
            let saved =
                download(client, &format!("{}/artifacts/{blob}", client.path(WORKFLOWS, &name)?), &dir).await;
            say(saved.with_context(|| format!("cannot save an artifact in {}", dir.display()))?.display())?;
            copied += 1;
        }
    }
    if let Some(first) = elsewhere.first() {
        bail!(
            "artifacts in buckets were not copied ({}, such as {first}): use the bucket's own client",
            elsewhere.len()
        );
    }
    ensure!(copied > 0, "{name} has no matching output artifact");
    Ok(())
}

async fn results(client: &Client, workflow: &Value, directory: &Path) -> Result<()> {
    let progress = Progress::new(0);
    let Fetched { total, missing, unchecked } =
        gaggle_map::fetch(client, workflow, directory, &progress).await?;
    progress.finish()?;
    let name = text(&workflow["metadata"]["name"]);
    let advice = match is_finished(workflow) {
        true => format!("`gaggle workflow get {name}` says why"),
        false => format!("repeat this after `gaggle workflow wait {name}`"),
    };
    ensure!(missing == 0, "{missing} of {total} results are missing; {advice}");
    ensure!(
        unchecked == 0,
        "{unchecked} of {total} results were not copied, since their inputs in a volume may have changed; repeat the run's \
         `gaggle map` command, which checks that"
    );
    Ok(())
}

async fn download(client: &Client, path: &str, dir: &Path) -> Result<PathBuf> {
    // `create_dir_all` fails on a new path that ends in `/.`.
    let dir = &dir.components().collect::<PathBuf>();
    platform::create_dir_all(dir)?;
    let (mut archive, work) = (tempfile::tempfile_in(dir)?, tempfile::tempdir_in(dir)?);
    let mut content = client.connection.stream(Method::GET, path, "*/*").await?;
    while let Some(part) = content.try_next().await? {
        archive.write_all(&part)?;
    }
    archive.rewind()?;
    let root = gaggle_base::unpack::unpack(BufReader::new(archive), &work.path().join("artifact"))?;
    // The container chose this name, so it must not replace a file of the user's.
    let target = dir.join(root.file_name().unwrap_or_default());
    ensure!(
        target.symlink_metadata().is_err(),
        "{} exists: remove it, or choose another directory",
        target.display()
    );
    std::fs::rename(root, &target)?;
    let name = Path::new(target.file_name().unwrap_or_default());
    let files = if target.is_symlink() { Vec::new() } else { walk(&target)? };
    let paths: Vec<_> = files.iter().map(|file| name.join(&file.relative)).collect();
    platform::give_to_invoker(dir, paths.iter().map(PathBuf::as_path))?;
    Ok(target)
}
