//! A node that is leaving takes no more writes, since it could acknowledge one and then erase its only copy.

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tokio_util::sync::CancellationToken;

pub(crate) async fn refuse_writes(
    State(leaving): State<CancellationToken>,
    request: Request,
    next: Next,
) -> Response {
    if leaving.is_cancelled() && !request.method().is_safe() {
        return (StatusCode::SERVICE_UNAVAILABLE, "this node is leaving its cluster: use another\n")
            .into_response();
    }
    next.run(request).await
}
