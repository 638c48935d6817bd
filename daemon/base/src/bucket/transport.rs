//! The HTTP service under `object_store`: the routes of [`web`], and keys that the library cannot represent.
//!
//! The library drops a key's final slash and refuses empty segments. So it sees [`EMPTY`] for each empty segment, which
//! is put into listings and taken out of requests here.

use crate::web;
use axum::http::{self, header};
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService,
};
use std::sync::Arc;

/// A noncharacter, which Unicode reserves for a program's internal use.
const EMPTY: &str = "\u{FDD0}";
const EMPTY_IN_URL: &str = "%EF%B7%90";
/// A page of a listing has 1,000 keys of at most 1 KiB.
const MAX_LISTING_BYTES: usize = 16 << 20;
const MAX_ERROR_BYTES: usize = 4 << 10;

pub(super) fn escape(key: &str) -> String {
    Vec::from_iter(key.split('/').map(|segment| if segment.is_empty() { EMPTY } else { segment })).join("/")
}

pub(super) fn unescape(key: &str) -> String {
    key.replace(EMPTY, "")
}

#[derive(Clone)]
pub(super) struct Transport {
    pub client: web::Client,
    /// The S3 credential and region for a request whose URL had to be changed.
    pub signer: Option<(Arc<AwsCredential>, String)>,
}

impl std::fmt::Debug for Transport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Transport")
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_listing = request.uri().query().is_some_and(|query| query.contains("list-type=2"));
        let (head, body) = self.restore_key(request)?.into_parts();
        let request = http::Request::from_parts(head, body.collect().await?.to_bytes());
        let response = self.client.send(request.try_into().map_err(failed)?).await.map_err(failed)?;
        let status = response.status();
        if web::is_transient(status) {
            // The library's error would not tell the status.
            let answered = format!("{} answered {status}", response.url().authority());
            let text = web::read_beyond(&mut web::body(response), MAX_ERROR_BYTES).await.unwrap_or_default();
            let text = String::from_utf8_lossy(&text);
            let code = text.split_once("<Code>").and_then(|(_, rest)| rest.split_once('<'));
            let code = code.map(|(code, _)| format!(" ({code})")).unwrap_or_default();
            return Err(failed(web::Error::Unavailable(answered + &code)));
        }
        if is_listing && status.is_success() {
            let page = web::read_beyond(&mut web::body(response), MAX_LISTING_BYTES).await;
            let page = page.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error))?;
            return Ok(HttpResponse::new(escape_listing(&String::from_utf8_lossy(&page)).into()));
        }
        Ok(http::Response::from(response).map(|body| HttpResponseBody::new(body.map_err(failed))))
    }
}

impl Transport {
    fn restore_key(&self, mut request: HttpRequest) -> Result<HttpRequest, HttpError> {
        let uri = request.uri().to_string();
        if !uri.contains(EMPTY_IN_URL) {
            return Ok(request);
        }
        let uri = uri.replace(EMPTY_IN_URL, "").parse();
        *request.uri_mut() = uri.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        if let Some((credential, region)) = &self.signer {
            request.headers_mut().remove(header::AUTHORIZATION);
            let signer = AwsAuthorizer::new(credential, "s3", region).with_sign_payload(false);
            signer
                .try_authorize(&mut request, None)
                .map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        }
        Ok(request)
    }
}

fn escape_listing(page: &str) -> String {
    let mut parts = page.split("<Key>");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |page, part| match part.split_once("</Key>") {
        Some((key, rest)) => page + "<Key>" + &escape(key) + "</Key>" + rest,
        None => page + "<Key>" + part,
    })
}

/// The library repeats a request after an error of the kind `Connect`. All of ours can be repeated.
fn failed(error: impl Into<web::Error>) -> HttpError {
    let error = error.into();
    let is_outage = matches!(error, web::Error::Unavailable(_));
    HttpError::new(if is_outage { HttpErrorKind::Connect } else { HttpErrorKind::Unknown }, error)
}
