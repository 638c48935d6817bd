//! HTTP and HTTPS requests to URLs that users name. Certificates are checked against the system's roots.

use crate::pods::ByteStream;
use axum::body::Body;
use axum::http::{Request, Response, header};
use futures::{StreamExt, TryStreamExt};
use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use url::Url;

const MAX_REDIRECTS: usize = 10;
/// How long a download may stall.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Sends a request. A GET follows redirects, with the headers only for the original origin.
pub async fn send(
    method: &str,
    url: &str,
    headers: &[(String, String)],
    body: String,
) -> io::Result<Response<ByteStream>> {
    let mut url = Url::parse(url).map_err(io::Error::other)?;
    let origin = url.origin();
    for _ in 0..=MAX_REDIRECTS {
        let mut request = Request::builder().method(method).uri(url.as_str());
        for (name, value) in headers.iter().filter(|_| url.origin() == origin) {
            request = request.header(name, value);
        }
        let mut request = request.body(Body::from(body.clone())).map_err(io::Error::other)?;
        request.headers_mut().entry(header::USER_AGENT).or_insert(header::HeaderValue::from_static("gaggle"));
        let client = Client::builder(TokioExecutor::new());
        let response = if url.scheme() == "https" {
            let provider = Arc::new(rustls::crypto::ring::default_provider());
            let tls = tokio::task::spawn_blocking(|| {
                HttpsConnectorBuilder::new().with_provider_and_native_roots(provider)
            })
            .await??;
            client.build(tls.https_only().enable_http1().build()).request(request).await
        } else {
            client.build_http().request(request).await
        };
        let response = response.map_err(|error| with_causes(&error))?;
        let location = response.headers().get(header::LOCATION).and_then(|location| location.to_str().ok());
        match location.filter(|_| method == "GET" && response.status().is_redirection()) {
            Some(location) => url = url.join(location).map_err(io::Error::other)?,
            None => {
                return Ok(response.map(|body| {
                    Body::new(body).into_data_stream().map_ok(Vec::from).map_err(io::Error::other).boxed()
                }));
            }
        }
    }
    Err(io::Error::other(format!("more than {MAX_REDIRECTS} redirects")))
}

/// The body of a successful GET. A 404 is [`io::ErrorKind::NotFound`].
pub async fn download(url: &str, headers: &[(String, String)]) -> io::Result<ByteStream> {
    let response = tokio::time::timeout(IDLE_TIMEOUT, send("GET", url, headers, String::new())).await??;
    if !response.status().is_success() {
        let kind = if response.status() == 404 { io::ErrorKind::NotFound } else { io::ErrorKind::Other };
        return Err(io::Error::new(kind, format!("the server answered {}", response.status())));
    }
    let parts = futures::stream::try_unfold(response.into_body(), |mut body| async move {
        Ok(tokio::time::timeout(IDLE_TIMEOUT, body.try_next()).await??.map(|part| (part, body)))
    });
    Ok(parts.boxed())
}

/// Reads until the stream ends or more than `limit` bytes have come.
pub async fn read_beyond(stream: &mut ByteStream, limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    while bytes.len() <= limit
        && let Some(part) = stream.try_next().await?
    {
        bytes.extend(part);
    }
    Ok(bytes)
}

fn with_causes(error: &(dyn std::error::Error + 'static)) -> io::Error {
    let causes: Vec<_> =
        std::iter::successors(Some(error), |error| error.source()).map(ToString::to_string).collect();
    io::Error::other(causes.join(": "))
}
