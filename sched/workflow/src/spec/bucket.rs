//! Locations of artifacts in S3 and Google Cloud Storage. They name Secrets and never hold credentials.

use super::Invalid;
use serde::{Deserialize, Serialize};

schema! {
    #[derive(Clone, Debug, PartialEq, Serialize)]
    struct S3 {
        endpoint: Option<String>,
        bucket: Option<String>,
        region: Option<String>,
        /// Plain HTTP.
        insecure: bool,
        access_key_secret: Option<SecretKey>,
        secret_key_secret: Option<SecretKey>,
        session_token_secret: Option<SecretKey>,
        ca_secret: Option<SecretKey>,
        #[serde(rename = "useSDKCreds")]
        use_sdk_creds: bool,
        key: Option<String>,
    }

    #[derive(Clone, Debug, PartialEq, Serialize)]
    struct Gcs {
        bucket: Option<String>,
        service_account_key_secret: Option<SecretKey>,
        key: Option<String>,
    }

    #[derive(Clone, Debug, PartialEq, Serialize)]
    struct SecretKey {
        name: String,
        key: String,
    }

    struct RepositoryRef {
        config_map: Option<String>,
        key: Option<String>,
    }
}

/// An artifact's place in a bucket.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "Argo's `s3` and `gcs` fields")]
pub enum Location {
    S3(S3),
    Gcs(Gcs),
}

impl Location {
    /// The bucket's name; `None` if the manifest gives none.
    pub fn bucket(&self) -> Option<&str> {
        let (Self::S3(S3 { bucket, .. }) | Self::Gcs(Gcs { bucket, .. })) = self;
        bucket.as_deref()
    }

    /// The object's key in the bucket; empty if the manifest gives none.
    pub fn key(&self) -> &str {
        let (Self::S3(S3 { key, .. }) | Self::Gcs(Gcs { key, .. })) = self;
        key.as_deref().unwrap_or_default()
    }

    pub(crate) fn with_key(mut self, new: String) -> Self {
        let (Self::S3(S3 { key, .. }) | Self::Gcs(Gcs { key, .. })) = &mut self;
        *key = Some(new);
        self
    }

    /// Whether it has nothing but a key, which then refers to the workflow's repository or the blob store.
    pub(crate) fn is_key_only(&self) -> bool {
        let key = self.key();
        let empty = [Self::S3(S3::default()), Self::Gcs(Gcs::default())];
        empty.into_iter().any(|empty| empty.with_key(key.into()) == self.clone().with_key(key.into()))
    }

    /// Checks a location that is more than a key. `owner` is the field that holds it.
    pub(crate) fn check(&self, owner: &str, is_output: bool) -> Result<(), Invalid> {
        let (field, why) = match self {
            Self::S3(S3 { bucket: None, .. }) => ("s3.bucket", "is required"),
            Self::Gcs(Gcs { bucket: None, .. }) => ("gcs.bucket", "is required"),
            Self::S3(S3 { endpoint: None, .. }) => ("s3.endpoint", "is required, such as s3.amazonaws.com"),
            Self::S3(S3 { endpoint: Some(endpoint), .. }) if endpoint.contains("://") => {
                ("s3.endpoint", "must be HOST or HOST:PORT: set `insecure: true` for plain HTTP")
            }
            Self::S3(S3 { use_sdk_creds: true, .. }) => (
                "s3.useSDKCreds",
                "a node's own credentials are never used: set accessKeySecret and secretKeySecret",
            ),
            Self::S3(s3) if s3.access_key_secret.is_some() != s3.secret_key_secret.is_some() => {
                ("s3", "needs both accessKeySecret and secretKeySecret, or neither")
            }
            Self::Gcs(Gcs { service_account_key_secret: None, .. }) if is_output => (
                "gcs.serviceAccountKeySecret",
                "is required for an output, since nodes have no Google identity: name a Secret with a service account's JSON key",
            ),
            _ => return Ok(()),
        };
        Err(Invalid::new(format!("{owner}.{field}"), why))
    }
}

impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let scheme = if matches!(self, Self::S3(_)) { "s3" } else { "gs" };
        write!(f, "{scheme}://{}/{}", self.bucket().unwrap_or_default(), self.key())
    }
}
