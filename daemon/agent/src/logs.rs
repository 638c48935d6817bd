//! Target resolution for log requests, and logs in Kubernetes' format.

use super::engine::{Engine, LogQuery, RunState};
use super::identity::{Observed, PodId, Role};
use super::planner::status_of;
use super::spec::find_container;
use futures::StreamExt;
use gaggle_base::pods::{ByteStream, LogOptions, StreamError};
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use k8s_openapi::jiff::Timestamp;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The id of the container whose log is requested. Errors use Kubernetes' wording.
pub(crate) fn target(
    wanted: Option<&Pod>,
    pod: &PodId,
    containers: &BTreeMap<String, Observed>,
    status: Option<&PodStatus>,
    options: &LogOptions,
) -> Result<String, StreamError> {
    let spec = wanted.and_then(|pod| pod.spec.as_ref());
    let name = match options.container.as_str() {
        "" => spec
            .and_then(|spec| spec.containers.first())
            .map(|container| container.name.clone())
            .unwrap_or_default(),
        name => name.to_owned(),
    };
    let in_spec = spec.is_some_and(|spec| find_container(spec, &name).is_some());
    let role = Role::Container(name.clone());
    let mut found: Vec<_> = containers.values().filter(|observed| observed.role == role).collect();
    if !in_spec && found.is_empty() {
        return Err(StreamError::BadRequest(format!("container {name} is not valid for pod {}", pod.name)));
    }
    found.retain(|observed| observed.state != RunState::Created);
    found.sort_by_key(|observed| observed.restart_count);
    let newest = found.pop();
    if options.previous {
        // During a restart's back-off, the newest container is the one that exited.
        let waits = waiting(status, &name).is_some();
        let previous = if waits { newest } else { found.pop() };
        return previous.map(|observed| observed.id.clone()).ok_or_else(|| {
            let pod = &pod.name;
            StreamError::BadRequest(format!(
                "previous terminated container \"{name}\" in pod \"{pod}\" not found"
            ))
        });
    }
    match newest {
        Some(observed) => Ok(observed.id.clone()),
        None if has_ended(status, &name) || has_ended(wanted.and_then(|pod| pod.status.as_ref()), &name) => {
            let pod = &pod.name;
            Err(StreamError::BadRequest(format!(
                "container \"{name}\" in pod \"{pod}\" was removed from its node before its log was stored"
            )))
        }
        None => {
            let reason = waiting(status, &name).unwrap_or("ContainerCreating");
            let pod = &pod.name;
            let hint = match reason {
                "ErrImagePull" | "ImagePullBackOff" => "trying and failing to pull image",
                reason => reason,
            };
            Err(StreamError::BadRequest(format!(
                "container \"{name}\" in pod \"{pod}\" is waiting to start: {hint}"
            )))
        }
    }
}

fn has_ended(status: Option<&PodStatus>, name: &str) -> bool {
    status.and_then(|status| status_of(status, name)?.state.as_ref()?.terminated.as_ref()).is_some()
}

fn waiting<'s>(status: Option<&'s PodStatus>, name: &str) -> Option<&'s str> {
    let status = status_of(status?, name)?;
    status.state.as_ref()?.waiting.as_ref()?.reason.as_deref()
}

/// Opens the log.
pub(crate) fn open(
    engine: &Arc<dyn Engine>,
    id: &str,
    options: &LogOptions,
    now: Timestamp,
) -> Result<ByteStream, StreamError> {
    let since_time = match options.since_time.as_deref().filter(|time| !time.is_empty()) {
        Some(text) => Some(text.parse::<Timestamp>().map_err(|error| {
            StreamError::BadRequest(format!("sinceTime \"{text}\" is not an RFC 3339 time: {error}"))
        })?),
        None => None,
    };
    let ago = options.since_seconds.and_then(|seconds| i64::try_from(seconds).ok());
    let since_s = ago.map(|ago| now.as_second().saturating_sub(ago)).or(since_time.map(Timestamp::as_second));
    let query = LogQuery {
        follow: options.follow,
        timestamps: options.timestamps,
        tail_lines: options.tail_lines,
        since_s,
    };
    let logs = engine.logs(id, &query).map(|part| part.map_err(std::io::Error::other));
    let Some(limit) = options.limit_bytes else { return Ok(logs.boxed()) };
    let limited = logs.scan(limit, |left, part| {
        let part = part.map(|mut bytes| {
            bytes.truncate(usize::try_from(*left).unwrap_or(usize::MAX));
            *left -= bytes.len() as u64;
            bytes
        });
        // An empty chunk signals that the limit is reached.
        let over = part.as_ref().is_ok_and(Vec::is_empty);
        futures::future::ready((!over).then_some(part))
    });
    Ok(limited.boxed())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_removed_container_is_not_reported_as_starting() {
        let ended = json!({"name": "main", "state": {"terminated": {"exitCode": 0}}});
        let pod =
            json!({"spec": {"containers": [{"name": "main"}]}, "status": {"containerStatuses": [ended]}});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let id = PodId { namespace: "default".into(), name: "p".into(), uid: "u".into() };
        let error = target(Some(&pod), &id, &BTreeMap::new(), None, &LogOptions::default()).unwrap_err();
        assert!(error.to_string().contains("was removed"), "{error}");
    }
}
