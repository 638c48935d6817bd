//! One request over a connection of its own, and what comes of it: an answer, or another protocol.

use axum::body::Body;
use axum::http::header::TRANSFER_ENCODING;
use axum::http::{HeaderValue, Request, StatusCode};
use axum::response::Response;
use futures::StreamExt;
use gaggle_base::idle::{IDLE, Moves, Noted};
use gaggle_base::insecure_tls;
use gaggle_base::pods::Connection;
use hyper::body::Body as _;
use hyper::client::conn::http1;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use std::error::Error;
use std::io;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::sync::SemaphorePermit;
use tokio_util::task::AbortOnDropHandle;

/// Room for the head of an answer, and what is read of its body at once.
const BUFFER_BYTES: usize = 64 << 10;
/// How long a server may take to agree on a cipher.
const HANDSHAKE: Duration = Duration::from_secs(10);
/// How long who is hung up on may take to read the last words.
const LINGER: Duration = Duration::from_secs(10);
/// An address, and so no name that would be asked for: the server has whichever certificate it likes.
const NOBODY: &str = "127.0.0.1";

/// The same connection with TLS in it.
pub(crate) async fn encrypted(connection: Box<dyn Connection>) -> io::Result<Box<dyn Connection>> {
    let connected = tokio::time::timeout(HANDSHAKE, insecure_tls::connect(NOBODY, connection)).await;
    Ok(Box::new(connected.map_err(|_| io::Error::other("TLS handshake timeout"))??))
}

/// Sends a request and returns its answer, whose body is read as the client reads it. `client` is the client's connection if it
/// wants another protocol on it; `place` is held until everything has ended.
pub(super) async fn exchange(
    connection: Box<dyn Connection>,
    mut request: Request<Body>,
    client: Option<OnUpgrade>,
    place: SemaphorePermit<'static>,
) -> io::Result<Response> {
    if !request.body().is_end_stream() && request.body().size_hint().exact().is_none() {
        // Of a GET whose body has no length it would be taken for granted that it has none.
        request.headers_mut().insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    let moves = Moves::default();
    let connection = Noted { connection, moves: moves.clone() };
    let (mut sender, connection) = http1::Builder::new()
        // As Go writes the names: some servers know no others.
        .title_case_headers(true)
        .max_buf_size(BUFFER_BYTES)
        .handshake(TokioIo::new(connection))
        .await
        .map_err(said)?;
    let ceased = moves.clone();
    // It ends with the answer's body, whether that was read or dropped.
    let carried = AbortOnDropHandle::new(tokio::spawn(async move {
        tokio::select! {
            ended = connection.with_upgrades() => {
                if let Err(error) = ended {
                    tracing::debug!(%error, "a connection to a pod's server ended early");
                }
            }
            () = ceased.cease(IDLE) => tracing::debug!("closing a proxied connection that was idle for hours"),
        }
    }));
    let mut answer = sender.send_request(request).await.map_err(said)?;
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
        let client =
            client.ok_or_else(|| io::Error::other("it switched protocols without an Upgrade request"))?;
        let pod = hyper::upgrade::on(&mut answer);
        tokio::spawn(async move {
            let _held = (place, carried);
            match tokio::try_join!(client, pod) {
                Ok((client, pod)) => join(client, pod, &moves).await,
                Err(error) => tracing::debug!(%error, "a connection did not change its protocol"),
            }
        });
        return Ok(answer.map(|_| Body::empty()));
    }
    let held = (place, carried);
    Ok(answer.map(|body| {
        let pieces = Body::new(body).into_data_stream();
        Body::from_stream(pieces.inspect(move |_| {
            let _held = &held;
        }))
    }))
}

/// With what is behind it, of which hyper says nothing by itself.
fn said(error: hyper::Error) -> io::Error {
    let why = error.source().map(|source| format!(": {source}")).unwrap_or_default();
    io::Error::other(format!("{error}{why}"))
}

/// Copies both ways until one side has ended.
async fn join(client: Upgraded, pod: Upgraded, moves: &Moves) {
    let (mut from_client, mut to_client) = tokio::io::split(TokioIo::new(client));
    let (mut from_pod, mut to_pod) = tokio::io::split(TokioIo::new(pod));
    tokio::select! {
        _ = tokio::io::copy(&mut from_client, &mut to_pod) => {}
        _ = tokio::io::copy(&mut from_pod, &mut to_client) => {}
        () = moves.cease(IDLE) => {}
    }
    let _ =
        tokio::time::timeout(LINGER, async { tokio::join!(to_client.shutdown(), to_pod.shutdown()) }).await;
}
