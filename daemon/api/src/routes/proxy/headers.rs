//! What of a request's head a pod is to hear, and what of its answer the client. Pure.

use axum::http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, AUTHORIZATION, CONNECTION, CONTENT_LENGTH, COOKIE, EXPECT, HOST, LOCATION,
    PROXY_AUTHENTICATE, PROXY_AUTHORIZATION, TE, TRAILER, TRANSFER_ENCODING, UPGRADE,
};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Version};
use axum::response::Response;
use gaggle_model::value::text;
use serde_json::Value;

/// What is about one connection and goes no further. (RFC 9110, 7.6.1.)
const OF_A_CONNECTION: [HeaderName; 9] = [
    CONNECTION,
    HeaderName::from_static("keep-alive"),
    PROXY_AUTHENTICATE,
    PROXY_AUTHORIZATION,
    HeaderName::from_static("proxy-connection"),
    TE,
    TRAILER,
    TRANSFER_ENCODING,
    UPGRADE,
];

/// Permissions for pages of other origins: on this one they would open the whole API, and not the pod alone.
const PERMISSIONS: [HeaderName; 4] = [
    ACCESS_CONTROL_ALLOW_CREDENTIALS,
    ACCESS_CONTROL_ALLOW_HEADERS,
    ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN,
];

const FORWARDED_URI: HeaderName = HeaderName::from_static("x-forwarded-uri");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// What begins the names of headers that say for whom the API is to take somebody.
const IMPERSONATE: &str = "impersonate-";

/// How client and pod see each other.
#[derive(Clone, Debug, Default)]
pub(super) struct Way {
    /// The path under which the client finds the pod, with `proxy` at its end.
    own: String,
    /// The path that it asks for.
    path: String,
    /// What it calls this server.
    host: String,
    /// Where the pod finds itself.
    ip: String,
    port: u16,
}

impl Way {
    pub(super) fn of(parts: &Parts, own: String, (pod, port): (&Value, u16)) -> Self {
        let named = parts.headers.get(HOST).and_then(|host| host.to_str().ok());
        // HTTP/2 says it before the headers.
        let host = parts.uri.authority().map(Authority::as_str).or(named).unwrap_or_default().to_owned();
        let ip = text(pod, "/status/podIP").to_owned();
        Self { own, path: parts.uri.path().to_owned(), host, ip, port }
    }

    /// What the pod hears.
    pub(super) fn there(&self, given: &HeaderMap, changes_protocol: bool) -> HeaderMap {
        let mut headers = given.clone();
        strip(&mut headers);
        // The API's own credentials. What the client is to send on was asked for, and is on its way.
        let impersonations = given.keys().filter(|name| name.as_str().starts_with(IMPERSONATE));
        for name in impersonations.chain([&AUTHORIZATION, &EXPECT]) {
            headers.remove(name);
        }
        // HTTP/2 may send them one by one, and HTTP/1.1 may not.
        let cookies: Vec<&[u8]> = given.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
        if cookies.len() > 1 {
            put(&mut headers, COOKIE, &cookies.join(&b"; "[..]));
        }
        put(&mut headers, HOST, self.host.as_bytes());
        put(&mut headers, FORWARDED_URI, self.path.as_bytes());
        // Who stands before us knows better what the client calls it.
        for (name, value) in [(FORWARDED_HOST, self.host.as_str()), (FORWARDED_PROTO, "https")] {
            if !headers.contains_key(&name) {
                put(&mut headers, name, value.as_bytes());
            }
        }
        if changes_protocol {
            change_protocol(&mut headers, given);
        }
        headers
    }

    /// Leaves in an answer what the client is to hear.
    pub(super) fn back(&self, answer: &mut Response) {
        let given = answer.headers().clone();
        let changes_protocol = answer.status() == StatusCode::SWITCHING_PROTOCOLS;
        // The pod's version is about its own connection: the client's would end with an answer of HTTP/1.0.
        *answer.version_mut() = Version::default();
        let headers = answer.headers_mut();
        strip(headers);
        for name in PERMISSIONS {
            headers.remove(name);
        }
        if changes_protocol {
            change_protocol(headers, &given);
        }
        let location = given.get(LOCATION).and_then(|location| self.location(location.to_str().ok()?));
        if let Some(location) = location {
            put(headers, LOCATION, location.as_bytes());
        }
    }

    /// Where the client finds what the pod calls so; `None` where that is right as it is.
    fn location(&self, given: &str) -> Option<String> {
        let (rest, scheme_port) = match (given.strip_prefix("http:"), given.strip_prefix("https:")) {
            (Some(rest), _) => (rest, 80),
            (_, Some(rest)) => (rest, 443),
            _ => (given, self.port),
        };
        let path = match rest.strip_prefix("//") {
            Some(rest) => {
                let (host, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
                if host != self.host && !self.is_pod(host, scheme_port) {
                    return None;
                }
                path
            }
            None if rest.starts_with('/') => rest,
            None => return None,
        };
        // Some servers know under which path they are found.
        let is_whole = path
            .strip_prefix(&self.own)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?', '#']));
        let own = if is_whole { "" } else { &self.own };
        let slash = if path.starts_with('/') { "" } else { "/" };
        Some(format!("{own}{slash}{path}"))
    }

    fn is_pod(&self, host: &str, scheme_port: u16) -> bool {
        let Ok(host) = host.parse::<Authority>() else { return false };
        let ip = host.host().trim_start_matches('[').trim_end_matches(']');
        !self.ip.is_empty() && ip == self.ip && host.port_u16().unwrap_or(scheme_port) == self.port
    }
}

fn put(headers: &mut HeaderMap, name: HeaderName, value: &[u8]) {
    if let Ok(value) = HeaderValue::from_bytes(value) {
        headers.insert(name, value);
    }
}

/// Removes what is about the connection on which it came.
fn strip(headers: &mut HeaderMap) {
    // It says the length of what the coding had, if anything.
    if headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    }
    let listed = headers.get_all(CONNECTION).iter().filter_map(|value| value.to_str().ok());
    let listed = listed.flat_map(|value| value.split(',')).filter_map(|name| name.trim().parse().ok());
    let listed: Vec<HeaderName> = listed.collect();
    for name in listed.iter().chain(&OF_A_CONNECTION) {
        headers.remove(name);
    }
}

/// Says again to which protocol the connection changes, which is meant for either side.
fn change_protocol(headers: &mut HeaderMap, given: &HeaderMap) {
    if let Some(protocol) = given.get(UPGRADE) {
        headers.insert(UPGRADE, protocol.clone());
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(given: &[(&str, &str)]) -> HeaderMap {
        given
            .iter()
            .map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap()))
            .collect()
    }

    fn way() -> Way {
        Way {
            own: "/api/v1/namespaces/a/pods/b/proxy".into(),
            path: "/api/v1/namespaces/a/pods/b/proxy/x".into(),
            host: "desk:8443".into(),
            ip: "172.17.0.5".into(),
            port: 8888,
        }
    }

    #[test]
    fn a_pod_hears_no_credentials_and_nothing_of_the_clients_connection() {
        let given = headers(&[
            ("authorization", "Bearer secret"),
            ("impersonate-user", "ann"),
            ("impersonate-extra-scopes", "all"),
            ("proxy-authorization", "Basic secret"),
            ("connection", "keep-alive, X-Only-Here"),
            ("x-only-here", "1"),
            ("te", "trailers"),
            ("upgrade", "websocket"),
            ("accept", "text/html"),
        ]);
        let heard = way().there(&given, false);
        let expected = headers(&[
            ("accept", "text/html"),
            ("host", "desk:8443"),
            ("x-forwarded-uri", "/api/v1/namespaces/a/pods/b/proxy/x"),
            ("x-forwarded-host", "desk:8443"),
            ("x-forwarded-proto", "https"),
        ]);
        assert_eq!(heard, expected);
        let heard = way().there(&given, true);
        assert_eq!(heard["upgrade"], "websocket");
        assert_eq!(heard["connection"], "Upgrade");
    }

    #[test]
    fn cookies_that_came_one_by_one_are_sent_together() {
        let mut given = headers(&[("cookie", "a=1")]);
        given.append(COOKIE, "b=2".parse().unwrap());
        let heard = way().there(&given, false);
        assert_eq!(heard.get_all(COOKIE).iter().collect::<Vec<_>>(), ["a=1; b=2"]);
    }

    #[test]
    fn an_answer_opens_the_api_to_no_other_page() {
        let mut answer = Response::default();
        *answer.headers_mut() = headers(&[
            ("access-control-allow-origin", "*"),
            ("access-control-allow-credentials", "true"),
            ("connection", "close"),
            ("set-cookie", "a=1"),
        ]);
        way().back(&mut answer);
        assert_eq!(*answer.headers(), headers(&[("set-cookie", "a=1")]));
    }

    #[test]
    fn a_location_leads_to_the_pod_again() {
        let own = "/api/v1/namespaces/a/pods/b/proxy";
        for (given, expected) in [
            ("/login?next=%2F", Some(format!("{own}/login?next=%2F"))),
            ("http://desk:8443/tree#x", Some(format!("{own}/tree#x"))),
            ("http://172.17.0.5:8888", Some(format!("{own}/"))),
            ("//172.17.0.5:8888?x", Some(format!("{own}/?x"))),
            ("/api/v1/namespaces/a/pods/b/proxy/y", Some(format!("{own}/y"))),
            ("/api/v1/namespaces/a/pods/b/proxying", Some(format!("{own}{own}ing"))),
            ("next", None),
            ("http://172.17.0.5/other-server", None),
            ("https://example.com/x", None),
            ("mailto:ann@example.com", None),
        ] {
            assert_eq!(way().location(given), expected, "{given}");
        }
    }
}
