//! The images that a write names enter the cluster from the writer's own desktop.

use crate::http::query::{Query, Run};
use crate::state::ApiState;
use gaggle_model::status::ApiError;
use gaggle_sched::images::names;
use serde_json::Value;

/// Bounds the time that one write waits for Docker.
const MAX_IMAGES: usize = 256;

/// Must precede the commit, so that no node starts a pod with another build.
pub(super) async fn enter(
    state: &ApiState,
    query: &Query,
    namespace: &str,
    object: &Value,
) -> Result<(), ApiError> {
    if !query.is_on_node || namespace.is_empty() || query.run()? == Run::Dry {
        return Ok(());
    }
    let images = names::named_in(&object["spec"]);
    if images.len() > MAX_IMAGES {
        return Err(ApiError::bad_request(format!(
            "the object names more than {MAX_IMAGES} images; split it"
        )));
    }
    for image in images {
        state.images.enter(namespace, &image).await.map_err(ApiError::unavailable)?;
    }
    Ok(())
}
