//! The `http` template: one request, and the condition on its response.

use gaggle_base::web::{self, Client};
use gaggle_workflow::expr::Env;
use gaggle_workflow::limits::MAX_OUTPUT_BYTES;
use gaggle_workflow::record::Values;
use gaggle_workflow::spec::Http;
use gaggle_workflow::task::{Report, Request};
use serde_json::{Value, json};
use std::cell::Cell;
use std::time::Duration;

const DEFAULT_TIMEOUT_SECONDS: u32 = 30;

pub(super) async fn run(client: Client, request: &Request) -> Result<Report, String> {
    let template: Http = serde_json::from_str(&request.template).map_err(|error| error.to_string())?;
    let (method, url) = (template.method.as_deref().unwrap_or("GET"), &template.url);
    let headers: Vec<_> =
        template.headers.iter().map(|header| (header.name.clone(), header.value.clone())).collect();
    let seconds = template.timeout_seconds.unwrap_or(DEFAULT_TIMEOUT_SECONDS);
    let limit = Duration::from_secs(seconds.into());
    let exchange = async {
        let request = web::request(method, url, &headers, template.body.clone())?;
        let response = client.with_idle_timeout(limit * 2).send(request).await?;
        let head = (response.status(), response.headers().clone());
        std::io::Result::Ok((head, web::read_beyond(&mut web::body(response), MAX_OUTPUT_BYTES).await?))
    };
    let ((status, received), body) = tokio::time::timeout(limit, exchange)
        .await
        .map_err(|_| format!("no response within {seconds} seconds"))?
        .map_err(|error| format!("{method} {}: {error}", web::redacted(url)))?;
    if body.len() > MAX_OUTPUT_BYTES {
        return Err(format!(
            "the response exceeds the limit of {} KiB: use an http artifact",
            MAX_OUTPUT_BYTES >> 10
        ));
    }
    let body = String::from_utf8_lossy(&body).into_owned();
    let lookup = |name: &str| {
        Some(match name.splitn(3, '.').collect::<Vec<_>>()[..] {
            ["response", "statusCode"] => json!(status.as_u16()),
            ["response", "body"] => json!(body),
            ["response", "headers", name] if received.contains_key(name) => {
                received.get_all(name).iter().filter_map(|value| value.to_str().ok()).collect()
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
                Env::new(gaggle_model::now().as_millisecond(), &Cell::new(0), lookup).test(condition)?;
            (!holds).then(|| format!("successCondition '{condition}' evaluated false"))
        }
        None => {
            (!status.is_success()).then(|| format!("received non-2xx response code: {}", status.as_u16()))
        }
    };
    Ok(Report { outputs: Values { result: Some(body), ..Values::default() }, error })
}
