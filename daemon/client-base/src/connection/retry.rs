//! Repeating the requests that a Kubernetes API server has turned away unread, as client-go does.

use super::{Connection, RequestError};
use axum::body::{Body, Bytes};
use axum::http::{self, Request, Response, StatusCode, header};
use std::sync::Once;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// For how long one request may be throttled.
const THROTTLED_WITHIN: Duration = Duration::from_secs(600);
const TELL_AFTER: Duration = Duration::from_secs(5);
/// The bounds of a wait, in seconds.
const PAUSE: (u64, u64) = (1, 30);

static TOLD: Once = Once::new();

impl Connection {
    /// As [`Connection::send`], within the time for an answer. It waits while it is throttled, and renews refused credentials
    /// once. A gaggle node does neither.
    pub(super) async fn send_patiently(
        &self,
        request: http::Result<Request<Bytes>>,
    ) -> Result<Response<Body>, RequestError> {
        let request = request.map_err(|error| self.broken(error))?;
        let began = Instant::now();
        let mut reloading = self.reloading.as_ref();
        loop {
            let sent = Instant::now();
            let response = self.in_time(self.transmit(request.clone().map(Body::from))).await?;
            match response.status() {
                _ if self.is_gaggle => {}
                StatusCode::UNAUTHORIZED if let Some(reloading) = reloading.take() => {
                    reloading.reload(sent).await;
                    continue;
                }
                StatusCode::TOO_MANY_REQUESTS
                    if began.elapsed() < THROTTLED_WITHIN && !is_eviction(&request) =>
                {
                    if began.elapsed() > TELL_AFTER {
                        TOLD.call_once(|| eprintln!("waiting: {} is throttling requests", self.address));
                    }
                    let asked = response
                        .headers()
                        .get(header::RETRY_AFTER)
                        .and_then(|it| it.to_str().ok()?.parse().ok());
                    sleep(Duration::from_secs(asked.unwrap_or(0).clamp(PAUSE.0, PAUSE.1))).await;
                    continue;
                }
                _ => {}
            }
            return self.in_time(self.accept(response)).await;
        }
    }
}

/// Its 429 means that a disruption budget forbids it.
fn is_eviction(request: &Request<Bytes>) -> bool {
    request.uri().path().ends_with("/eviction")
}
