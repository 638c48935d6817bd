//! Engine health check. A hung engine keeps its event stream open but sends nothing.

use super::reports::Report;
use crate::engine::Engine;
use gaggle_common::ticks;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// The poll interval, shortened in tests.
const EVERY: Duration = Duration::from_millis(if cfg!(test) { 50 } else { 5_000 });

/// Polls until the engine fails to respond, and reports that.
pub(super) async fn watch(engine: Arc<dyn Engine>, reports: mpsc::Sender<Report>) {
    loop {
        ticks::tick(EVERY).await;
        if let Err(error) = engine.ping().await {
            // The loop may have ended.
            let _ = reports.send(Report::Silent { engine, error }).await;
            return;
        }
    }
}
