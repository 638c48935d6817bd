//! Who is asking: bearer tokens, and the middleware that lets nobody else past. Browsers, which cannot set a header for a
//! WebSocket, give theirs as one of its subprotocols.
//!
//! Anonymous requests get `/healthz`, `/livez`, `/readyz` and `/version` (with what follows them), as on a
//! Kubernetes API server; everything else needs a token. Tokens are never logged and have no Debug.

pub use crate::tokens::{Authenticate, Tokens, User};

use super::serve::Visitor;
use crate::tokens::{ANONYMOUS, UNAUTHENTICATED};
use axum::extract::{Request, State};
use axum::http::header::{self, SEC_WEBSOCKET_PROTOCOL};
use axum::http::{HeaderMap, HeaderValue};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use gaggle_model::status::ApiError;
use std::sync::Arc;

/// What stands before a token that is given as a subprotocol.
const TOKEN_PROTOCOL: &str = "base64url.bearer.authorization.k8s.io.";

/// For `axum::middleware::from_fn_with_state`: answers 401 without a known token, and puts the [`User`] into the
/// request's extensions otherwise.
pub(crate) async fn require_token(
    State(auth): State<Arc<dyn Authenticate>>,
    mut request: Request,
    next: Next,
) -> Response {
    // Also where it is not needed: a subprotocol is said back to the client, and a token never is.
    let protocol = take_token_protocol(request.headers_mut());
    let token = request
        .headers()
        .get(header::AUTHORIZATION)
        .and_then(|value| value.to_str().ok())
        .and_then(|value| value.split_once(' '))
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
        .map(|(_, token)| token.trim().to_owned());
    let user = match token.or(protocol) {
        Some(token) => auth.authenticate(&token),
        None if open_to_all(request.uri().path()) => {
            let groups = vec![UNAUTHENTICATED.to_owned()];
            Some(User { name: ANONYMOUS.to_owned(), groups, ..User::default() })
        }
        None => None,
    };
    let Some(user) = user else { return ApiError::unauthorized().into_response() };
    if let Some(visitor) = request.extensions().get::<Visitor>().filter(|_| user.name != ANONYMOUS) {
        visitor.recognize();
    }
    request.extensions_mut().insert(user);
    next.run(request).await
}

/// Takes the token out of the subprotocols that a client offers; `None` if there is none, or if it offers nothing else
/// that could be agreed on.
fn take_token_protocol(headers: &mut HeaderMap) -> Option<String> {
    let offered = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|value| value.to_str().ok());
    let offered = offered.flat_map(|value| value.split(',')).map(str::trim);
    let (tokens, others): (Vec<&str>, Vec<&str>) =
        offered.partition(|protocol| protocol.starts_with(TOKEN_PROTOCOL));
    let bytes = URL_SAFE_NO_PAD.decode(tokens.first()?.strip_prefix(TOKEN_PROTOCOL)?).ok();
    let others = HeaderValue::from_str(&others.join(", ")).ok().filter(|others| !others.is_empty());
    match others {
        Some(others) => {
            headers.insert(SEC_WEBSOCKET_PROTOCOL, others);
            String::from_utf8(bytes?).ok()
        }
        None => {
            headers.remove(SEC_WEBSOCKET_PROTOCOL);
            None
        }
    }
}

/// Whether a path tells how a desktop is and nothing else.
pub(crate) fn open_to_all(path: &str) -> bool {
    let first = path.trim_start_matches('/').split('/').next().unwrap_or_default();
    matches!(first, "healthz" | "livez" | "readyz" | "version")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_browsers_token_is_taken_and_not_said_back() {
        let token = format!("{TOKEN_PROTOCOL}{}", URL_SAFE_NO_PAD.encode("secret"));
        let taken = |offered: &str| {
            let mut headers = HeaderMap::from_iter([(SEC_WEBSOCKET_PROTOCOL, offered.parse().unwrap())]);
            let token = take_token_protocol(&mut headers);
            let left = headers.get(SEC_WEBSOCKET_PROTOCOL).map(|left| left.to_str().unwrap().to_owned());
            (token, left)
        };
        let both = format!("{token}, base64.binary.k8s.io");
        assert_eq!(taken(&both), (Some("secret".into()), Some("base64.binary.k8s.io".into())));
        assert_eq!(taken(&token), (None, None), "there is nothing to agree on");
        assert_eq!(taken(&format!("{TOKEN_PROTOCOL}!,a,b")), (None, Some("a, b".into())));
        assert_eq!(taken("v4.channel.k8s.io"), (None, Some("v4.channel.k8s.io".into())));
    }

    #[test]
    fn only_health_and_version_are_open() {
        assert!(open_to_all("/healthz") && open_to_all("/readyz/x") && open_to_all("/version"));
        for closed in ["/api", "/apis/version", "/versions", "/", "/openapi/v3", "/gaggle/v1/status"] {
            assert!(!open_to_all(closed), "{closed}");
        }
    }
}
