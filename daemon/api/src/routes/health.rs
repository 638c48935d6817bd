//! `/livez`, `/readyz` and `/healthz`: whether this desktop is well, and the checks by which that is said, each with a path of its
//! own. In the words of Kubernetes' API server (`k8s.io/apiserver/pkg/server/healthz`).

use super::lag::MajorityConnected;
use crate::http::query::Query;
use crate::state::ApiState;
use axum::extract::{Path, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use gaggle_base::health::NO_LEADER;
use gaggle_model::status::ApiError;
use std::collections::BTreeSet;
use std::fmt::Write;

type Majority = Option<Extension<MajorityConnected>>;

/// One thing that can be wrong.
struct Check {
    name: &'static str,
    /// What is, if it is.
    trouble: fn(&ApiState, &Majority) -> Option<&'static str>,
}

/// This process answers.
const PING: Check = Check { name: "ping", trouble: |_, _| None };
/// Writes would be ordered.
const QUORUM: Check = Check { name: "quorum", trouble: no_quorum };

/// What is asked, and the checks behind it.
static ALL: [(&str, &[Check]); 3] = [("healthz", &[PING]), ("livez", &[PING]), ("readyz", &[PING, QUORUM])];

pub(crate) fn no_quorum(state: &ApiState, majority: &Majority) -> Option<&'static str> {
    let is_connected = majority.as_ref().is_some_and(|Extension(majority)| *majority.0.borrow());
    let why = if is_connected { NO_LEADER } else { "a majority of the cluster's nodes is not reachable" };
    (!*state.quorum.borrow()).then_some(why)
}

/// For discovery.
pub(crate) fn paths() -> impl Iterator<Item = String> {
    ALL.iter().flat_map(|(asked, checks)| {
        let own = checks.iter().map(move |check| format!("/{asked}/{}", check.name));
        std::iter::once(format!("/{asked}")).chain(own)
    })
}

pub(crate) fn routes() -> Router<ApiState> {
    ALL.iter().fold(Router::new(), |router, (asked, checks)| {
        let whole = async move |State(state): State<ApiState>, majority: Majority, uri: Uri| {
            told(&state, &majority, asked, checks, &uri)
        };
        let one = async move |State(state): State<ApiState>, majority: Majority, Path(name): Path<String>| {
            let check = checks.iter().find(|check| check.name == name).ok_or_else(ApiError::no_such_path)?;
            Ok::<_, ApiError>(match (check.trouble)(&state, &majority) {
                None => "ok".into_response(),
                Some(why) => failed(format!("internal server error: {why}\n")),
            })
        };
        router.route(&format!("/{asked}"), get(whole)).route(&format!("/{asked}/{{check}}"), get(one))
    })
}

/// What all checks say together, but for those that the client would rather not hear of.
fn told(
    state: &ApiState,
    majority: &Majority,
    asked: &str,
    checks: &[Check],
    uri: &Uri,
) -> Result<Response, ApiError> {
    let query = Query::of(uri)?;
    let mut excluded: BTreeSet<&str> = query.all("exclude").collect();
    let (mut lines, mut is_well) = (String::new(), true);
    for Check { name, trouble } in checks {
        // Writing to memory does not fail.
        let _ = match trouble(state, majority) {
            _ if excluded.remove(name) => writeln!(lines, "[+]{name} excluded: ok"),
            None => writeln!(lines, "[+]{name} ok"),
            Some(why) => {
                is_well = false;
                writeln!(lines, "[-]{name} failed: {why}")
            }
        };
    }
    if !excluded.is_empty() {
        let names: Vec<String> = excluded.iter().map(|name| format!("{name:?}")).collect();
        let names = names.join(",");
        lines += &format!("warn: some health checks cannot be excluded: no matches for {names}\n");
    }
    Ok(match (is_well, query.all("verbose").next()) {
        (false, _) => failed(format!("{lines}{asked} check failed\n")),
        (true, None) => "ok".into_response(),
        (true, Some(_)) => format!("{lines}{asked} check passed\n").into_response(),
    })
}

fn failed(why: String) -> Response {
    (StatusCode::INTERNAL_SERVER_ERROR, why).into_response()
}
