//! One request on its way to a backend.

use super::path::without_dot_segments;
use super::routes::Routes;
use super::{HTTPS_PORT, PEER_TIMEOUT, PROBE_EVERY};
use axum::body::{Body, HttpBody};
use axum::extract::ConnectInfo;
use axum::http::{HeaderMap, HeaderValue, Request, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum_reverse_proxy::{HostBehaviour, ProxyPolicy, ReverseProxy};
use futures::{StreamExt, stream};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rand::seq::IndexedRandom;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Between two parts of a request's body.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);
/// This is the first proxy, so whatever a client claims in these headers is unverified.
const CLIENT_CLAIMS: [&str; 11] = [
    "forwarded",
    "true-client-ip",
    "x-client-ip",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-proto",
    "x-forwarded-scheme",
    "x-original-forwarded-for",
    "x-real-ip",
    "x-scheme",
];

#[derive(Clone)]
pub(crate) struct Forwarder {
    routes: watch::Receiver<Arc<Routes>>,
    port: u16,
    client: Client<HttpConnector, Body>,
}

impl Forwarder {
    pub(super) fn new(routes: watch::Receiver<Arc<Routes>>, port: u16) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        connector.set_keepalive(Some(PROBE_EVERY));
        connector.set_keepalive_interval(Some(PROBE_EVERY));
        connector.set_tcp_user_timeout(Some(PEER_TIMEOUT));
        let client = Client::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).build(connector);
        Self { routes, port, client }
    }

    pub(super) async fn forward(
        self,
        mut request: Request<Body>,
        from: SocketAddr,
    ) -> Result<Response, Infallible> {
        let Some(target) = resolved(request.uri()) else {
            return Ok(
                (StatusCode::BAD_REQUEST, "the path is invalid, or has an ambiguous `..`\n").into_response()
            );
        };
        let host =
            request.headers().get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        let host = host.split(':').next().unwrap_or_default().to_ascii_lowercase();
        let routes = self.routes.borrow().clone();
        let Some(endpoints) = routes.endpoints(&host, target.path()) else {
            return Ok(
                (StatusCode::NOT_FOUND, "no Ingress rule matches this host and path\n").into_response()
            );
        };
        let Some(endpoint) = endpoints.choose(&mut rand::rng()) else {
            return Ok(
                (StatusCode::SERVICE_UNAVAILABLE, "the Service has no ready endpoint\n").into_response()
            );
        };
        *request.uri_mut() = target;
        self.name_client(request.headers_mut(), from);
        request.extensions_mut().insert(ConnectInfo(from));
        let scheme = if self.port == HTTPS_PORT { "https" } else { "http" };
        let policy =
            ProxyPolicy::new().with_host_behaviour(HostBehaviour::Preserve).with_public_scheme(scheme);
        let proxy =
            ReverseProxy::new_with_client("", format!("http://{endpoint}"), self.client).with_policy(policy);
        let stalled = CancellationToken::new();
        let request = request.map(|body| with_timeout(body, stalled.clone()));
        tokio::select! {
            biased;
            () = stalled.cancelled() => {
                Ok((StatusCode::REQUEST_TIMEOUT, "the rest of the request's body did not arrive\n").into_response())
            }
            response = proxy.proxy_request(request) => response,
        }
    }

    /// The proxy adds `Forwarded` and the other `X-Forwarded-` headers.
    fn name_client(&self, headers: &mut HeaderMap, from: SocketAddr) {
        // To CGI and WSGI, `_` and `-` are the same.
        let claims =
            headers.keys().filter(|name| CLIENT_CLAIMS.contains(&name.as_str().replace('_', "-").as_str()));
        for name in Vec::from_iter(claims.cloned()) {
            headers.remove(name);
        }
        if let Ok(address) = HeaderValue::try_from(from.ip().to_string()) {
            headers.insert("x-real-ip", address);
        }
        headers.insert("x-forwarded-port", self.port.into());
    }
}

fn resolved(target: &Uri) -> Option<Uri> {
    let query = target.query().map(|query| format!("?{query}")).unwrap_or_default();
    let mut parts = target.clone().into_parts();
    parts.path_and_query = Some((without_dot_segments(target.path())? + &query).parse().ok()?);
    Uri::from_parts(parts).ok()
}

/// A body that fails, and cancels `stalled`, if its next part takes too long.
fn with_timeout(body: Body, stalled: CancellationToken) -> Body {
    if body.is_end_stream() {
        return body;
    }
    Body::from_stream(stream::try_unfold((body.into_data_stream(), stalled), |(mut parts, stalled)| async {
        let next = tokio::time::timeout(BODY_TIMEOUT, parts.next()).await.inspect_err(|_| stalled.cancel());
        Ok::<_, axum::BoxError>(next?.transpose()?.map(|part| (part, (parts, stalled))))
    }))
}
