//! From a request to the function that answers it.

use super::argo::StandIn;
use super::scale::{self, Desired};
use super::{account_token, binding, discovery, log, proxy, stream, watch};
use crate::access::verb_of;
use crate::http::auth::User;
use crate::http::body::{self, Decoded};
use crate::http::negotiate::Form;
use crate::http::query::{Query, Run};
use crate::http::target::Target;
use crate::state::ApiState;
use crate::verbs::commit::Done;
use crate::verbs::delete::{self, Deleted, Options};
use crate::verbs::update;
use crate::verbs::{create, read};
use axum::extract::{Request, State};
use axum::http::Method;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use gaggle_model::kinds::Subresource;
use gaggle_model::patch::Patch;
use gaggle_model::status::{ApiError, json_response, warn};
use gaggle_model::typing::Typing;
use gaggle_model::value::{int, text};
use serde_json::{Value, json};

/// Everything below `/api/v1` and `/apis/GROUP/VERSION`.
pub(crate) async fn resources(State(state): State<ApiState>, request: Request) -> Response {
    match answer(&state, request).await {
        Ok(response) => response,
        Err(error) => {
            if error.code >= 500 {
                tracing::warn!(code = error.code, error = %error.message, "a request failed");
            }
            error.into_response()
        }
    }
}

async fn answer(state: &ApiState, request: Request) -> Result<Response, ApiError> {
    let target = Target::parse(&state.kinds, request.uri().path())?;
    if target.subresource == Some(Subresource::Proxy) {
        // A pod that does not answer is no trouble of this desktop's.
        let answer = proxy::pass_on(state, &target, request).await;
        return Ok(answer.unwrap_or_else(IntoResponse::into_response));
    }
    let (parts, body) = request.into_parts();
    let user = parts.extensions.get::<User>().cloned().ok_or_else(ApiError::unauthorized)?;
    let mut query = Query::of(&parts.uri)?.of_request(&parts.method, &parts.headers).asked_by(user);
    query.is_on_node = parts.extensions.get() == Some(&crate::access::Location::OnNode);
    check_verb(&target, &query, &parts.method)?;
    if let Some(stand_in) = StandIn::of(state, &target, &query, &parts) {
        return stand_in.answer(state, &query, parts).await;
    }
    if let Some(part @ (Subresource::Exec | Subresource::Attach | Subresource::PortForward)) =
        target.subresource
        && matches!(parts.method, Method::GET | Method::POST)
    {
        return stream::open(state, &target, &query, part, parts).await;
    }
    if matches!(parts.method, Method::GET | Method::HEAD) {
        return get(state, &target, &query, parts).await;
    }
    let headers = parts.headers;
    let bytes = body::read(body).await?;
    let media = body::media_type(&headers).to_owned();
    // Negotiated first: a write whose answer nobody would understand must not take place.
    let form = Form::of(&headers, query.text("includeObject"))?;
    let is_deletion = parts.method == Method::DELETE;
    let show = |done: Done, code: u16, warnings: Vec<String>| {
        let object = form.object(&target.kind, &done.object, gaggle_model::now());
        let mut told = target.kind.warnings(&done.object);
        told.extend(crate::verbs::pod_warnings::warnings(state, &target, &done.object));
        if target.subresource.is_none() && !is_deletion {
            told.extend(crate::verbs::workflow::warnings(state, &target.kind, &done.object));
        }
        with_warnings(json_response(code, &object), warnings.into_iter().chain(told).chain(done.warning))
    };
    match (parts.method, target.name.is_empty(), target.subresource) {
        (Method::POST, true, None) => {
            let decoded = body::decode(&media, &bytes, Typing::of(&target.kind))?;
            let (done, warnings) = create::create(state, &target, &query, decoded).await?;
            Ok(show(done, 201, warnings))
        }
        (Method::POST, false, Some(Subresource::Eviction)) => {
            let eviction = body::decode(&media, &bytes, Typing::FieldNames)?.value;
            evict(state, &target, &query, &eviction).await
        }
        (Method::POST, false, Some(Subresource::Binding)) => {
            let asked = body::decode(&media, &bytes, Typing::FieldNames)?.value;
            Ok(json_response(201, &binding::bind(state, &target, &query, &asked).await?))
        }
        (Method::POST, false, Some(Subresource::Token)) => {
            let asked = body::decode(&media, &bytes, Typing::FieldNames)?.value;
            Ok(json_response(201, &account_token::request(state, &target, asked)?))
        }
        (
            Method::PUT,
            false,
            None
            | Some(
                Subresource::Status
                | Subresource::Approval
                | Subresource::Finalize
                | Subresource::EphemeralContainers,
            ),
        ) => {
            let decoded = body::decode(&media, &bytes, Typing::of(&target.kind))?;
            let (done, warnings, made) = update::replace(state, &target, &query, decoded).await?;
            Ok(show(done, made.code(), warnings))
        }
        (
            Method::PATCH,
            false,
            None | Some(Subresource::Status | Subresource::Approval | Subresource::EphemeralContainers),
        ) => {
            let (done, warnings, made) = update::patch(state, &target, &query, &media, &bytes).await?;
            Ok(show(done, made.code(), warnings))
        }
        (Method::PUT, false, Some(Subresource::Scale)) => {
            let desired = Desired::Whole(body::decode(&media, &bytes, Typing::FieldNames)?.value);
            let done = scale::change(state, &target, &query, desired).await?;
            Ok(with_warnings(json_response(200, &done.object), done.warning))
        }
        (Method::PATCH, false, Some(Subresource::Scale)) => {
            let desired = Desired::Patch(Patch::parse(&media, &bytes)?.0);
            let done = scale::change(state, &target, &query, desired).await?;
            Ok(with_warnings(json_response(200, &done.object), done.warning))
        }
        (Method::DELETE, is_collection, None) => {
            let Decoded { value, .. } = match bytes.is_empty() {
                true => Decoded::default(),
                false => body::decode(&media, &bytes, Typing::FieldNames)?,
            };
            let options = Options::of(&query, &value)?;
            let response = match is_collection {
                true => delete_collection(state, &target, &query, &options).await?,
                false => deleted(&target, delete::delete(state, &target, &options).await?),
            };
            Ok(with_warnings(response, options.warning(&target.kind)))
        }
        _ => Err(ApiError::method_not_allowed()),
    }
}

/// Whether the method may be used on the target at all.
fn check_verb(target: &Target, query: &Query, method: &Method) -> Result<(), ApiError> {
    let verbs = target.subresource.map_or(target.kind.strategy.verbs, discovery::verbs_of);
    match verb_of(method, !target.name.is_empty(), query.flag("watch")?) {
        Some(verb) if verbs.contains(&verb) => Ok(()),
        _ => Err(ApiError::method_not_allowed()),
    }
}

async fn get(state: &ApiState, target: &Target, query: &Query, parts: Parts) -> Result<Response, ApiError> {
    let headers = &parts.headers;
    match (target.subresource, target.name.is_empty()) {
        (Some(Subresource::Log), _) => log::log(state, target, query, parts).await,
        (Some(Subresource::Scale), _) => {
            let form = Form::of(headers, query.text("includeObject"))?;
            Ok(json_response(200, &scale::get(state, target, form)?))
        }
        // Streams were opened before; HEAD remains.
        (
            Some(
                Subresource::Eviction
                | Subresource::Binding
                | Subresource::Token
                | Subresource::Finalize
                | Subresource::Exec
                | Subresource::Attach
                | Subresource::PortForward
                | Subresource::Proxy,
            ),
            _,
        ) => Err(ApiError::method_not_allowed()),
        (None, true) if query.flag("watch")? => watch::watch(state, target, query, parts).await,
        (None, true) => read::list(state, target, query, headers).await,
        (None | Some(Subresource::Status | Subresource::Approval | Subresource::EphemeralContainers), _) => {
            read::get(state, target, query, headers).await
        }
    }
}

/// Deletion on behalf of a drain, as far as disruption budgets allow it.
async fn evict(
    state: &ApiState,
    target: &Target,
    query: &Query,
    eviction: &Value,
) -> Result<Response, ApiError> {
    let named = text(eviction, "/metadata/name");
    if !named.is_empty() && named != target.name {
        let message =
            format!("name in URL ({}) does not match name in Eviction object ({named})", target.name);
        return Err(ApiError::bad_request(message));
    }
    let empty = Value::Null;
    let options = Options::of(query, eviction.get("deleteOptions").unwrap_or(&empty))?;
    if query.run()? == Run::Real && int(eviction, "/deleteOptions/gracePeriodSeconds") == Some(0) {
        tracing::debug!(pod = %target.name, "an eviction leaves no grace");
    }
    delete::evict(state, target, &options).await?;
    Ok(json_response(201, &success(target, "")))
}

async fn delete_collection(
    state: &ApiState,
    target: &Target,
    query: &Query,
    options: &Options,
) -> Result<Response, ApiError> {
    let (objects, warning) = delete::delete_collection(state, target, query, options).await?;
    let metadata = json!({"resourceVersion": state.view.revision().to_string()});
    let list = Form::Object.list(&target.kind, &objects, metadata, gaggle_model::now());
    Ok(with_warnings(json_response(200, &list), warning))
}

fn deleted(target: &Target, deleted: Deleted) -> Response {
    let (answer, warning) = match deleted {
        Deleted::Gone(done) if !target.kind.strategy.returns_deleted => {
            (success(target, text(&done.object, "/metadata/uid")), done.warning)
        }
        Deleted::Gone(done) | Deleted::Terminating(done) => {
            (target.kind.shown(&done.object).into_owned(), done.warning)
        }
    };
    with_warnings(json_response(200, &answer), warning)
}

fn success(target: &Target, uid: &str) -> Value {
    let mut details = json!({"name": target.name, "kind": target.kind.plural});
    for (field, value) in [("group", target.kind.group.as_str()), ("uid", uid)] {
        if !value.is_empty() {
            details[field] = value.into();
        }
    }
    json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "details": details})
}

fn with_warnings(mut response: Response, warnings: impl IntoIterator<Item = String>) -> Response {
    for warning in warnings {
        warn(&mut response, &warning);
    }
    response
}
