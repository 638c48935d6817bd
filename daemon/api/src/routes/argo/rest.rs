//! Argo Server's REST API. Each request becomes requests to the Kubernetes API with the caller's own token.

use super::client::{Client, MERGE_PATCH, Refusal, segment};
use super::downloads::Download;
use super::params::Params;
use super::{events, list, logs, wire};
use crate::http::auth::{Authenticate, require_token};
use crate::http::target::segments;
use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, Method, Uri, header};
use axum::middleware::from_fn_with_state;
use axum::response::Response;
use gaggle_model::status::json_response;
use gaggle_model::value::{as_map, items, remove, text};
use gaggle_workflow::submit::{self, Change, Overrides, collection, workflow_from};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::sync::Arc;

/// The Argo version whose API is served, with ours behind it.
const VERSION: &str = concat!("v3.7.0+gaggle-", env!("CARGO_PKG_VERSION"));

/// Its paths overlap with those of Kubernetes, so it has Argo's own port.
pub const REST_PORT: u16 = gaggle_base::network::ARGO_PORT;

/// Serves Argo Server's REST API on top of `api`. Requests need a token that `tokens` accepts.
pub fn rest_router(api: Router, tokens: Arc<dyn Authenticate>) -> Router {
    Router::new().fallback(answer).with_state(api).layer(from_fn_with_state(tokens, require_token))
}

async fn answer(
    State(api): State<Router>,
    visitor: Option<axum::Extension<crate::http::serve::Visitor>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let authorization =
        headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default().into();
    let client = Client { api, authorization, visitor: visitor.map(|visitor| visitor.0) };
    route(&client, method.as_str(), &uri, &headers, &body).await.unwrap_or_else(wire::error)
}

async fn route(
    client: &Client,
    method: &str,
    uri: &Uri,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<Response, Refusal> {
    let path = segments(uri.path()).ok_or_else(|| format!("{} is not a valid path", uri.path()))?;
    let path: Vec<&str> = path.iter().map(String::as_str).collect();
    if let Some(download) = Download::of(&path).filter(|_| method == "GET") {
        return download.answer(client).await;
    }
    let params = Params::of(uri);
    let messages = match (method, &path[..]) {
        ("GET", ["api", "v1", "workflow-events", scope @ ..]) if scope.len() <= 1 => {
            events::workflows(client, namespace(scope)?, params).await?
        }
        ("GET", ["api", "v1", "stream", "events", scope @ ..]) if scope.len() <= 1 => {
            events::events(client, namespace(scope)?, params).await?
        }
        ("GET", ["api", "v1", "workflows", namespace, name, pod @ .., "log"]) if pod.len() <= 1 => {
            let name = list::resolve(client, segment(namespace)?, name).await?;
            logs::logs(client, (namespace, &name), pod.first().copied(), params).await?
        }
        (_, ["api", "v1", path @ ..]) => {
            return Ok(json_response(200, &call(client, method, uri, path, body).await?));
        }
        _ => return Err(unsupported(method, uri)),
    };
    Ok(wire::stream(headers, messages))
}

fn unsupported(method: &str, uri: &Uri) -> Refusal {
    Refusal(501, format!("{method} {} is not supported by gaggle", uri.path()))
}

/// The namespace that a path begins with. An empty path means all namespaces.
fn namespace<'a>(path: &[&'a str]) -> Result<&'a str, String> {
    path.first().map_or(Ok(""), |namespace| segment(namespace))
}

/// The calls that have one JSON answer.
async fn call(
    client: &Client,
    method: &str,
    uri: &Uri,
    path: &[&str],
    body: &[u8],
) -> Result<Value, Refusal> {
    let (plural, field, namespace, rest) = match path {
        ["info"] => return Ok(json!({})),
        ["version"] => return version(client).await,
        ["userinfo"] => return user_info(client).await,
        ["workflows", rest @ ..] => ("workflows", "workflow", namespace(rest)?, rest.get(1..)),
        ["workflow-templates", rest @ ..] => {
            ("workflowtemplates", "template", namespace(rest)?, rest.get(1..))
        }
        ["cron-workflows", rest @ ..] => ("cronworkflows", "cronWorkflow", namespace(rest)?, rest.get(1..)),
        ["cluster-workflow-templates", rest @ ..] => ("clusterworkflowtemplates", "template", "", Some(rest)),
        _ => return Err(unsupported(method, uri)),
    };
    let mut rest = rest.unwrap_or_default().to_vec();
    let name = match rest.first() {
        Some(name) if plural == "workflows" => list::resolve(client, namespace, name).await?,
        Some(name) => segment(name)?.to_owned(),
        None => String::new(),
    };
    rest.iter_mut().take(1).for_each(|first| *first = &name);
    let rest = &rest[..];
    let mut body: Value = if body.is_empty() {
        json!({})
    } else {
        serde_json::from_slice(body).map_err(|error| error.to_string())?
    };
    as_map(&mut body)
        .retain(|field, value| !matches!(field.as_str(), "name" | "namespace") && *value != false);
    let path = collection(plural, namespace);
    let named = |name: &str| format!("{path}/{name}");
    let is_dry =
        rest == ["lint"] || body["serverDryRun"] == true || body["createOptions"]["dryRun"][0].is_string();
    match (method, plural, rest) {
        ("GET", _, []) => list::list(client, plural, namespace, Params::of(uri)).await,
        ("GET", _, [name]) => client.get(&named(name)).await,
        ("POST", _, [] | ["lint"]) => {
            match client.call("POST", &(path + if is_dry { "?dryRun=All" } else { "" }), &body[field]).await {
                Err(Refusal(409, _)) if !rest.is_empty() => Ok(body[field].take()),
                other => other,
            }
        }
        ("PUT", _, [name]) => client.call("PUT", &named(name), &body[field]).await,
        ("DELETE", _, [name]) => delete(client, &named(name), Params::of(uri)).await,
        ("POST", "workflows", ["submit"]) => {
            let from = submit::plural(text(&body, "/resourceKind"))
                .ok_or("resourceKind is not one of Argo's kinds".to_owned())?;
            let from = client
                .get(&format!("{}/{}", collection(from, namespace), segment(text(&body, "/resourceName"))?))
                .await?;
            let overrides: Overrides = decode(remove(&mut body, "submitOptions").unwrap_or(json!({})))?;
            client.call("POST", &path, &overrides.apply(workflow_from(&from))?).await
        }
        ("PUT", "workflows", [name, "resubmit"]) => {
            let is_memoized = remove(&mut body, "memoized").is_some_and(|memoized| memoized == true);
            let workflow = submit::resubmission(&client.get(&named(name)).await?, is_memoized)?;
            client.call("POST", &path, &decode::<Overrides>(body)?.apply(workflow)?).await
        }
        ("PUT", "workflows", [name, verb]) => {
            if let Some(outputs) = body["outputParameters"].as_str() {
                body["outputParameters"] =
                    serde_json::from_str(outputs).map_err(|error| format!("outputParameters: {error}"))?;
            }
            client.send("PATCH", &named(name), MERGE_PATCH, &decode::<Change>(body)?.patch(verb)?).await
        }
        ("PUT", "cronworkflows", [name, verb @ ("suspend" | "resume")]) => {
            client
                .send("PATCH", &named(name), MERGE_PATCH, &json!({"spec": {"suspend": *verb == "suspend"}}))
                .await
        }
        _ => Err(unsupported(method, uri)),
    }
}

fn decode<T: DeserializeOwned>(options: Value) -> Result<T, String> {
    serde_json::from_value(options).map_err(|error| format!("unsupported options: {error}"))
}

/// `force` removes the object's finalizers first.
async fn delete(client: &Client, path: &str, mut params: Params) -> Result<Value, Refusal> {
    let dry_run = params.pass("deleteOptions.", &["dryRun"]);
    let query = params.pass("deleteOptions.", &["propagationPolicy", "gracePeriodSeconds"]);
    let is_forced = params.flag("force")?;
    params.finish()?;
    if is_forced {
        let patch = json!({"metadata": {"finalizers": null}});
        client.send("PATCH", &format!("{path}?{dry_run}"), MERGE_PATCH, &patch).await?;
    }
    match client.call("DELETE", &format!("{path}?{dry_run}{query}"), &Value::Null).await {
        // It was being deleted, and went with its finalizers.
        Err(Refusal(404, _)) if is_forced => Ok(json!({})),
        deleted => deleted.map(|_| json!({})),
    }
}

async fn version(client: &Client) -> Result<Value, Refusal> {
    let mut version = client.get("/version").await?;
    let fields = as_map(&mut version);
    fields.retain(|field, _| !matches!(field.as_str(), "major" | "minor" | "gitVersion"));
    fields.extend(["version", "gitTag"].map(|field| (field.to_owned(), VERSION.into())));
    Ok(version)
}

async fn user_info(client: &Client) -> Result<Value, Refusal> {
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
    let review = client.call("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", &review).await?;
    let name = text(&review, "/status/userInfo/username");
    let groups = items(&review, "/status/userInfo/groups");
    let mut info = json!({"subject": name, "name": name, "groups": groups});
    if let Some((namespace, account)) =
        name.strip_prefix("system:serviceaccount:").and_then(|it| it.split_once(':'))
    {
        info["serviceAccountNamespace"] = namespace.into();
        info["serviceAccountName"] = account.into();
    }
    Ok(info)
}
