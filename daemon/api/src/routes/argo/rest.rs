//! Argo Server's REST API, as far as Hera needs it. Each request becomes one with the caller's own token.

use super::client::{Client, MERGE_PATCH, Refusal, escape, segment};
use crate::http::auth::{Authenticate, require_token};
use crate::model::status::json_response;
use crate::model::value::{as_map, remove, text};
use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, Method, Uri, header};
use axum::middleware::from_fn_with_state;
use axum::response::Response;
use gaggle_workflow::submit::{self, Change, Overrides, collection, workflow_from};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::sync::Arc;

/// Its paths overlap with those of Kubernetes, so it has Argo's own port.
pub const REST_PORT: u16 = gaggle_base::network::ARGO_PORT;

pub fn rest_router(api: Router, tokens: Arc<dyn Authenticate>) -> Router {
    Router::new().fallback(answer).with_state(api).layer(from_fn_with_state(tokens, require_token))
}

async fn answer(
    State(api): State<Router>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let authorization =
        headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default().into();
    match route(&Client { api, authorization }, method.as_str(), &uri, &body).await {
        Ok(answer) => json_response(200, &answer),
        Err(Refusal(status, message)) => {
            // Argo answers with gRPC's codes.
            let (status, code) = match status {
                400 | 422 => (400, 3),
                401 => (status, 16),
                403 => (status, 7),
                404 => (status, 5),
                409 => (status, 6),
                501 => (status, 12),
                _ => (status, 13),
            };
            json_response(status, &json!({"code": code, "message": message}))
        }
    }
}

async fn route(client: &Client, method: &str, uri: &Uri, body: &[u8]) -> Result<Value, Refusal> {
    let unsupported = || Refusal(501, format!("{method} {} is not supported by gaggle", uri.path()));
    let parts = uri.path().strip_prefix("/api/v1/").ok_or_else(unsupported)?.split_terminator('/');
    let parts = parts.map(segment).collect::<Result<Vec<_>, _>>()?;
    let (plural, field, namespace, rest) = match parts[..] {
        ["info"] => return Ok(json!({})),
        ["workflows", namespace, ref rest @ ..] => ("workflows", "workflow", namespace, rest),
        ["workflow-templates", namespace, ref rest @ ..] => {
            ("workflowtemplates", "template", namespace, rest)
        }
        ["cron-workflows", namespace, ref rest @ ..] => ("cronworkflows", "cronWorkflow", namespace, rest),
        ["cluster-workflow-templates", ref rest @ ..] => ("clusterworkflowtemplates", "template", "", rest),
        _ => return Err(unsupported()),
    };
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
        ("GET", _, []) => {
            client
                .get(
                    &(path
                        + &options(
                            uri,
                            "listOptions.",
                            &["labelSelector", "fieldSelector", "limit", "continue"],
                        )?),
                )
                .await
        }
        ("GET", _, [name]) => client.get(&named(name)).await,
        ("POST", _, [] | ["lint"]) => {
            match client.call("POST", &(path + if is_dry { "?dryRun=All" } else { "" }), &body[field]).await {
                Err(Refusal(409, _)) if !rest.is_empty() => Ok(body[field].take()),
                other => other,
            }
        }
        ("PUT", _, [name]) => client.call("PUT", &named(name), &body[field]).await,
        ("DELETE", _, [name]) => {
            let query =
                options(uri, "deleteOptions.", &["dryRun", "propagationPolicy", "gracePeriodSeconds"])?;
            client.call("DELETE", &(named(name) + &query), &Value::Null).await.map(|_| json!({}))
        }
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
            let workflow = workflow_from(&client.get(&named(name)).await?);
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
        _ => Err(unsupported()),
    }
}

fn decode<T: DeserializeOwned>(options: Value) -> Result<T, String> {
    serde_json::from_value(options).map_err(|error| format!("unsupported options: {error}"))
}

/// The query for the Kubernetes API. `fields` only trims an answer, so it may be left out.
fn options(uri: &Uri, prefix: &str, known: &[&str]) -> Result<String, String> {
    let given = url::form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes())
        .filter(|(name, _)| name != "fields");
    let passed =
        given.map(|(name, value)| match name.strip_prefix(prefix).filter(|name| known.contains(name)) {
            Some(name) => Ok(format!("{name}={}", escape(&value))),
            None => Err(format!("the parameter {name} is not supported")),
        });
    Ok(format!("?{}", passed.collect::<Result<Vec<_>, _>>()?.join("&")))
}
