//! Argo's wire format for errors and streams.

use super::client::Refusal;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use gaggle_model::status::json_response;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::time::Duration;

const EVENT_STREAM: &str = "text/event-stream";
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// The messages of a stream. The first error ends it.
pub(super) type Messages = BoxStream<'static, Result<Value, Refusal>>;

/// The HTTP status that Argo gives for one of Kubernetes, and gRPC's code.
fn codes(status: u16) -> (u16, u8) {
    match status {
        400 | 422 => (400, 3),
        401 => (status, 16),
        403 => (status, 7),
        404 => (status, 5),
        409 => (status, 6),
        429 => (status, 8),
        501 => (status, 12),
        503 => (status, 14),
        504 => (status, 4),
        _ => (status, 13),
    }
}

pub(super) fn error(Refusal(status, message): Refusal) -> Response {
    let (status, code) = codes(status);
    let mut response = json_response(status, &json!({"code": code, "message": message}));
    if matches!(status, 429 | 503) {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(1));
    }
    response
}

/// One JSON object per line, or server-sent events if the request accepts those.
pub(super) fn stream(request: &HeaderMap, messages: Messages) -> Response {
    let is_sse = request.get(header::ACCEPT).is_some_and(|accept| accept == EVENT_STREAM);
    let pieces = stream::unfold(Some(messages), move |messages| async move {
        let mut messages = messages?;
        let message = loop {
            match tokio::time::timeout(KEEP_ALIVE, messages.next()).await {
                Ok(message) => break message?,
                Err(_) if is_sse => return Some((":\n".to_owned(), Some(messages))),
                Err(_) => {}
            }
        };
        let rest = message.is_ok().then_some(messages);
        let json = envelope(message);
        Some((if is_sse { format!("data: {json}\n\n") } else { format!("{json}\n") }, rest))
    });
    let media = if is_sse { EVENT_STREAM } else { "application/json" };
    let headers = [(header::CONTENT_TYPE, media), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
    (headers, Body::from_stream(pieces.map(Ok::<_, Infallible>))).into_response()
}

fn envelope(message: Result<Value, Refusal>) -> Value {
    match message {
        Ok(result) => json!({"result": result}),
        Err(Refusal(status, message)) => {
            let (status, code) = codes(status);
            let reason = StatusCode::from_u16(status).ok().and_then(|status| status.canonical_reason());
            json!({"error": {"grpc_code": code, "http_code": status, "http_status": reason, "message": message}})
        }
    }
}
