//! HTTP and HTTPS requests to URLs that users name. Certificates are checked against the system's roots.
//!
//! Redirects are followed here and not by `reqwest`, since every hop needs a [route](Origin) of its own.

mod outage;
mod route;

pub use outage::{Waiting, through_outages};
pub use route::{Loopback, Name, Origin, Reach, Way};

use crate::pods::ByteStream;
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, header};
use base64::Engine;
use futures::{StreamExt, TryStreamExt};
use hyper_util::client::proxy::matcher::Matcher;
use reqwest::{Certificate, Request, Response};
use route::Route;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;
use url::Url;

const MAX_REDIRECTS: usize = 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a transfer may stall, by default.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long further requests to a server use a route without checking it again.
const ROUTE_LIFETIME: Duration = Duration::from_secs(5);
/// The headers that follow a redirect to another server. Any other may hold a credential.
const PUBLIC_HEADERS: [HeaderName; 5] =
    [header::ACCEPT, header::CONTENT_LENGTH, header::CONTENT_TYPE, header::RANGE, header::USER_AGENT];

/// Why a request got no usable answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A workflow may not connect there. Nothing was sent.
    #[error("{0}")]
    Forbidden(String),
    /// A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// A failure that is not expected to pass.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    /// Whether [`Self::Unavailable`] is among the causes of an error.
    pub fn is_outage(error: &(dyn std::error::Error + 'static)) -> bool {
        Self::outage(error).is_some()
    }

    pub(crate) fn outage<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a Self> {
        causes(error)
            .filter_map(|cause| cause.downcast_ref())
            .find(|cause| matches!(cause, Self::Unavailable(_)))
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::other(error)
    }
}

impl From<reqwest::Error> for Error {
    fn from(error: reqwest::Error) -> Self {
        let server = error.url().map(|url| format!("{}: ", url.authority())).unwrap_or_default();
        let is_final = error.is_builder() || causes(&error).any(|cause| cause.is::<rustls::Error>());
        let message = format!("{server}{}", describe(&error.without_url()));
        if is_final { Self::Failed(message) } else { Self::Unavailable(message) }
    }
}

/// Whether a server that answers with this status may do better later.
pub(crate) fn is_transient(status: StatusCode) -> bool {
    matches!(status.as_u16(), 408 | 429 | 500 | 502..=504 | 520..)
}

/// A client that uses the proxy of `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`. Clones share their connections.
#[derive(Clone)]
pub struct Client {
    origin: Origin,
    loopback: Loopback,
    proxies: Arc<Matcher>,
    roots: Vec<Certificate>,
    idle_timeout: Duration,
    last: Arc<Mutex<Option<Connections>>>,
}

/// The connections to one server.
struct Connections {
    server: url::Origin,
    route: Route,
    checked: Instant,
    pool: reqwest::Client,
}

impl Client {
    /// A client that uses the environment's proxies and refuses workflows the loopback.
    pub fn new(origin: Origin) -> Self {
        let proxies = Matcher::from_env().into();
        Self {
            origin,
            loopback: Loopback::Refused,
            proxies,
            roots: Vec::new(),
            idle_timeout: IDLE_TIMEOUT,
            last: Arc::default(),
        }
    }

    /// Sets how long the client waits for a response's head, and for each part of its body.
    pub fn with_idle_timeout(self, idle_timeout: Duration) -> Self {
        Self { idle_timeout, last: Arc::default(), ..self }
    }

    /// Sets whether a workflow's requests may reach this machine's loopback.
    pub fn with_loopback(self, loopback: Loopback) -> Self {
        Self { loopback, last: Arc::default(), ..self }
    }

    /// Trusts these authorities besides the system's.
    pub(crate) fn with_roots(self, roots: Vec<Certificate>) -> Self {
        Self { roots, last: Arc::default(), ..self }
    }

    /// Sends a request, and follows redirects.
    pub async fn send(&self, mut request: Request) -> Result<Response, Error> {
        for _ in 0..=MAX_REDIRECTS {
            move_credentials(&mut request);
            let again = request.try_clone();
            let response = self.pool(request.url()).await?.execute(request).await?;
            match again.and_then(|again| redirected(again, &response)) {
                Some(next) => request = next,
                None => return Ok(response),
            }
        }
        Err(Error::Failed(format!("more than {MAX_REDIRECTS} redirects")))
    }

    /// The body of a successful GET. A 404 is [`io::ErrorKind::NotFound`].
    pub async fn download(&self, url: &str, headers: &[(String, String)]) -> io::Result<ByteStream> {
        let response = self.send(request("GET", url, headers, String::new())?).await?;
        let answered = format!("{} answered {}", response.url().authority(), response.status());
        match response.status() {
            status if status.is_success() => Ok(body(response)),
            StatusCode::NOT_FOUND => Err(io::Error::new(io::ErrorKind::NotFound, answered)),
            status if is_transient(status) => Err(Error::Unavailable(answered).into()),
            _ => Err(Error::Failed(answered).into()),
        }
    }

    async fn pool(&self, url: &Url) -> Result<reqwest::Client, Error> {
        let mut last = self.last.lock().await;
        let same = last.as_ref().filter(|last| last.server == url.origin());
        if let Some(fresh) = same.filter(|same| same.checked.elapsed() < ROUTE_LIFETIME) {
            return Ok(fresh.pool.clone());
        }
        let route = self.origin.route(url, &self.proxies, self.loopback).await?;
        let pool = match same.filter(|same| same.route == route) {
            Some(same) => same.pool.clone(),
            None => self.build_pool(url, &route).await?,
        };
        *last =
            Some(Connections { server: url.origin(), route, checked: Instant::now(), pool: pool.clone() });
        Ok(pool)
    }

    async fn build_pool(&self, url: &Url, route: &Route) -> Result<reqwest::Client, Error> {
        _ = rustls::crypto::ring::default_provider().install_default();
        let builder = reqwest::Client::builder()
            .user_agent("gaggle")
            .http1_only()
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(self.idle_timeout)
            .no_proxy();
        let mut uses_tls = url.scheme() == "https";
        let builder = match route {
            Route::Direct { addresses, source } => builder
                .resolve_to_addrs(url.host_str().unwrap_or_default(), addresses)
                .local_address(source.map(Into::into)),
            Route::Proxy { uri, authorization } => {
                uses_tls |= uri.scheme_str() == Some("https");
                let proxy = reqwest::Proxy::all(uri.to_string())?;
                builder.proxy(authorization.iter().cloned().fold(proxy, reqwest::Proxy::custom_http_auth))
            }
        };
        // The system's certificates are read from disk, and a desktop may have none.
        let builder =
            if uses_tls { builder.tls_certs_merge(self.roots.clone()) } else { builder.tls_certs_only([]) };
        let built = tokio::task::spawn_blocking(|| builder.build()).await;
        Ok(built.map_err(|error| Error::Failed(error.to_string()))??)
    }
}

/// [`Client::send`] for [`Origin::User`]. Not for a workflow's URL.
pub async fn send(
    method: &str,
    url: &str,
    headers: &[(String, String)],
    content: String,
) -> io::Result<axum::http::Response<ByteStream>> {
    let response = Client::new(Origin::User).send(request(method, url, headers, content)?).await?;
    let mut answer = axum::http::Response::new(());
    *answer.status_mut() = response.status();
    answer.headers_mut().clone_from(response.headers());
    Ok(answer.map(|()| body(response)))
}

/// [`Client::download`] for [`Origin::User`]. Not for a workflow's URL.
pub async fn download(url: &str, headers: &[(String, String)]) -> io::Result<ByteStream> {
    Client::new(Origin::User).download(url, headers).await
}

/// A request from the fields of a manifest.
pub fn request(
    method: &str,
    url: &str,
    headers: &[(String, String)],
    body: String,
) -> Result<Request, Error> {
    let method =
        Method::try_from(method).map_err(|_| Error::Failed(format!("{method:?} is not an HTTP method")))?;
    let url = Url::parse(url).map_err(|error| Error::Failed(format!("the URL is not valid: {error}")))?;
    let needs_length = [Method::POST, Method::PUT, Method::PATCH].contains(&method);
    let mut request = Request::new(method, url);
    for (name, value) in headers {
        let header = HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok());
        let invalid =
            || Error::Failed(format!("the header {name:?} needs a plain name and a value of one line"));
        let (name, value) = header.ok_or_else(invalid)?;
        request.headers_mut().append(name, value);
    }
    if needs_length {
        // Some servers insist on it, and hyper leaves it out for an empty body.
        request.headers_mut().insert(header::CONTENT_LENGTH, body.len().into());
    }
    *request.body_mut() = Some(body.into());
    Ok(request)
}

/// A URL for messages: without user, password and query, which may all be credentials.
pub fn redacted(url: &str) -> String {
    let Ok(mut url) = Url::parse(url) else { return "(invalid URL)".to_owned() };
    _ = url.set_username("").and(url.set_password(None));
    url.set_query(None);
    url.into()
}

/// A response's body.
pub fn body(response: Response) -> ByteStream {
    response.bytes_stream().map_ok(Vec::from).map_err(|error| Error::from(error).into()).boxed()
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

/// Turns the URL's user and password into basic authentication, which also keeps them out of messages.
fn move_credentials(request: &mut Request) {
    let url = request.url_mut();
    if url.username().is_empty() && url.password().is_none() {
        return;
    }
    let pair = format!("{}:{}", url.username(), url.password().unwrap_or_default());
    _ = url.set_username("").and(url.set_password(None));
    let pair: Vec<u8> = percent_encoding::percent_decode_str(&pair).collect();
    if let Ok(value) =
        HeaderValue::try_from(format!("Basic {}", base64::prelude::BASE64_STANDARD.encode(pair)))
    {
        request.headers_mut().entry(header::AUTHORIZATION).or_insert(value);
    }
}

/// The request that a redirect asks for, or `None` if the response is final.
fn redirected(mut request: Request, response: &Response) -> Option<Request> {
    let location = String::from_utf8_lossy(response.headers().get(header::LOCATION)?.as_bytes());
    let url = request.url().join(&location).ok()?;
    match response.status().as_u16() {
        301..=303 if request.method() != Method::HEAD => {
            *request.method_mut() = Method::GET;
            *request.body_mut() = None;
            request.headers_mut().remove(header::CONTENT_LENGTH);
            request.headers_mut().remove(header::CONTENT_TYPE);
        }
        301..=303 | 307 | 308 => {}
        _ => return None,
    }
    if url.origin() != request.url().origin() {
        let public = request.headers().iter().filter(|(name, _)| PUBLIC_HEADERS.contains(name));
        *request.headers_mut() = public.map(|(name, value)| (name.clone(), value.clone())).collect();
    }
    *request.url_mut() = url;
    Some(request)
}

/// An error and its sources, with those that an [`io::Error`] wraps.
fn causes<'a>(
    error: &'a (dyn std::error::Error + 'static),
) -> impl Iterator<Item = &'a (dyn std::error::Error + 'static)> {
    std::iter::successors(Some(error), |error| match error.downcast_ref::<io::Error>() {
        Some(error) => error.get_ref().map(|inner| inner as _),
        None => error.source(),
    })
}

/// The messages of an error and its causes, each once.
pub(crate) fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = String::new();
    for cause in causes(error).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = if text.is_empty() { cause } else { format!("{text}: {cause}") };
        }
    }
    text
}

#[cfg(test)]
mod tests;
