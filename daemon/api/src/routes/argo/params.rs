//! The query of a REST call. A parameter that no handler takes is refused.

use super::client::escape;
use axum::http::Uri;
use k8s_openapi::jiff::Timestamp;
use std::collections::BTreeMap;

pub(super) struct Params(BTreeMap<String, String>);

impl Params {
    /// An empty value counts as absent. `fields` only trims an answer, so it may be left out.
    pub(super) fn of(uri: &Uri) -> Self {
        let pairs = url::form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).into_owned();
        Self(pairs.filter(|(name, value)| name != "fields" && !value.is_empty()).collect())
    }

    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        self.0.remove(name)
    }

    pub(super) fn flag(&mut self, name: &str) -> Result<bool, String> {
        match self.take(name).map(|value| value.to_ascii_lowercase()).as_deref() {
            None | Some("0" | "f" | "false") => Ok(false),
            Some("1" | "t" | "true") => Ok(true),
            Some(other) => Err(format!("{name} must be true or false, not {other:?}")),
        }
    }

    pub(super) fn time(&mut self, name: &str) -> Result<Option<Timestamp>, String> {
        let parse = |text: String| {
            text.parse()
                .map_err(|_| format!("{name} must be a time such as 2026-01-31T12:00:00Z, not {text:?}"))
        };
        self.take(name).map(parse).transpose()
    }

    /// Takes the parameters `prefix` + name, as part of a query for the Kubernetes API.
    pub(super) fn pass(&mut self, prefix: &str, names: &[&str]) -> String {
        let given = names.iter().filter_map(|name| Some((name, self.take(&format!("{prefix}{name}"))?)));
        given.map(|(name, value)| format!("{name}={}&", escape(&value))).collect()
    }

    pub(super) fn finish(self) -> Result<(), String> {
        match self.0.keys().next() {
            Some(name) => Err(format!("the parameter {name} is not supported; leave it out")),
            None => Ok(()),
        }
    }
}
