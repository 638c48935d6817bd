//! Translation of the page's requests into API requests, and of the answers into inert responses.

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{self, HeaderMap, HeaderName, HeaderValue};
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use serde_json::json;
use tower::ServiceExt;

/// The rest of such a path is the API's.
const API_PREFIX: &str = "/dashboard/k8s";
/// Takes a form with `token`, `path` and `name`. A browser streams a form's answer to disk, unlike a `fetch`'s.
const DOWNLOAD: &str = "/dashboard/download";
const MAX_FORM_BYTES: usize = 64 << 10;

/// A browser cannot set a WebSocket's headers, so the page offers these as subprotocols.
const TOKEN_PROTOCOL: &str = "bearer.";
const TABLE_PROTOCOL: &str = "as.table";
const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";

/// All other headers are dropped, `Impersonate-*` and `Authorization` among them.
const PASSED_HEADERS: [HeaderName; 6] = [
    header::ACCEPT,
    header::CONTENT_TYPE,
    header::CONNECTION,
    header::UPGRADE,
    header::SEC_WEBSOCKET_KEY,
    header::SEC_WEBSOCKET_VERSION,
];

/// A request for the API, without credentials.
pub(crate) struct Call {
    /// What the page signed in with; empty if it sent nothing.
    pub token: String,
    pub request: Request,
    /// The name under which the browser saves the answer.
    attachment: Option<String>,
}

impl Call {
    pub(crate) fn is_meant(request: &Request) -> bool {
        let path = request.uri().path();
        path.starts_with(API_PREFIX) || (path == DOWNLOAD && request.method() == Method::POST)
    }

    pub(crate) async fn of(request: Request) -> Result<Self, &'static str> {
        let (mut parts, body) = request.into_parts();
        let sent = std::mem::take(&mut parts.headers);
        parts.headers.insert(header::USER_AGENT, HeaderValue::from_static("gaggle-dashboard"));
        if parts.uri.path() == DOWNLOAD {
            let form =
                axum::body::to_bytes(body, MAX_FORM_BYTES).await.map_err(|_| "the form is too large")?;
            let field = |name: &str| {
                let found = url::form_urlencoded::parse(&form).find(|(key, _)| key == name);
                found.map(|(_, value)| value.into_owned()).unwrap_or_default()
            };
            (parts.method, parts.uri) = (Method::GET, api_uri(&field("path"))?);
            let request = Request::from_parts(parts, Body::empty());
            return Ok(Self { token: field("token"), request, attachment: Some(field("name")) });
        }
        let target = parts.uri.path_and_query().and_then(|target| target.as_str().strip_prefix(API_PREFIX));
        parts.uri = api_uri(target.unwrap_or_default())?;
        for name in PASSED_HEADERS {
            parts.headers.extend(sent.get(&name).map(|value| (name.clone(), value.clone())));
        }
        if protocols(&sent).next().is_some() {
            parts.headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static("binary.k8s.io"));
        }
        if protocols(&sent).any(|protocol| protocol == TABLE_PROTOCOL) {
            parts.headers.insert(header::ACCEPT, HeaderValue::from_static(TABLE));
        }
        Ok(Self { token: token(&sent).into(), request: Request::from_parts(parts, body), attachment: None })
    }

    /// The answer may hold users' files, so a browser must never run it as a page of this origin.
    pub(crate) async fn send(self, api: Router) -> Response {
        let Ok(mut response) = api.oneshot(self.request).await;
        let attachment = self.attachment.filter(|_| response.status().is_success());
        let headers = response.headers_mut();
        for (name, value) in [
            (header::CONTENT_SECURITY_POLICY, "default-src 'none'; sandbox allow-downloads"),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::CACHE_CONTROL, "no-store"),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        if let Some(name) = attachment {
            let name: String = name.bytes().map(|byte| format!("%{byte:02X}")).collect();
            let value = HeaderValue::try_from(format!("attachment; filename*=UTF-8''{name}"));
            headers.insert(header::CONTENT_DISPOSITION, value.expect("it is ASCII"));
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        }
        response
    }
}

fn api_uri(target: &str) -> Result<Uri, &'static str> {
    target.parse().ok().filter(|_| target.starts_with('/')).ok_or("the request names no path of the API")
}

fn protocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let offered =
        headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|value| value.to_str().ok());
    offered.flat_map(|list| list.split(',')).map(str::trim)
}

pub(crate) fn token(headers: &HeaderMap) -> &str {
    let bearer =
        headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    bearer
        .or_else(|| protocols(headers).find_map(|protocol| protocol.strip_prefix(TOKEN_PROTOCOL)))
        .unwrap_or_default()
}

/// An error in the form of a Kubernetes `Status`.
pub fn refusal(code: StatusCode, message: &str) -> Response {
    let status = json!({"kind": "Status", "status": "Failure", "code": code.as_u16(), "message": message});
    (code, axum::Json(status)).into_response()
}
