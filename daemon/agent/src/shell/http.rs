//! The `httpGet` action of probes and hooks.

use super::subject::{KUBERNETES, Subject, authority, connect};
use axum::body::Body;
use axum::http::header::{ACCEPT, CONNECTION, HOST, LOCATION, USER_AGENT};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode};
use gaggle_base::insecure_tls;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::HTTPGetAction;
use std::fmt;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;

/// How much of a response body is read before closing, as in Kubernetes.
const BODY_BYTES: usize = 10 << 10;
/// The limit on same-host redirects.
const REDIRECTS: usize = 10;

#[derive(Clone, Debug)]
pub(super) struct Get {
    place: Place,
    headers: HeaderMap,
}

impl Get {
    /// `purpose` goes into the User-Agent: `probe` or `lifecycle`.
    pub(super) fn new(subject: &Subject, action: &HTTPGetAction, purpose: &str) -> Result<Self, String> {
        let place = Place {
            tls: action.scheme.as_deref().is_some_and(|scheme| scheme.eq_ignore_ascii_case("https")),
            host: subject.host(action.host.as_deref()).to_owned(),
            port: subject.port(&action.port)?,
            path: sendable(action.path.as_deref().unwrap_or_default()),
        };
        let mut headers = HeaderMap::new();
        for header in action.http_headers.iter().flatten() {
            let invalid = || format!("invalid header field \"{}\"", header.name);
            let name = HeaderName::try_from(header.name.as_str()).map_err(|_| invalid())?;
            headers.append(name, HeaderValue::try_from(header.value.as_str()).map_err(|_| invalid())?);
        }
        if !headers.contains_key(USER_AGENT) {
            let agent = HeaderValue::try_from(format!("kube-{purpose}/{KUBERNETES}"));
            headers.insert(USER_AGENT, agent.map_err(|error| error.to_string())?);
        }
        match headers.get(ACCEPT) {
            None => _ = headers.insert(ACCEPT, HeaderValue::from_static("*/*")),
            Some(empty) if empty.is_empty() => _ = headers.remove(ACCEPT),
            Some(_) => {}
        }
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
        Ok(Self { place, headers })
    }

    /// The response status. Redirects are followed only on the same host.
    pub(super) async fn send(&self) -> Result<StatusCode, String> {
        let mut place = self.place.clone();
        for _ in 0..REDIRECTS {
            let (status, location) = self.ask(&place).await.map_err(|why| self.failed(&why))?;
            match location.filter(|_| sends_elsewhere(status)).and_then(|location| place.follow(&location)) {
                Some(next) if next.host == place.host => place = next,
                _ => return Ok(status),
            }
        }
        Err(self.failed(&format!("stopped after {REDIRECTS} redirects")))
    }

    /// An error in Kubernetes' wording.
    pub(super) fn failed(&self, why: &str) -> String {
        format!("Get \"{}\": {why}", self.place)
    }

    async fn ask(&self, place: &Place) -> Result<(StatusCode, Option<String>), String> {
        let stream = connect(&place.host, place.port).await?;
        if place.tls {
            let stream =
                insecure_tls::connect(&place.host, stream).await.map_err(|error| error.to_string())?;
            self.exchange(place, stream).await
        } else {
            self.exchange(place, stream).await
        }
    }

    async fn exchange(
        &self,
        place: &Place,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Result<(StatusCode, Option<String>), String> {
        let said = |error: hyper::Error| error.to_string();
        let (mut sender, connection) = http1::Builder::new()
            // Header case as in Go: some servers accept no other.
            .title_case_headers(true)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(said)?;
        // The connection task ends with this call.
        let mut tasks = JoinSet::new();
        tasks.spawn(connection);
        let mut request =
            Request::get(place.path.as_str()).body(Body::empty()).map_err(|error| error.to_string())?;
        request.headers_mut().clone_from(&self.headers);
        if !self.headers.contains_key(HOST) {
            let host = HeaderValue::try_from(authority(&place.host, place.port));
            request.headers_mut().insert(HOST, host.map_err(|error| error.to_string())?);
        }
        let (head, body) = sender.send_request(request).await.map_err(said)?.into_parts();
        // Read the body, so that the server sees no reset.
        let _ = axum::body::to_bytes(Body::new(body), BODY_BYTES).await;
        let location = head.headers.get(LOCATION).and_then(|location| location.to_str().ok());
        Ok((head.status, location.map(str::to_owned)))
    }
}

fn sends_elsewhere(status: StatusCode) -> bool {
    matches!(status.as_u16(), 301 | 302 | 303 | 307 | 308)
}

/// Where a request goes.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Place {
    tls: bool,
    host: String,
    port: u16,
    /// With the query and a leading slash.
    path: String,
}

impl Place {
    /// Resolves a `Location` header; `None` if it cannot be parsed.
    fn follow(&self, location: &str) -> Option<Self> {
        match location.split_once("://") {
            Some(("http", rest)) => return Self::at(false, rest),
            Some(("https", rest)) => return Self::at(true, rest),
            _ => {}
        }
        if let Some(rest) = location.strip_prefix("//") {
            return Self::at(self.tls, rest);
        }
        let path = if location.starts_with('/') {
            sendable(location)
        } else {
            let own = self.path.split('?').next().unwrap_or_default();
            let (dir, _) = own.rsplit_once('/').unwrap_or_default();
            sendable(&format!("{dir}/{location}"))
        };
        Some(Self { path, ..self.clone() })
    }

    /// `rest`: what follows the scheme.
    fn at(tls: bool, rest: &str) -> Option<Self> {
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let authority: Authority = authority.parse().ok()?;
        let host = authority.host().trim_start_matches('[').trim_end_matches(']').to_owned();
        let port = authority.port_u16().unwrap_or(if tls { 443 } else { 80 });
        Some(Self { tls, host, port, path: sendable(path) })
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.tls { "https" } else { "http" };
        write!(f, "{scheme}://{}{}", authority(&self.host, self.port), self.path)
    }
}

/// Characters left unescaped in a path or query. Includes `%`, since the input may already be escaped.
const PLAIN: &[u8] = b"-._~!$&'()*+,;=:@/?%";

/// A request path: with a leading slash, without a fragment, and escaped.
fn sendable(path: &str) -> String {
    let path = path.split('#').next().unwrap_or_default();
    let mut sent = if path.starts_with('/') { String::new() } else { "/".to_owned() };
    for byte in path.bytes() {
        if byte.is_ascii_alphanumeric() || PLAIN.contains(&byte) {
            sent.push(char::from(byte));
        } else {
            sent.push_str(&format!("%{byte:02X}"));
        }
    }
    sent
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_leads_where_a_browser_would_go() {
        let here = Place { tls: false, host: "10.0.0.5".into(), port: 8080, path: "/app/health?x=1".into() };
        for (location, there) in [
            ("/login", "http://10.0.0.5:8080/login"),
            ("login?from=/x", "http://10.0.0.5:8080/app/login?from=/x"),
            ("https://10.0.0.5/a b#c", "https://10.0.0.5:443/a%20b"),
            ("//10.0.0.5:81", "http://10.0.0.5:81/"),
            ("http://[::1]:82?q", "http://[::1]:82/?q"),
        ] {
            assert_eq!(here.follow(location).unwrap().to_string(), there, "{location}");
        }
        assert_eq!(here.follow("http://[nowhere"), None);
    }
}
