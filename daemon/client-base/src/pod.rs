//! The start and end of one container of a pod. A cluster may have added others.

use crate::connection::Connection;
use crate::follow::follow_one;
use crate::json::text;
use anyhow::{Context, Result, bail};
use serde_json::Value;
use std::ops::ControlFlow;

/// Reasons to wait that need a person.
const STUCK: [&str; 7] = [
    "ErrImagePull",
    "ImagePullBackOff",
    "ErrImageNeverPull",
    "InvalidImageName",
    "CreateContainerConfigError",
    "CreateContainerError",
    "RunContainerError",
];

fn status_of<'a>(pod: &'a Value, container: &str) -> &'a Value {
    let mut all = pod["status"]["containerStatuses"].as_array().into_iter().flatten();
    all.find(|status| status["name"] == container).unwrap_or(&Value::Null)
}

/// How the container, or else the pod, has ended.
pub fn end_of(pod: &Value, container: &str) -> Option<Value> {
    let status = &pod["status"];
    let container = status_of(pod, container);
    let end = container["state"].get("terminated").or(container["lastState"].get("terminated"));
    end.or((status["phase"] == "Failed").then_some(status)).cloned()
}

/// Waits until a container has started, and tells once why its pod is not scheduled.
pub async fn started(
    connection: &Connection,
    pods: &str,
    name: &str,
    container: &str,
    tell: impl Fn(String),
) -> Result<()> {
    let mut has_told = false;
    follow_one(connection, pods, name, |pod| {
        let pod = pod.context("the pod was deleted")?;
        let state = &status_of(pod, container)["state"];
        if state.get("running").is_some() || end_of(pod, container).is_some() {
            return Ok(ControlFlow::Break(()));
        }
        let reason = text(&state["waiting"]["reason"]);
        if STUCK.contains(&reason) {
            bail!("{reason}: {}", text(&state["waiting"]["message"]));
        }
        let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        if let Some(why) = conditions.find(|condition| condition["reason"] == "Unschedulable" && !has_told) {
            tell(format!("waiting: {}", text(&why["message"])));
            has_told = true;
        }
        Ok(ControlFlow::Continue(()))
    })
    .await
}
