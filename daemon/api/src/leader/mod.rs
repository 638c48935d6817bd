//! The loops that run on the leader and write through the API's own handlers.

pub(crate) mod argo;
pub mod autoscale;
mod vertical;

use crate::state::ApiState;
use gaggle_common::panics::Panic;
use gaggle_model::now;
use gaggle_sched::controller::{Note, notes};
use gaggle_sched::state::Key;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// Stores an Event on the object whose reconciliation panicked.
async fn report_panic(state: &ApiState, key: &Key, source: &'static str, panic: &Panic) {
    let event = [Note::panicked(key, source, panic)];
    for txn in state.view.read(|store| notes::record(store, &event, &Time(now()), &state.node)) {
        if let Err(error) = state.propose.propose(txn).await {
            tracing::debug!(%key, %error, "cannot store an event");
        }
    }
}
