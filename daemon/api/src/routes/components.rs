//! `componentstatuses`: whether the parts of a cluster are well, as `kubectl get cs` asks. Kubernetes has deprecated them, and
//! people and scripts go on asking. Kept nowhere.
//!
//! The parts that exist here run where the leader is, so that they are as well as the quorum.

use super::discovery::Answered;
use super::health;
use crate::http::negotiate::Form;
use crate::http::query::Query;
use crate::state::ApiState;
use axum::Router;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, Uri};
use axum::response::Response;
use axum::routing::get;
use gaggle_model::kinds::Scope;
use gaggle_model::status::{ApiError, json_response, warn};
use gaggle_model::table::{of_components, partial};
use serde_json::{Value, json};

const KIND: &str = "ComponentStatus";
const PLURAL: &str = "componentstatuses";
const DEPRECATED: &str = "v1 ComponentStatus is deprecated in v1.19+";

const COMPONENTS: [&str; 2] = ["controller-manager", "scheduler"];

/// For discovery.
pub(crate) fn answered() -> impl Iterator<Item = Answered> {
    std::iter::once(Answered {
        group: "",
        version: "v1",
        kind: KIND,
        plural: PLURAL,
        singular: "componentstatus",
        short_names: &["cs"],
        scope: Scope::Cluster,
        verbs: &["get", "list"],
    })
}

pub(crate) fn routes() -> Router<ApiState> {
    let all = format!("/api/v1/{PLURAL}");
    Router::new().route(&format!("{all}/{{name}}"), get(one)).route(&all, get(list))
}

async fn list(State(state): State<ApiState>, headers: HeaderMap, uri: Uri) -> Result<Response, ApiError> {
    let all = COMPONENTS.map(|name| component(&state, name));
    Ok(answer(match form(&headers, &uri)? {
        Form::Object => {
            json!({"kind": format!("{KIND}List"), "apiVersion": "v1", "metadata": {}, "items": all})
        }
        Form::Partial => json!({"kind": "PartialObjectMetadataList", "apiVersion": "meta.k8s.io/v1",
            "metadata": {}, "items": all.each_ref().map(partial)}),
        Form::Table(with) => of_components(&all, with),
    }))
}

async fn one(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Response, ApiError> {
    let Some(name) = COMPONENTS.into_iter().find(|known| *known == name) else {
        return Err(ApiError::new(404, "NotFound", format!("{PLURAL} {name:?} not found")));
    };
    let component = component(&state, name);
    Ok(answer(match form(&headers, &uri)? {
        Form::Object => component,
        Form::Partial => partial(&component),
        Form::Table(with) => of_components(&[component], with),
    }))
}

fn form(headers: &HeaderMap, uri: &Uri) -> Result<Form, ApiError> {
    Form::of(headers, Query::of(uri)?.text("includeObject"))
}

fn answer(found: Value) -> Response {
    let mut response = json_response(200, &found);
    warn(&mut response, DEPRECATED);
    response
}

fn component(state: &ApiState, name: &str) -> Value {
    let (status, message) = match health::no_quorum(state, &None) {
        None => ("True", "ok"),
        Some(why) => ("False", why),
    };
    json!({"kind": KIND, "apiVersion": "v1", "metadata": {"name": name, "creationTimestamp": null},
        "conditions": [{"type": "Healthy", "status": status, "message": message}]})
}
