//! Calls to this node's own API, which pass the same authentication and authorization as any other.

use axum::Router;
use axum::body::Body;
use axum::http::{Request, header};
use serde_json::Value;
use tower::ServiceExt;

pub const MERGE_PATCH: &str = "application/merge-patch+json";

pub struct Client {
    pub api: Router,
    /// The value of the Authorization header.
    pub authorization: String,
}

/// An HTTP status code and a message.
pub struct Refusal(pub u16, pub String);

impl From<String> for Refusal {
    fn from(message: String) -> Self {
        Self(400, message)
    }
}

impl Client {
    pub async fn get(&self, path: &str) -> Result<Value, Refusal> {
        self.call("GET", path, &Value::Null).await
    }

    pub async fn call(&self, method: &str, path: &str, body: &Value) -> Result<Value, Refusal> {
        self.send(method, path, "application/json", body).await
    }

    pub async fn send(&self, method: &str, path: &str, media: &str, body: &Value) -> Result<Value, Refusal> {
        let request = Request::builder().method(method).uri(path).header(header::USER_AGENT, "argo");
        let request =
            request.header(header::AUTHORIZATION, &self.authorization).header(header::CONTENT_TYPE, media);
        let request = request.body(if body.is_null() { Body::empty() } else { body.to_string().into() });
        let Ok(response) = self.api.clone().oneshot(request.map_err(|error| error.to_string())?).await;
        let status = response.status();
        let bytes = axum::body::to_bytes(response.into_body(), usize::MAX)
            .await
            .map_err(|error| Refusal(500, error.to_string()))?;
        let answer: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        if status.is_success() {
            return Ok(answer);
        }
        Err(Refusal(
            status.as_u16(),
            answer["message"].as_str().map_or_else(|| status.to_string(), Into::into),
        ))
    }
}

/// Escapes a query value.
pub fn escape(text: &str) -> String {
    url::form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

/// Checks that a name cannot change the meaning of the path that it becomes part of.
pub fn segment(name: &str) -> Result<&str, String> {
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-._:".contains(c));
    if is_plain && !matches!(name, "" | "." | "..") {
        Ok(name)
    } else {
        Err(format!("{name:?} is not a valid name"))
    }
}
