//! Errors as Kubernetes clients read them: a `Status` object with reason, code and details.

use super::apply::{ApplyError, Conflict};
use super::kinds::{self, Kind};
use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use gaggle_base::documents::{DocumentError, Trouble};
use gaggle_base::pods::StreamError;
use gaggle_sched::controller::disruption::Blocked;
use gaggle_sched::state::{Refused, Unavailable};
use serde_json::{Value, json};

pub use crate::problems::Cause;

/// How many seconds a client should wait before it tries again when nobody could order its write.
const RETRY_AFTER_S: u32 = 1;
/// The same for an eviction whose budget is about to be counted.
const UNCOUNTED_S: u32 = 10;

/// A request that failed, and what the client is told.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// The HTTP status.
    pub code: u16,
    /// Kubernetes' `StatusReason`, such as `NotFound`.
    pub reason: &'static str,
    /// The text that clients show to the user.
    pub message: String,
    details: Option<Box<Value>>,
    pub(crate) retry_after_s: Option<u32>,
}

impl ApiError {
    /// An error without details or `Retry-After`.
    pub fn new(code: u16, reason: &'static str, message: impl Into<String>) -> Self {
        Self { code, reason, message: message.into(), details: None, retry_after_s: None }
    }

    /// 400: the request is malformed.
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(400, "BadRequest", message)
    }

    /// 401: the credentials are missing or invalid.
    pub fn unauthorized() -> Self {
        Self::new(401, "Unauthorized", "Unauthorized")
    }

    /// 403 for a request about the named object.
    pub fn forbidden(kind: &Kind, name: &str, why: &str) -> Self {
        Self::new(403, "Forbidden", format!("{} \"{name}\" is forbidden: {why}", kind.qualified()))
            .about(kind, name)
    }

    /// Nothing is made in a namespace that goes. Controllers know it by the cause, and let it be.
    pub fn going(kind: &Kind, name: &str, namespace: &str) -> Self {
        let why =
            format!("unable to create new content in namespace {namespace} because it is being terminated");
        let mut error = Self::forbidden(kind, name, &why);
        if let Some(details) = &mut error.details {
            let message = format!("namespace {namespace} is being terminated");
            details["causes"] = json!([{"reason": "NamespaceTerminating", "message": message, "field": "metadata.namespace"}]);
        }
        error
    }

    /// Somebody may not do something with a resource, which need not be one that is served.
    pub fn forbidden_of(group: &str, resource: &str, name: &str, why: &str) -> Self {
        let subject = match (resource, group) {
            ("", _) => "forbidden".to_owned(),
            (resource, "") => resource.to_owned(),
            (resource, group) => format!("{resource}.{group}"),
        };
        let message = match (resource, name) {
            ("", _) => format!("{subject}: {why}"),
            (_, "") => format!("{subject} is forbidden: {why}"),
            (_, name) => format!("{subject} {name:?} is forbidden: {why}"),
        };
        let mut details = json!({"kind": resource});
        for (field, value) in [("name", name), ("group", group)] {
            if !value.is_empty() {
                details[field] = value.into();
            }
        }
        Self::new(403, "Forbidden", message).with_details(details)
    }

    /// 404 for a path that the API does not serve.
    pub fn no_such_path() -> Self {
        Self::new(404, "NotFound", "the server could not find the requested resource")
    }

    /// 404 for an object that does not exist.
    pub fn not_found(kind: &Kind, name: &str) -> Self {
        Self::new(404, "NotFound", format!("{} \"{name}\" not found", kind.qualified())).about(kind, name)
    }

    /// 405: the path does not support the HTTP method.
    pub fn method_not_allowed() -> Self {
        let message = "the server does not allow this method on the requested resource";
        Self::new(405, "MethodNotAllowed", message)
    }

    /// 406, with the media types that the response could have.
    pub fn not_acceptable(accepted: &str) -> Self {
        let message = format!("only the following media types are accepted: {accepted}");
        Self::new(406, "NotAcceptable", message)
    }

    pub(crate) fn already_exists(kind: &Kind, name: &str) -> Self {
        let message = format!("{} \"{name}\" already exists", kind.qualified());
        Self::new(409, "AlreadyExists", message).about(kind, name)
    }

    /// 409: the write does not fit the object's current state.
    pub fn conflict(kind: &Kind, name: &str, why: &str) -> Self {
        let message = format!("Operation cannot be fulfilled on {} \"{name}\": {why}", kind.qualified());
        Self::new(409, "Conflict", message).about(kind, name)
    }

    /// 409 for a write based on an outdated `resourceVersion`.
    pub fn modified(kind: &Kind, name: &str) -> Self {
        let why =
            "the object has been modified; please apply your changes to the latest version and try again";
        Self::conflict(kind, name, why)
    }

    /// Why something cannot be applied, such as fields that others manage.
    pub fn from_apply(error: ApplyError) -> Self {
        let message = error.to_string();
        let conflicts = match error {
            ApplyError::Conflicts(conflicts) => conflicts.shown,
            ApplyError::Malformed(_) => {
                return Self::bad_request(format!("the object cannot be applied: {message}"));
            }
        };
        let causes: Vec<Value> = conflicts
            .iter()
            .map(|Conflict { with, field }| {
                let message = format!("conflict with {with}");
                json!({"reason": "FieldManagerConflict", "message": message, "field": field})
            })
            .collect();
        Self::new(409, "Conflict", message).with_details(json!({"causes": causes}))
    }

    /// 410: the requested revision is no longer available.
    pub fn expired(why: impl Into<String>) -> Self {
        Self::new(410, "Expired", why)
    }

    /// 413 for a body of more than `limit` bytes.
    pub fn too_large(limit: usize) -> Self {
        let message = format!("Request entity too large: limit is {limit} bytes");
        Self::new(413, "RequestEntityTooLarge", message)
    }

    /// 415 for a body of the media type `got`.
    pub fn unsupported_media_type(got: &str, accepted: &str) -> Self {
        let message = format!(
            "the body of the request was in an unknown format ({got}) - accepted media types include: {accepted}"
        );
        Self::new(415, "UnsupportedMediaType", message)
    }

    /// 422 for an object that failed validation.
    pub fn invalid(kind: &Kind, name: &str, causes: &[Cause]) -> Self {
        Self::invalid_as(&kind.kind, kind, name, causes)
    }

    /// A replacement has to say which revision it replaces, and does not. Kubernetes names the resource here, and no kind.
    pub fn unconditional(kind: &Kind, name: &str) -> Self {
        let message = "Invalid value: 0x0: must be specified for an update".to_owned();
        let cause = Cause { reason: "FieldValueInvalid", message, field: "metadata.resourceVersion".into() };
        Self::invalid_as(&kind.plural, kind, name, &[cause])
    }

    fn invalid_as(called: &str, kind: &Kind, name: &str, causes: &[Cause]) -> Self {
        let lines: Vec<String> = causes.iter().map(|c| format!("{}: {}", c.field, c.message)).collect();
        let all = match lines.as_slice() {
            [one] => one.clone(),
            many => format!("[{}]", many.join(", ")),
        };
        let subject = match kind.group.as_str() {
            "" => called.to_owned(),
            group => format!("{called}.{group}"),
        };
        let causes: Vec<Value> = causes
            .iter()
            .map(|c| json!({"reason": c.reason, "message": c.message, "field": c.field}))
            .collect();
        let details = json!({"name": name, "group": kind.group, "kind": called, "causes": causes});
        Self::new(422, "Invalid", format!("{subject} \"{name}\" is invalid: {all}")).with_details(details)
    }

    /// What a list or a watch may not ask for.
    pub fn list_options(why: &str) -> Self {
        Self::options("ListOptions", why)
    }

    /// What a request's parameters may not say; `options` is what Kubernetes calls them together.
    pub fn options(options: &str, why: &str) -> Self {
        Self::new(422, "Invalid", format!("{options}.meta.k8s.io \"\" is invalid: {why}"))
    }

    /// A disruption budget stands against an eviction. Without a `Retry-After` while it is spent: clients would try again
    /// in silence, and nobody would learn what they wait for.
    pub fn disrupts(blocked: &Blocked) -> Self {
        if *blocked == Blocked::Several {
            return Self::internal(blocked);
        }
        let message = "Cannot evict pod as it would violate the pod's disruption budget.";
        let mut error = Self::new(429, "TooManyRequests", message);
        let causes = json!([{"reason": "DisruptionBudget", "message": blocked.to_string()}]);
        let mut details = json!({"causes": causes});
        if let Blocked::NotCounted(_) = blocked {
            error.retry_after_s = Some(UNCOUNTED_S);
            details["retryAfterSeconds"] = UNCOUNTED_S.into();
        }
        error.with_details(details)
    }

    /// 500: a failure of the server itself.
    pub fn internal(why: impl std::fmt::Display) -> Self {
        Self::new(500, "InternalError", format!("Internal error occurred: {why}"))
    }

    /// 503, with `Retry-After`.
    pub fn unavailable(why: impl Into<String>) -> Self {
        Self::new(503, "ServiceUnavailable", why).retry()
    }

    /// The revision that was asked for has not reached this node yet.
    pub fn not_yet(asked: u64, current: u64) -> Self {
        let message = format!("Timeout: Too large resource version: {asked}, current: {current}");
        let causes = json!([{"reason": "ResourceVersionTooLarge", "message": "Too large resource version"}]);
        let details = json!({"causes": causes, "retryAfterSeconds": RETRY_AFTER_S});
        Self::new(504, "Timeout", message).retry().with_details(details)
    }

    /// Why a change has no place in this desktop's documents. 507 is WebDAV's, and says what it is.
    pub fn from_documents(error: &DocumentError) -> Self {
        match error.kind {
            Trouble::Disk => Self::new(507, "InsufficientStorage", format!("{error}; nothing was changed")),
            Trouble::Behind => Self::unavailable(error.to_string()),
            Trouble::Other => Self::internal(error),
        }
    }

    /// What the order of writes said no to: the object, or what was to be written together with it.
    pub fn refused(kind: &Kind, refused: &Refused) -> Self {
        let (name, resource) = (&refused.key().name, &refused.key().resource);
        if *resource != kind.resource() {
            let other =
                kinds::all().find(|other| other.resource() == *resource).map_or(kind, |other| &**other);
            if other.is("policy", "PodDisruptionBudget") {
                return Self::disrupts(&Blocked::NotCounted(name.clone()));
            }
            return Self::modified(other, name);
        }
        match refused {
            Refused::AlreadyExists(_) => Self::already_exists(kind, name),
            Refused::NotFound(_) => Self::not_found(kind, name),
            Refused::Conflict { .. } => Self::modified(kind, name),
        }
    }

    /// Why a stream of a pod cannot be had.
    pub fn from_stream(error: StreamError) -> Self {
        match error {
            StreamError::BadRequest(why) => Self::bad_request(why),
            StreamError::NotFound(why) => Self::new(404, "NotFound", why),
            StreamError::Unavailable(why) => Self::unavailable(why),
        }
    }

    /// For a failed proposal: 503 without quorum, 504 if the outcome is unknown, 429 if busy, 413 if it can never commit.
    pub fn from_unavailable(unavailable: &Unavailable) -> Self {
        match unavailable {
            Unavailable::NoQuorum(why) => Self::unavailable(format!(
                "{why}: the cluster has no quorum, and this change cannot be stored offline; try again \
                 when more than half of the nodes are reachable"
            )),
            Unavailable::Unknown(why) => {
                let message =
                    format!("{why}: the change may or may not have happened; read the object and try again");
                // No `Retry-After`: clients would repeat a creation that has happened, and call it a clash.
                Self::new(504, "Timeout", message)
            }
            Unavailable::Busy(waiting) => {
                let message = format!("{waiting} changes are waiting to be committed, try again later");
                Self::new(429, "TooManyRequests", message).retry()
            }
            Unavailable::Never(why) => Self::new(413, "RequestEntityTooLarge", why),
        }
    }

    fn retry(self) -> Self {
        Self { retry_after_s: Some(RETRY_AFTER_S), ..self }
    }

    fn with_details(self, details: Value) -> Self {
        Self { details: Some(Box::new(details)), ..self }
    }

    fn about(self, kind: &Kind, name: &str) -> Self {
        self.with_details(json!({"name": name, "group": kind.group, "kind": kind.plural}))
    }

    /// The `Status` object, also sent inside watches.
    pub fn to_status(&self) -> Value {
        let mut status = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
            "message": self.message, "reason": self.reason, "code": self.code,
        });
        if let Some(details) = &self.details {
            status["details"] = (**details).clone();
        } else if let Some(seconds) = self.retry_after_s {
            status["details"] = json!({"retryAfterSeconds": seconds});
        }
        status
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let mut response = json_response(self.code, &self.to_status());
        if let Some(seconds) = self.retry_after_s {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        if self.code == 401 {
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}

/// A JSON answer.
pub fn json_response(code: u16, value: &Value) -> Response {
    let mut response = Response::new(Body::from(value.to_string()));
    *response.status_mut() = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

/// Adds a warning that kubectl prints. Characters that a header cannot carry are left out.
pub fn warn(response: &mut Response, text: &str) {
    let clean: String = text
        .chars()
        .filter(|c| c.is_ascii_graphic() || *c == ' ')
        .flat_map(|c| if matches!(c, '"' | '\\') { vec!['\\', c] } else { vec![c] })
        .collect();
    if let Ok(value) = HeaderValue::from_str(&format!("299 gaggle \"{clean}\"")) {
        response.headers_mut().append(header::WARNING, value);
    }
}
