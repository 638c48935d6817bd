//! The gRPC health check, over HTTP/2 without TLS as in Kubernetes
//! (<https://github.com/grpc/grpc/blob/master/doc/health-checking.md>).

use super::subject::{KUBERNETES, Subject, authority, connect};
use axum::body::{Body, HttpBody};
use axum::http::header::{CONTENT_TYPE, TE, USER_AGENT};
use axum::http::{HeaderMap, Request};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use k8s_openapi::api::core::v1::GRPCAction;
use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// A valid response is only a few bytes long.
const ANSWER_BYTES: usize = 4096;

/// Serving statuses, by number.
const STATUSES: [&str; 4] = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];
const SERVING: usize = 1;

/// gRPC status codes, by number.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// Runs the check. Errors use Kubernetes' wording.
pub(super) async fn check(subject: &Subject, action: &GRPCAction, within: Duration) -> Result<(), String> {
    let port = u16::try_from(action.port).map_err(|_| format!("invalid port number: {}", action.port))?;
    let place = authority(&subject.address, port);
    let (seconds, until) = (within.as_secs(), Instant::now() + within);
    let stream = match tokio::time::timeout_at(until, connect(&subject.address, port)).await {
        Ok(connected) => {
            connected.map_err(|why| format!("error: failed to connect service at \"{place}\": {why}"))?
        }
        Err(_) => {
            return Err(format!(
                "timeout: failed to connect service \"{place}\" within {seconds}s: context deadline exceeded"
            ));
        }
    };
    let service = action.service.as_deref().unwrap_or_default();
    match tokio::time::timeout_at(until, call(stream, &place, service)).await {
        Ok(answer) => judge(answer?),
        Err(_) => Err(format!("timeout: health rpc did not complete within {seconds}s")),
    }
}

/// The result of a call.
struct Answer {
    /// One of `CODES`.
    code: &'static str,
    message: String,
    body: Vec<u8>,
}

fn judge(answer: Answer) -> Result<(), String> {
    let Answer { code, message, body } = answer;
    if code == "Unimplemented" {
        return Err(format!(
            "error: this server does not implement the grpc health protocol (grpc.health.v1.Health): {message}"
        ));
    }
    if code != "OK" {
        return Err(failed(&format!("code = {code} desc = {message}")));
    }
    let status = status(&body).ok_or_else(|| failed("the answer was not understood"))?;
    match STATUSES.get(status) {
        Some(_) if status == SERVING => Ok(()),
        Some(name) => Err(format!("service unhealthy (responded with \"{name}\")")),
        None => Err(format!("service unhealthy (responded with \"{status}\")")),
    }
}

fn failed(why: &str) -> String {
    format!("error: health rpc probe failed: rpc error: {why}")
}

async fn call(stream: TcpStream, place: &str, service: &str) -> Result<Answer, String> {
    let said = |error: hyper::Error| failed(&error.to_string());
    let (mut sender, connection) =
        http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.map_err(said)?;
    // The connection task ends with this call.
    let mut tasks = JoinSet::new();
    tasks.spawn(connection);
    let request = Request::post(format!("http://{place}/grpc.health.v1.Health/Check"))
        .header(CONTENT_TYPE, "application/grpc")
        .header(TE, "trailers")
        .header(USER_AGENT, format!("kube-probe/{KUBERNETES}"))
        .body(Body::from(question(service)))
        .map_err(|error| failed(&error.to_string()))?;
    let response = sender.send_request(request).await.map_err(said)?;
    if !response.status().is_success() {
        return Err(failed(&format!(
            "unexpected HTTP status code received from server: {}",
            response.status()
        )));
    }
    let (head, incoming) = response.into_parts();
    let (body, trailers) = read(incoming).await?;
    // A response without a message has its status in the headers.
    let last = if trailers.contains_key("grpc-status") { &trailers } else { &head.headers };
    let text = |name: &str| last.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let code =
        text("grpc-status").parse::<usize>().ok().and_then(|code| CODES.get(code)).unwrap_or(&"Unknown");
    Ok(Answer { code, message: text("grpc-message").to_owned(), body })
}

async fn read(mut incoming: Incoming) -> Result<(Vec<u8>, HeaderMap), String> {
    let (mut body, mut trailers) = (Vec::new(), HeaderMap::new());
    while let Some(frame) = poll_fn(|context| Pin::new(&mut incoming).poll_frame(context)).await {
        match frame.map_err(|error| failed(&error.to_string()))?.into_data() {
            Ok(data) => body.extend_from_slice(&data),
            Err(frame) => trailers.extend(frame.into_trailers().unwrap_or_default()),
        }
        if body.len() > ANSWER_BYTES {
            return Err(failed("the answer is too long"));
        }
    }
    Ok((body, trailers))
}

/// An uncompressed gRPC frame whose message has the service name as its first field.
fn question(service: &str) -> Vec<u8> {
    const NAME: u8 = 1 << 3 | 2;
    let mut message = Vec::new();
    if !service.is_empty() {
        message.push(NAME);
        let mut length = service.len();
        while length > 0x7f {
            message.push(0x80 | (length & 0x7f) as u8);
            length >>= 7;
        }
        message.push(length as u8);
        message.extend_from_slice(service.as_bytes());
    }
    let mut framed = vec![0];
    framed.extend(u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes());
    framed.extend(message);
    framed
}

/// The response's first field, 0 if absent. `None` if the response is malformed.
fn status(framed: &[u8]) -> Option<usize> {
    const STATUS: u8 = 1 << 3;
    let (head, message) = framed.split_at_checked(5)?;
    let (compressed, length) = head.split_first()?;
    if *compressed != 0 || u32::from_be_bytes(length.try_into().ok()?) as usize != message.len() {
        return None;
    }
    match message {
        [] => Some(0),
        [STATUS, status] if *status < 0x80 => Some(usize::from(*status)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_question_names_its_service_and_the_answer_is_read() {
        assert_eq!(question(""), [0, 0, 0, 0, 0]);
        assert_eq!(question("ab"), [0, 0, 0, 0, 4, 10, 2, b'a', b'b']);
        assert_eq!(question(&"x".repeat(300))[..8], [0, 0, 0, 1, 47, 10, 0xac, 2]);
        for (answer, read) in [
            (&[0, 0, 0, 0, 2, 8, 1][..], Some(1)),
            (&[0, 0, 0, 0, 0], Some(0)),
            (&[1, 0, 0, 0, 2, 8, 1], None),
            (&[0, 0, 0, 0, 9, 8, 1], None),
            (&[0, 0], None),
            (&[], None),
        ] {
            assert_eq!(status(answer), read, "{answer:?}");
        }
    }
}
