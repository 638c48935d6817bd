//! The Kubernetes API, which every desktop serves alike.
//!
//! Owns the wire: paths, forms, defaults, validation, patches, tables and errors as Kubernetes clients know them.
//! It reads the desktop's own view and writes through [`Propose`]; it must never know who orders writes, how
//! desktops talk to one another, or what runs containers.
//!
//! What is particular to a kind stands in [`kinds`], one entry each.

pub mod access;
mod account_token;
mod admission;
pub mod apply;
mod aside;
pub mod auth;
mod autoscaling_v1;
mod binding;
mod body;
mod canonical;
mod certificates;
mod commit;
mod components;
mod contention;
mod create;
mod credentials;
mod defaults;
pub mod definition;
mod delete;
mod discovery;
mod dispatch;
mod encoding;
mod events_v1;
pub mod format;
mod health;
pub mod kinds;
mod log;
mod metrics;
mod monitoring;
mod negotiate;
mod openapi;
mod page;
pub mod patch;
mod protobuf;
mod proxy;
mod query;
mod read;
mod reviews;
mod scale;
pub mod schema;
mod selector;
pub mod serve;
mod service;
pub mod status;
mod stream;
mod strict;
mod table;
mod target;
pub mod tokens;
mod update;
mod validate;
mod value;
pub mod version;
mod watch;
mod yaml;

pub use auth::{Authenticate, Tokens, User, require_token};
pub use serve::serve;

use crate::format::exposition::Page;
use crate::tokens::TokenKeeper;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, Uri};
use axum::middleware::{from_fn, from_fn_with_state, map_request};
use axum::response::IntoResponse;
use axum::routing::{MethodRouter, get, post};
use axum::{Extension, Router};
use gaggle_base::documents::Documents;
use gaggle_base::pods::PodStreams;
use gaggle_base::usage::Usages;
use gaggle_sched::state::{Propose, View};
use k8s_openapi::jiff::Timestamp;
use monitoring::Requests;
use std::sync::Arc;
use tokio::sync::watch::Receiver;

/// All that the API needs of the desktop that it runs on.
#[derive(Clone)]
pub struct ApiState {
    pub view: View,
    /// What is served.
    pub kinds: kinds::Kinds,
    pub propose: Arc<dyn Propose>,
    pub documents: Arc<dyn Documents>,
    pub pods: Arc<dyn PodStreams>,
    pub usages: Arc<dyn Usages>,
    pub tokens: Arc<TokenKeeper>,
    /// This desktop's name.
    pub node: String,
    /// Whether writes would be ordered now. While it is false they are kept as intent without being proposed.
    pub quorum: Receiver<bool>,
}

/// The whole API behind its tokens.
pub fn router(state: ApiState) -> Router {
    router_with(state, Router::new(), |_| ())
}

/// The API and `more` routes, such as the daemon's own, all behind the same tokens and the same rules. `measured` adds
/// what the daemon has measured to `/metrics`.
pub fn router_with<M>(state: ApiState, more: Router, measured: M) -> Router
where
    M: Fn(&mut Page) + Clone + Send + Sync + 'static,
{
    let (auth, gate): (Arc<dyn Authenticate>, _) = (state.tokens.clone(), state.clone());
    let requests = Arc::new(Requests::new(state.kinds.clone()));
    let counted = requests.clone();
    let metrics = move |State(state): State<ApiState>| {
        std::future::ready(monitoring::answer(&state, &requests, &measured))
    };
    let mut router = Router::new();
    for review in reviews::ALL {
        let answer =
            move |State(state): State<ApiState>,
                  Extension(user): Extension<User>,
                  uri: Uri,
                  headers: HeaderMap,
                  body: Body| async move { review.answer(&state, &user, &uri, &headers, body).await };
        router = router.route(&review.route(), post(answer));
    }
    // Some clients end these with a slash.
    let listings: [(&str, MethodRouter<ApiState>); 6] = [
        ("/version", get(version::version)),
        ("/api", get(discovery::api)),
        ("/api/v1", get(discovery::core_resources)),
        ("/apis", get(discovery::apis)),
        ("/apis/{group}", get(discovery::api_group)),
        ("/apis/{group}/{version}", get(discovery::group_resources)),
    ];
    for (path, answer) in listings {
        router = router.route(path, answer.clone()).route(&format!("{path}/"), answer);
    }
    router
        .route("/", get(discovery::index))
        .merge(metrics::routes())
        .merge(components::routes())
        .fallback(dispatch::resources)
        .layer(from_fn(encoding::encode))
        .merge(health::routes())
        .route("/metrics", get(metrics))
        .route("/openapi/v2", get(openapi::in_version_2))
        .route("/openapi/v3", get(openapi::index))
        .route("/openapi/v3/{*path}", get(openapi::group_document))
        .route(binding::ROUTE, post(binding::create))
        .route(credentials::USERS, post(credentials::users))
        .route(credentials::REVOCATIONS, post(credentials::revocations))
        .method_not_allowed_fallback(async || status::ApiError::method_not_allowed().into_response())
        .with_state(state)
        .merge(more)
        .layer(from_fn_with_state(counted, monitoring::count))
        .layer(from_fn_with_state(gate, access::guard))
        .layer(from_fn_with_state(auth, require_token))
        .layer(map_request(watch::to_query))
}

/// The time as Kubernetes writes it: whole seconds.
fn now() -> Timestamp {
    let now = Timestamp::now();
    Timestamp::from_second(now.as_second()).unwrap_or(now)
}

#[cfg(test)]
mod tests;
