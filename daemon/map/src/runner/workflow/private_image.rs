//! A pull with the user's own `docker login`. The login goes to one node and into no Secret, which other users could read.

use crate::cluster::Api;
use crate::inputs::docker_login::{self, Login};
use anyhow::{Context, Result, bail};
use axum::body::Body;
use axum::http::{Request, header};
use gaggle_client_base::connection::JSON;
use serde::Deserialize;
use serde_json::json;

/// Enough for a week of the node's heartbeats.
const MAX_ANSWER_BYTES: usize = 1 << 20;

#[derive(Deserialize)]
struct Answer {
    error: Option<String>,
}

/// Tries the user's login after a pull without it has failed with `refusal`.
pub(super) async fn pull(api: Api<'_>, refusal: anyhow::Error) -> Result<()> {
    let image = &api.spec.program.image;
    let registry = docker_login::registry_of(image);
    let failure = format!("cannot get the image {image}");
    let login = docker_login::find(registry).await;
    let login =
        login.with_context(|| format!("{failure} ({refusal:#}), nor use your login for {registry}"))?;
    let Some(login) = login else {
        let advice =
            "run this on the node that has built it, use `gaggle image load`, or for a private image run";
        return Err(refusal.context(format!("{failure}: {advice} `docker login {registry}`")));
    };
    let advice = "check its name and your `docker login`, or run `docker pull` on this node";
    request(api, login, "IfNotPresent").await.with_context(|| format!("{failure} with your login: {advice}"))
}

/// Has the node ask the registry for an image that the cluster has. Returns `false` if the user has no login.
pub(super) async fn pull_again(api: Api<'_>) -> Result<bool> {
    let Some(login) = docker_login::find(docker_login::registry_of(&api.spec.program.image)).await? else {
        return Ok(false);
    };
    request(api, login, "Always").await.map(|()| true)
}

/// `policy` is as a pod's `imagePullPolicy`.
async fn request(Api { client, spec, events, .. }: Api<'_>, login: Login, policy: &str) -> Result<()> {
    let image = &spec.program.image;
    events.note(format!("pulling {image} with your Docker login for {}", docker_login::registry_of(image)));
    let body =
        json!({"name": image, "username": login.username, "password": login.password, "policy": policy});
    let request = Request::post(format!("/gaggle/v1/namespaces/{}/image-pulls", client.namespace))
        .header(header::CONTENT_TYPE, JSON)
        .body(Body::from(body.to_string()))?;
    let response =
        client.connection.send(request).await.context("the node does not take your registry login")?;
    let answer = axum::body::to_bytes(response.into_body(), MAX_ANSWER_BYTES).await?;
    match serde_json::from_slice::<Answer>(&answer)?.error {
        Some(error) => bail!(error),
        None => Ok(()),
    }
}
