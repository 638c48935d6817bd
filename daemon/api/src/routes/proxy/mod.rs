//! `pods/NAME/proxy` and `services/NAME/proxy`: HTTP with a pod, by way of this desktop.
//!
//! `place` says which port of which pod is meant, `headers` what is said on either side that the other is not to hear, and
//! `exchange` carries a request there and its answer back. What passes is never held whole.

mod exchange;
mod headers;
mod place;

use super::stream::request::pod_ref;
use crate::http::target::{Target, split_at_proxy};
use crate::state::ApiState;
use crate::verbs::read;
use axum::body::Body;
use axum::extract::Request;
use axum::http::header::LOCATION;
use axum::http::{HeaderValue, Method, StatusCode, Uri};
use axum::response::Response;
use gaggle_base::pods::Reach;
use gaggle_model::status::ApiError;
use gaggle_sched::state::{Object, Resource};
use headers::Way;
use hyper::upgrade::OnUpgrade;
use place::Wanted;
use std::fmt::Display;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Requests that are passed on by this desktop at once, those among them that have become connections. Each may hold some
/// hundred kilobytes.
const PASSED_AT_ONCE: usize = 512;

static PLACES: Semaphore = Semaphore::const_new(PASSED_AT_ONCE);

const METHODS: [Method; 7] =
    [Method::GET, Method::HEAD, Method::POST, Method::PUT, Method::PATCH, Method::DELETE, Method::OPTIONS];

/// Passes a request on to the pod that is meant, and its answer back.
pub(crate) async fn pass_on(
    state: &ApiState,
    target: &Target,
    request: Request,
) -> Result<Response, ApiError> {
    let (mut parts, body) = request.into_parts();
    if !METHODS.contains(&parts.method) {
        return Err(ApiError::method_not_allowed());
    }
    let (pod, port, is_tls) = find(state, target)?;
    let (own, rest) = split_at_proxy(parts.uri.path());
    // One slash, since a browser would take what follows two for a host.
    let own = format!("/{}", own.trim_start_matches('/'));
    let query = parts.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let client = parts.extensions.remove::<OnUpgrade>();
    if rest.is_empty() && client.is_none() && matches!(parts.method, Method::GET | Method::HEAD) {
        // A page's relative links are to lead to its own server.
        return moved(&format!("{own}/{query}"));
    }
    let path = if rest.is_empty() { "/" } else { rest };
    let uri: Uri = format!("{path}{query}").parse().map_err(|_| ApiError::no_such_path())?;

    let place = PLACES.try_acquire().map_err(|_| {
        let message = format!("this node is already proxying {PASSED_AT_ONCE} requests");
        ApiError::new(429, "TooManyRequests", message)
    })?;
    let way = Way::of(&parts, own, (pod.value(), port));
    let mut passed = Request::new(body);
    *passed.headers_mut() = way.there(&parts.headers, client.is_some());
    (*passed.method_mut(), *passed.uri_mut()) = (parts.method, uri);
    let connection =
        state.pods.port(&pod_ref(pod.value())?, port, Reach::Network).await.map_err(unreachable)?;
    let connection = if is_tls { exchange::encrypted(connection).await } else { Ok(connection) };
    let connection = connection.map_err(unreachable)?;
    let mut answer = exchange::exchange(connection, passed, client, place).await.map_err(unreachable)?;
    way.back(&mut answer);
    Ok(answer)
}

/// The pod and its port, and whether it is to be spoken to by TLS.
fn find(state: &ApiState, target: &Target) -> Result<(Arc<Object>, u16, bool), ApiError> {
    let wanted = Wanted::parse(&target.name).ok_or_else(|| {
        ApiError::bad_request(format!("invalid {} request {:?}", target.kind.singular, target.name))
    })?;
    let named = Target { name: wanted.name.to_owned(), ..target.clone() };
    let object = read::current(state, &named)?;
    let (pod, port) = if target.kind.is("", "Service") {
        let pods: Vec<Arc<Object>> = state.view.read(|store| {
            let all = store.list(&Resource::fixed("pods"), Some(&target.namespace));
            all.filter(|(_, pod)| place::stands_for(pod.value(), object.value()))
                .map(|(_, pod)| pod.clone())
                .collect()
        });
        wanted.behind(object.value(), &pods, rand::random())?
    } else {
        let port = wanted.port_of(object.value())?;
        (object, port)
    };
    if place::is_open(pod.value(), port) {
        return Ok((pod, port, wanted.is_tls));
    }
    let why =
        format!("port {port} is not declared: only the declared ports of a hostNetwork pod can be proxied");
    Err(ApiError::forbidden(&target.kind, &named.name, &why))
}

fn moved(to: &str) -> Result<Response, ApiError> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    let to = HeaderValue::from_str(to).map_err(|_| ApiError::no_such_path())?;
    response.headers_mut().insert(LOCATION, to);
    Ok(response)
}

/// In Kubernetes' words. Without a `Retry-After`: clients would try again in silence.
fn unreachable(why: impl Display) -> ApiError {
    ApiError::new(503, "ServiceUnavailable", format!("error trying to reach service: {why}"))
}
