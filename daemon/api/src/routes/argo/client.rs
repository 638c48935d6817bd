//! Calls to this node's own API, which pass the same authentication and authorization as any other.

use crate::http::serve::Visitor;
use axum::Router;
use axum::body::Body;
use axum::http::{Request, header};
use axum::response::Response;
use futures::TryStreamExt;
use serde_json::Value;
use std::io;
use tokio::io::AsyncBufRead;
use tokio_util::io::StreamReader;
use tower::ServiceExt;

pub(crate) const MERGE_PATCH: &str = "application/merge-patch+json";
/// `Accept` values that leave out everything but the metadata.
pub(crate) const METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";
pub(crate) const METADATA_LIST: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";

#[derive(Clone)]
pub(crate) struct Client {
    pub api: Router,
    /// The value of the Authorization header.
    pub authorization: String,
    /// The connection of the person for whom it acts.
    pub(crate) visitor: Option<Visitor>,
}

/// An HTTP status code and a message.
pub(crate) struct Refusal(pub u16, pub String);

impl From<String> for Refusal {
    fn from(message: String) -> Self {
        Self(400, message)
    }
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        Self(500, error.to_string())
    }
}

impl Client {
    pub(crate) async fn get(&self, path: &str) -> Result<Value, Refusal> {
        self.call("GET", path, &Value::Null).await
    }

    pub(crate) async fn call(&self, method: &str, path: &str, body: &Value) -> Result<Value, Refusal> {
        self.send(method, path, "application/json", body).await
    }

    pub(crate) async fn send(
        &self,
        method: &str,
        path: &str,
        media: &str,
        body: &Value,
    ) -> Result<Value, Refusal> {
        json(self.exchange(method, path, (header::CONTENT_TYPE, media), body).await?).await
    }

    pub(crate) async fn get_as(&self, path: &str, accept: &str) -> Result<Value, Refusal> {
        json(self.exchange("GET", path, (header::ACCEPT, accept), &Value::Null).await?).await
    }

    /// A successful answer whose body has not been read.
    pub(crate) async fn open(&self, path: &str) -> Result<Response, Refusal> {
        self.exchange("GET", path, (header::ACCEPT, "*/*"), &Value::Null).await
    }

    async fn exchange(
        &self,
        method: &str,
        path: &str,
        (name, value): (header::HeaderName, &str),
        body: &Value,
    ) -> Result<Response, Refusal> {
        let request = Request::builder().method(method).uri(path).header(header::USER_AGENT, "argo");
        let request = request.header(header::AUTHORIZATION, &self.authorization).header(name, value);
        let request =
            self.visitor.clone().into_iter().fold(request, |request, visitor| request.extension(visitor));
        let request = request.body(if body.is_null() { Body::empty() } else { body.to_string().into() });
        let Ok(response) = self.api.clone().oneshot(request.map_err(|error| error.to_string())?).await;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let message =
            json(response).await?["message"].as_str().map_or_else(|| status.to_string(), Into::into);
        Err(Refusal(status.as_u16(), message))
    }
}

async fn json(response: Response) -> Result<Value, Refusal> {
    let bytes = axum::body::to_bytes(response.into_body(), usize::MAX).await.map_err(io::Error::other)?;
    Ok(serde_json::from_slice(&bytes).unwrap_or_default())
}

pub(crate) fn reader(response: Response) -> impl AsyncBufRead + Send + Unpin + 'static {
    StreamReader::new(response.into_body().into_data_stream().map_err(io::Error::other))
}

/// Escapes a query value.
pub(crate) fn escape(text: &str) -> String {
    url::form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

/// Checks that a name cannot change the meaning of the path that it becomes part of.
pub(crate) fn segment(name: &str) -> Result<&str, String> {
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-._:".contains(c));
    if is_plain && !matches!(name, "" | "." | "..") {
        Ok(name)
    } else {
        Err(format!("{name:?} is not a valid name"))
    }
}
