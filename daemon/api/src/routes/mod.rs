//! The router and its request handlers.

pub(crate) mod account_token;
pub(crate) mod argo;
pub(crate) mod binding;
pub(crate) mod components;
pub(crate) mod credentials;
pub(crate) mod discovery;
pub(crate) mod dispatch;
pub(crate) mod health;
pub(crate) mod home;
pub(crate) mod lag;
pub(crate) mod log;
pub(crate) mod metrics;
pub(crate) mod monitoring;
pub(crate) mod openapi;
pub(crate) mod proxy;
pub(crate) mod resize;
pub(crate) mod reviews;
pub(crate) mod scale;
pub(crate) mod stream;
pub(crate) mod watch;

use crate::access;
use crate::http::auth::require_token;
use crate::http::{encoding, version};
use crate::state::ApiState;
use crate::tokens::{Authenticate, User};
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, Uri};
use axum::middleware::{from_fn, from_fn_with_state, map_request};
use axum::response::IntoResponse;
use axum::routing::{MethodRouter, get, post};
use axum::{Extension, Router};
use gaggle_model::format::exposition::Page;
use gaggle_model::{review_kinds, status};
use monitoring::Requests;
use std::sync::Arc;

/// The API and `more` routes, such as the daemon's own, all behind the same tokens and the same rules. `measured` adds
/// what the daemon has measured to `/metrics`.
pub fn router<M>(mut state: ApiState, more: Router, measured: M) -> Router
where
    M: Fn(&mut Page) + Clone + Send + Sync + 'static,
{
    let absence = Arc::new(lag::Absence::new(state.clone()));
    let unseen = lag::Unseen::install(&mut state);
    let (auth, gate): (Arc<dyn Authenticate>, _) = (state.tokens.clone(), state.clone());
    let requests = Arc::new(Requests::new(state.kinds.clone()));
    let counted = requests.clone();
    let metrics = move |State(state): State<ApiState>| {
        std::future::ready(monitoring::answer(&state, &requests, &measured))
    };
    let mut router = Router::new();
    for review in review_kinds::ALL {
        let answer = move |State(state): State<ApiState>,
                           Extension(user): Extension<User>,
                           uri: Uri,
                           headers: HeaderMap,
                           body: Body| async move {
            reviews::answer(review, &state, &user, &uri, &headers, body).await
        };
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
        .route(resize::ROUTE, get(resize::answer).put(resize::answer).patch(resize::answer))
        .route(gaggle_base::grants::HOME, get(home::answer))
        .route(credentials::USERS, post(credentials::users))
        .route(credentials::REVOCATIONS, post(credentials::revocations))
        .method_not_allowed_fallback(async || status::ApiError::method_not_allowed().into_response())
        .with_state(state)
        .merge(more)
        .layer(from_fn_with_state(absence, lag::confirm))
        .layer(from_fn_with_state(unseen, lag::hold))
        .layer(from_fn_with_state(counted, monitoring::count))
        .layer(from_fn_with_state(gate, access::guard))
        .layer(from_fn_with_state(auth, require_token))
        .layer(map_request(watch::to_query))
}
