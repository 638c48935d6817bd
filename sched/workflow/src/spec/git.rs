//! The `git` source of an artifact.
//!
//! A workflow's records store it in the artifact's URL, as JSON behind a prefix.

use super::{SecretKey, Text};
use serde_json::Value;

const PREFIX: &str = "git:{";

schema! {
    struct Git {
        repo: String,
        revision: Text,
        /// 0 is the whole history.
        depth: u32,
        fetch: Vec<String>,
        single_branch: bool,
        branch: Text,
        disable_submodules: bool,
        username_secret: Option<SecretKey>,
        password_secret: Option<SecretKey>,
        #[serde(rename = "insecureSkipTLS")]
        insecure_skip_tls: bool,
    }
}

impl Git {
    pub(crate) fn url(fields: &Value) -> String {
        format!("git:{fields}")
    }

    /// The fields that [`Self::url`] put into a URL.
    pub(crate) fn in_url(url: &str) -> Option<Value> {
        serde_json::from_str(&format!("{{{}", url.strip_prefix(PREFIX)?)).ok()
    }
}

/// The scheme and authority of a repository's URL.
pub(crate) fn server(repo: &str) -> Result<String, String> {
    match repo.split_once("://") {
        Some((scheme @ ("https" | "http" | "git"), rest)) => {
            Ok(format!("{scheme}://{}", rest.split('/').next().unwrap_or_default()))
        }
        _ => Err("must begin with https://, http:// or git://. SSH is not supported: use HTTPS with passwordSecret".into()),
    }
}
