//! How an answer is written: in one line for programs, indented for people, or as YAML.
//!
//! Whoever answers writes JSON; the few who want it otherwise have it written anew here.

use super::negotiate::Media;
use super::query::Query;
use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use gaggle_model::format::yaml;
use gaggle_model::status::ApiError;
use serde_json::Value;

/// Programs with which people look at answers. Browsers are not among them, as they are for Kubernetes: what runs in them
/// reads long lists, and would wait for them longer.
const READERS: [&str; 2] = ["curl", "Wget"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Style {
    OneLine,
    Indented,
    Yaml,
}

impl Style {
    fn of(headers: &HeaderMap, uri: &Uri) -> Self {
        if Media::of(headers) == Media::Yaml {
            return Self::Yaml;
        }
        let agent = headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
        let is_read = READERS.iter().any(|reader| agent.starts_with(reader));
        let asked = uri.query().filter(|query| query.contains("pretty")).and_then(|_| Query::of(uri).ok());
        let is_pretty = match asked.filter(|query| query.has("pretty")) {
            Some(query) => query.flag("pretty") == Ok(true),
            None => is_read,
        };
        if is_pretty { Self::Indented } else { Self::OneLine }
    }

    /// The same value in this style; `None` for what is none.
    fn write(self, json: &[u8]) -> Option<String> {
        let value: Value = serde_json::from_slice(json).ok()?;
        match self {
            Self::OneLine => Some(value.to_string()),
            Self::Indented => serde_json::to_string_pretty(&value).ok(),
            Self::Yaml => Some(yaml::to_string(&value)),
        }
    }
}

/// For `axum::middleware::from_fn`: writes answers as they are wished for.
pub(crate) async fn encode(request: Request, next: Next) -> Response {
    let style = Style::of(request.headers(), request.uri());
    let response = next.run(request).await;
    let is_json =
        response.headers().get(header::CONTENT_TYPE).is_some_and(|media| media == Media::Json.name());
    // A watch goes on, and is read line by line.
    let is_whole = response.body().size_hint().exact().is_some();
    if style == Style::OneLine || !is_json || !is_whole {
        return response;
    }
    anew(response, style).await.unwrap_or_else(IntoResponse::into_response)
}

async fn anew(response: Response, style: Style) -> Result<Response, ApiError> {
    let (mut parts, body) = response.into_parts();
    // It is in memory already.
    let json = axum::body::to_bytes(body, usize::MAX).await.map_err(ApiError::internal)?;
    // A long list takes a moment, in which others are to be answered.
    let written = tokio::task::spawn_blocking(move || style.write(&json).ok_or(json));
    let body = match written.await.map_err(ApiError::internal)? {
        Ok(text) => {
            let media = if style == Style::Yaml { Media::Yaml } else { Media::Json };
            parts.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media.name()));
            parts.headers.remove(header::CONTENT_LENGTH);
            Body::from(text)
        }
        Err(json) => Body::from(json),
    };
    Ok(Response::from_parts(parts, body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn people_get_lines_and_programs_get_one() {
        let style = |agent: &str, uri: &str| {
            let headers = HeaderMap::from_iter([(header::USER_AGENT, agent.parse().unwrap())]);
            Style::of(&headers, &uri.parse().unwrap())
        };
        for (agent, uri, expected) in [
            ("curl/8.5.0", "/api/v1/pods", Style::Indented),
            ("curl/8.5.0", "/api/v1/pods?pretty=false", Style::OneLine),
            ("kubectl/v1.32.0", "/api/v1/pods", Style::OneLine),
            ("kubectl/v1.32.0", "/api/v1/pods?pretty=true", Style::Indented),
            ("Mozilla/5.0", "/api/v1/pods?labelSelector=pretty", Style::OneLine),
        ] {
            assert_eq!(style(agent, uri), expected, "{agent} {uri}");
        }
    }
}
