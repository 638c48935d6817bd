//! Typed requests that go to whichever node answers. They are for a healthy cluster, since a replica may lag.

use super::access::{Access, Answer};
use crate::bench::ClusterStatus;
use anyhow::{Result, anyhow, ensure};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::time::Duration;

/// A suspended node accepts connections and never answers.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Deserialize)]
struct List<T> {
    items: Vec<T>,
}

impl Answer {
    pub(crate) fn parse<T: DeserializeOwned>(self) -> Result<T> {
        ensure!((200..300).contains(&self.code), "status {}: {}", self.code, self.body["message"]);
        Ok(serde_json::from_value(self.body)?)
    }
}

impl Access {
    /// The cluster as one node sees it.
    pub(crate) fn status(&self, node: usize) -> Result<ClusterStatus> {
        self.ask_within(STATUS_TIMEOUT, node, "GET", "/gaggle/v1/status", None)?.parse()
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        self.ask_any("GET", path, None)?.parse()
    }

    pub(crate) fn list<T: DeserializeOwned>(&self, path: &str) -> Result<Vec<T>> {
        Ok(self.get::<List<T>>(path)?.items)
    }

    pub(crate) fn list_on<T: DeserializeOwned>(&self, node: usize, path: &str) -> Result<Vec<T>> {
        Ok(self.ask(node, "GET", path, None)?.parse::<List<T>>()?.items)
    }

    /// Creates an object, unless one of its name exists.
    pub(crate) fn create(&self, collection: &str, object: &Value) -> Result<()> {
        let answer = self.ask_any("POST", collection, Some(object))?;
        if answer.code == 409 { Ok(()) } else { answer.parse::<Value>().map(drop) }
    }

    pub(crate) fn merge_on(&self, node: usize, path: &str, patch: &Value) -> Result<()> {
        self.ask(node, "PATCH", path, Some(("application/merge-patch+json", patch)))?
            .parse::<Value>()
            .map(drop)
    }

    /// Asks for the deletion of an object, and returns whether it was gone already.
    pub(crate) fn delete(&self, path: &str) -> Result<bool> {
        let answer = self.ask_any("DELETE", path, None)?;
        // A namespace that is being deleted answers 409.
        match answer.code {
            404 => Ok(true),
            409 => Ok(false),
            _ => answer.parse::<Value>().map(|_| false),
        }
    }

    fn ask_any(&self, method: &str, path: &str, body: Option<&Value>) -> Result<Answer> {
        let mut error = anyhow!("no nodes");
        for node in 1..=self.desktops() {
            match self.ask(node, method, path, body.map(|body| ("application/json", body))) {
                Ok(answer) => return Ok(answer),
                Err(failure) => error = failure.into(),
            }
        }
        Err(error.context(format!("no node answers {method} {path}")))
    }
}
