//! Connections on which nobody says who he is.

use super::client::encrypted;
use super::server::{Server, TOKEN, certificate};
use crate::http::serve::{Visitor, connection};
use axum::body::Body;
use axum::http::Request;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tokio_util::sync::CancellationToken;

/// Far longer than a stranger's connection is kept.
const LONG: Duration = Duration::from_hours(1);

/// A client's end of a connection, and what serves the other.
async fn connect(server: &Server) -> (TlsStream<DuplexStream>, JoinHandle<()>) {
    let (tls, certificate_pem) = certificate();
    let (near, far) = tokio::io::duplex(1 << 14);
    let served = connection(
        far,
        Visitor::default(),
        Arc::new(tls).into(),
        server.router.clone(),
        CancellationToken::new(),
    );
    let served = tokio::spawn(served);
    (encrypted(&certificate_pem, near).await, served)
}

/// Asks for what is told to anybody. The client answers pings for as long as it is there.
async fn ask(stream: TlsStream<DuplexStream>, token: Option<&str>) -> SendRequest<Body> {
    let (mut client, driven) = handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(driven);
    let mut request = Request::get("https://localhost/version");
    if let Some(token) = token {
        request = request.header("authorization", format!("Bearer {token}"));
    }
    let answer = client.send_request(request.body(Body::empty()).unwrap()).await.unwrap();
    assert_eq!(answer.status(), 200);
    client
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_kept_for_who_has_said_who_he_is_and_nobody_else() {
    let server = Server::start().await;
    let (_silent, served) = connect(&server).await;
    timeout(LONG, served).await.expect("it is kept for who says nothing").unwrap();
    for (token, is_kept) in [(None, false), (Some(TOKEN), true)] {
        let (stream, served) = connect(&server).await;
        let _client = ask(stream, token).await;
        assert_eq!(timeout(LONG, served).await.is_err(), is_kept, "{token:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_upload_is_read_on_for_a_while_and_not_for_ever() {
    let server = Server::start().await;
    let (mut stream, served) = connect(&server).await;
    let head = "POST /api/v1/namespaces HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2000000\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(&vec![b' '; 1_000_000]).await.expect("the connection was closed under the upload");
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 401");
    timeout(Duration::from_secs(30), served).await.expect("the rest is awaited for ever").unwrap();
}
