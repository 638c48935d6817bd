//! `/gaggle/v1/pause`: pauses or resumes the node that answers.

use crate::node::owner::Pause;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use serde::Deserialize;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;

pub(super) const PATH: &str = "/gaggle/v1/pause";

#[derive(Clone)]
pub(crate) struct PauseState {
    node: String,
    file: PathBuf,
    pub pause: watch::Sender<Pause>,
}

impl PauseState {
    pub(crate) fn load(node: String, file: PathBuf) -> Self {
        Self { node, pause: watch::Sender::new(Pause::load(&file)), file }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    paused: bool,
    seconds: Option<u64>,
}

pub(crate) fn routes(state: PauseState) -> Router {
    Router::new().route(PATH, post(set)).with_state(state)
}

async fn set(
    State(state): State<PauseState>,
    Json(request): Json<Request>,
) -> Result<Json<Value>, (StatusCode, String)> {
    let until = request.seconds.map(|seconds| crate::app::now().0.checked_add(Duration::from_secs(seconds)));
    let until = until
        .transpose()
        .map_err(|_| (StatusCode::BAD_REQUEST, "that pause is too long; leave out --for\n".into()))?;
    let pause = Pause { paused: request.paused, until };
    // Even with a full disk, the owner gets the node back.
    state.pause.send_replace(pause);
    let warning =
        pause.save(&state.file).err().map(|error| format!("a restart of gaggle will undo this: {error:#}"));
    Ok(Json(json!({"node": state.node, "warning": warning})))
}
