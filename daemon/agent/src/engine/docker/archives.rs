//! `docker save`, `docker load` and `docker commit`, streamed and without a time limit.
//!
//! Docker is silent while it prepares or unpacks an archive, for a time that grows with the image. These
//! calls therefore fail only when the engine also stops answering pings.

use super::{Docker, translate};
use crate::engine::{Engine, EngineError, Extension};
use bollard::models::{ContainerConfig, ContainerCreateBody, HostConfig};
use bollard::query_parameters::{CommitContainerOptions, ImportImageOptions, UploadToContainerOptions};
use futures::{StreamExt, TryStreamExt};
use gaggle_base::pods::ByteStream;
use hyper::body::Bytes;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// bollard requires a limit.
const UNLIMITED: Duration = Duration::from_secs(365 * 24 * 3600);
const PING_EVERY: Duration = Duration::from_secs(30);
/// The containerd store reports an unusable image with this line of ordinary progress.
const UNPACK_ERROR: &str = "Error unpacking image";

/// Returns when the engine has stopped answering.
async fn unresponsive(docker: &Docker) -> EngineError {
    loop {
        tokio::time::sleep(PING_EVERY).await;
        if let Err(error) = docker.client.ping().await {
            return docker.error(error);
        }
    }
}

pub(super) fn export(docker: &Docker, image: &str) -> ByteStream {
    // By query parameter: a name with slashes is not one path segment.
    let parts = docker.client.clone().with_timeout(UNLIMITED).export_images(&[image]);
    let parts = parts.map_ok(Vec::from).map_err(io::Error::other);
    let docker = docker.clone();
    let mut parts = parts.boxed().take_until(Box::pin(async move { unresponsive(&docker).await }));
    let ending_with_error = futures::stream::poll_fn(move |cx| {
        let part = parts.poll_next_unpin(cx);
        part.map(|part| part.or_else(|| parts.take_result().map(|error| Err(io::Error::other(error)))))
    });
    ending_with_error.boxed()
}

pub(super) async fn load(docker: &Docker, archive: ByteStream) -> Result<Vec<String>, EngineError> {
    // bollard reports a failing body like a failing engine.
    let broken = Arc::new(OnceLock::new());
    let noted = broken.clone();
    let archive = archive.map_ok(Bytes::from).inspect_err(move |error| drop(noted.set(error.to_string())));
    let options = ImportImageOptions { quiet: true, ..Default::default() };
    let client = docker.client.clone().with_timeout(UNLIMITED);
    let lines = client.import_image_stream(options, archive, None).map_err(docker.error_of());
    let lines = lines.map_ok(|line| line.stream.unwrap_or_default()).try_collect::<Vec<_>>();
    let lines = tokio::select! {
        lines = lines => lines,
        error = unresponsive(docker) => Err(error),
    };
    let lines = lines.map_err(|error| match broken.get() {
        Some(why) => EngineError::Refused(format!("the archive broke off: {why}")),
        None => error,
    })?;
    let names: Vec<_> = lines.iter().filter_map(|line| translate::loaded_name(line)).collect();
    let Some(failure) = lines.iter().find(|line| line.starts_with(UNPACK_ERROR)) else { return Ok(names) };
    for name in &names {
        if let Err(error) = docker.remove_image(name).await {
            tracing::warn!(%error, name, "failed to remove an image that Docker could not unpack");
        }
    }
    Err(EngineError::Refused(failure.trim().to_owned()))
}

pub(super) async fn extend(docker: &Docker, extension: Extension, name: &str) -> Result<(), EngineError> {
    let Extension { base, files, variables, scratch } = extension;
    let config =
        docker.client.inspect_image(&base).await.map_err(docker.error_of())?.config.unwrap_or_default();
    // Docker creates no container without a command.
    let has_command = config.entrypoint.iter().chain(&config.cmd).any(|words| !words.is_empty());
    let body = ContainerCreateBody {
        image: Some(base),
        cmd: (!has_command).then(|| vec!["sh".to_owned()]),
        env: Some(variables),
        host_config: Some(HostConfig { network_mode: Some("none".to_owned()), ..Default::default() }),
        ..Default::default()
    };
    docker.remove(&scratch).await?;
    let id = docker.create_from(&scratch, body).await?;
    let client = docker.client.clone().with_timeout(UNLIMITED);
    let commit = async {
        let options = UploadToContainerOptions { path: "/".to_owned(), ..Default::default() };
        client
            .upload_to_container(&id, Some(options), bollard::body_try_stream(files.map_ok(Bytes::from)))
            .await?;
        let (repo, tag) = name.rsplit_once(':').unwrap_or((name, "latest"));
        let options = CommitContainerOptions {
            container: Some(id.clone()),
            repo: Some(repo.to_owned()),
            tag: Some(tag.to_owned()),
            ..Default::default()
        };
        client.commit_container(options, ContainerConfig::default()).await.map(drop)
    };
    tokio::select! {
        committed = commit => committed.map_err(docker.error_of()),
        error = unresponsive(docker) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::routing::{any, post};
    use std::sync::Mutex;

    const SLOW: Duration = Duration::from_millis(1500);

    /// A mock engine that is slower than the client's limit for ordinary calls. It echoes a loaded archive as
    /// progress lines, and records unknown requests.
    async fn slow_engine() -> (Docker, Arc<Mutex<Vec<String>>>) {
        let requests = Arc::new(Mutex::new(Vec::new()));
        let seen = requests.clone();
        let load = async |body: String| {
            tokio::time::sleep(SLOW).await;
            body.lines()
                .map(|line| serde_json::json!({"stream": line}).to_string() + "\n")
                .collect::<String>()
        };
        let save = async || {
            tokio::time::sleep(SLOW).await;
            "archive"
        };
        let router = axum::Router::new()
            .route("/version", any(async || r#"{"ApiVersion": "1.41"}"#))
            .route("/v1.41/images/load", post(load))
            .route("/v1.41/images/get", any(save))
            .fallback(move |method: hyper::Method, uri: hyper::Uri| {
                seen.lock().unwrap().push(format!("{method} {}", uri.path()));
                async { "[]" }
            });
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let host = format!("tcp://{}", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, router).into_future());
        let mut docker = Docker::connect(Some(&host)).await.unwrap();
        docker.client.set_timeout(Duration::from_secs(1));
        (docker, requests)
    }

    fn archive(text: &str) -> ByteStream {
        futures::stream::iter([Ok(text.into())]).boxed()
    }

    #[tokio::test]
    async fn saving_and_loading_may_take_longer_than_other_calls() {
        let (docker, _) = slow_engine().await;
        assert_eq!(docker.export("big:1").try_concat().await.unwrap(), b"archive");
        assert_eq!(docker.load(archive("Loaded image: big:1")).await.unwrap(), ["big:1"]);
    }

    #[tokio::test]
    async fn a_bad_archive_is_not_blamed_on_the_engine_and_leaves_no_image() {
        let (docker, requests) = slow_engine().await;
        let cut = archive("x").chain(futures::stream::iter([Err(io::Error::other("peer lost"))])).boxed();
        assert_eq!(
            docker.load(cut).await,
            Err(EngineError::Refused("the archive broke off: peer lost".into()))
        );
        let error = docker.load(archive("Loaded image: big:1\nError unpacking image big:1: no blob")).await;
        assert!(error.unwrap_err().to_string().contains("no blob"));
        assert_eq!(*requests.lock().unwrap(), ["DELETE /v1.41/images/big:1"]);
    }
}
