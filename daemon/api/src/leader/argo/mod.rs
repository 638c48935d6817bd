//! Carries out the requests of `http`, `resource` and `data` templates on the leader. A new leader repeats open ones.

mod data;
mod resource;

use crate::model::value::text;
use crate::state::ApiState;
use axum::Router;
use gaggle_base::web;
use gaggle_common::panics::contain_async;
use gaggle_common::tasks;
use gaggle_sched::runner::Lead;
use gaggle_sched::state::{Key, Object};
use gaggle_workflow::action;
use gaggle_workflow::expr::Env;
use gaggle_workflow::limits::MAX_OUTPUT_BYTES;
use gaggle_workflow::names::WORKFLOWS;
use gaggle_workflow::record::{Kind, NODES, Node, Values};
use gaggle_workflow::spec::Http;
use gaggle_workflow::task::{Report, Request};
use serde_json::{Value, json};
use std::cell::Cell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio_util::task::AbortOnDropHandle;

const HTTP_REQUESTS_AT_ONCE: usize = 32;
const DEFAULT_TIMEOUT_SECONDS: u32 = 30;

/// Runs until the sender of `lead` is gone.
pub async fn execute_forever(state: ApiState, api: Router, mut lead: watch::Receiver<Option<Lead>>) {
    while lead.wait_for(Option::is_some).await.is_ok() {
        tokio::select! {
            () = execute_all(&state, &api) => return,
            _ = lead.wait_for(Option::is_none) => {}
        }
    }
}

async fn execute_all(state: &ApiState, api: &Router) {
    let (mut running, mut seen, mut changed) = (HashMap::new(), None, state.view.subscribe());
    let slots = Arc::new(Semaphore::new(HTTP_REQUESTS_AT_ONCE));
    loop {
        changed.mark_unchanged();
        let records: Vec<(Key, Option<Arc<Object>>)> = state.view.read(|store| {
            let keys: Vec<Key> = match seen.replace(store.seen()).map(|seen| store.changes_since(seen)) {
                Some(Ok(changes)) => changes
                    .iter()
                    .map(|change| &change.key)
                    .filter(|key| key.resource == NODES)
                    .cloned()
                    .collect(),
                _ => store.list(&NODES, None).map(|(key, _)| key).chain(running.keys().cloned()).collect(),
            };
            keys.into_iter().map(|key| (key.clone(), store.get(&key).cloned())).collect()
        });
        for (key, record) in records {
            match record.filter(|record| {
                record.value().get("request").is_some() && record.value().get("report").is_none()
            }) {
                Some(record) => {
                    let work = execute(state.clone(), api.clone(), key.clone(), record, slots.clone());
                    running
                        .entry(key)
                        .or_insert_with(|| AbortOnDropHandle::new(tasks::spawn("workflow request", work)));
                }
                None => _ = running.remove(&key),
            }
        }
        if changed.changed().await.is_err() {
            return;
        }
    }
}

async fn execute(state: ApiState, api: Router, key: Key, record: Arc<Object>, slots: Arc<Semaphore>) {
    let Some(node) = record.typed::<Node>() else { return };
    let Some(request) = &node.request else { return };
    let owners = &record.value()["metadata"]["ownerReferences"];
    let workflow = Key::new(WORKFLOWS, &key.namespace, text(&owners[0], "/name"));
    let run = async {
        if node.kind == Kind::Http {
            let _slot = slots.acquire().await;
            http(request).await
        } else if node.kind == Kind::Data {
            let _slot = slots.acquire().await;
            data::run(&state.view, &key.namespace, request).await
        } else {
            let id = format!("{}.{}", key.name, node.started);
            resource::Call { state: &state, api, namespace: &key.namespace, request, owners, id }.run().await
        }
    };
    let report = match contain_async(&key.name, run).await {
        Ok(report) => report,
        Err(panic) => {
            super::report_panic(&state, &workflow, "workflow-executor", &panic).await;
            Err(format!("internal error: {panic}"))
        }
    };
    let report = report.unwrap_or_else(|why| Report { error: Some(why), ..Report::default() });
    while let Some(write) = state.view.read(|store| action::report(store, &key, report.clone())) {
        if !matches!(state.propose.propose(write.into()).await, Ok(Ok(_))) {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

async fn http(request: &Request) -> Result<Report, String> {
    let template: Http = serde_json::from_str(&request.template).map_err(|error| error.to_string())?;
    let (method, url) = (template.method.as_deref().unwrap_or("GET"), &template.url);
    let headers: Vec<_> =
        template.headers.iter().map(|header| (header.name.clone(), header.value.clone())).collect();
    let exchange = async {
        let (head, mut body) = web::send(method, url, &headers, template.body.clone()).await?.into_parts();
        std::io::Result::Ok((head, web::read_beyond(&mut body, MAX_OUTPUT_BYTES).await?))
    };
    let seconds = template.timeout_seconds.unwrap_or(DEFAULT_TIMEOUT_SECONDS);
    let answered = tokio::time::timeout(Duration::from_secs(seconds.into()), exchange).await;
    let (head, body) = answered
        .map_err(|_| format!("no response within {seconds} seconds"))?
        .map_err(|error| format!("{method} {url}: {error}"))?;
    if body.len() > MAX_OUTPUT_BYTES {
        return Err(format!(
            "the response exceeds the limit of {} KiB: use an http artifact",
            MAX_OUTPUT_BYTES >> 10
        ));
    }
    let body = String::from_utf8_lossy(&body).into_owned();
    let lookup = |name: &str| {
        Some(match name.splitn(3, '.').collect::<Vec<_>>()[..] {
            ["response", "statusCode"] => json!(head.status.as_u16()),
            ["response", "body"] => json!(body),
            ["response", "headers", name] if head.headers.contains_key(name) => {
                head.headers.get_all(name).iter().filter_map(|value| value.to_str().ok()).collect()
            }
            ["request"] => {
                let headers: Value = headers.iter().map(|(name, value)| (name, json!([value]))).collect();
                json!({"method": method, "url": url, "body": template.body, "headers": headers})
            }
            _ => return None,
        })
    };
    let error = match &template.success_condition {
        Some(condition) => {
            let holds =
                Env::new(crate::model::now().as_millisecond(), &Cell::new(0), lookup).test(condition)?;
            (!holds).then(|| format!("successCondition '{condition}' evaluated false"))
        }
        None => (!head.status.is_success())
            .then(|| format!("received non-2xx response code: {}", head.status.as_u16())),
    };
    Ok(Report { outputs: Values { result: Some(body), ..Values::default() }, error })
}
