//! S3 and Google Cloud Storage buckets that workflows and backups name.
//!
//! A workflow's credentials come only from the Secrets in its location; without those, requests are unsigned. Every builder
//! gets explicit credentials, because `object_store` would otherwise try files and the instance metadata service.

mod transport;

use crate::pods::ByteStream;
use crate::web::{self, Client, Origin};
use futures::{StreamExt, TryStreamExt};
use gaggle_sched::state::View;
use gaggle_workflow::spec::{Gcs, Location, S3, SecretKey};
use k8s_openapi::api::core::v1::Secret;
use object_store::aws::{AmazonS3Builder, AwsCredential};
use object_store::buffered::BufWriter;
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, RetryConfig, StaticCredentialProvider};
use reqwest::Certificate;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use transport::Transport;

/// A listing with more objects is an error.
const MAX_KEYS: usize = 100_000;
/// Larger files are uploaded in parts, of which S3 takes 10,000.
const PART_BYTES: u64 = 8 << 20;
const MAX_PARTS: u64 = 9_000;
const PARTS_AT_ONCE: usize = 2;
/// How long a transfer may stall, or one part may take.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// They take about two seconds. Workflows and backups wait longer, with [`web::through_outages`].
const RETRIES: usize = 8;

/// A client for one bucket.
pub struct Bucket(Arc<dyn ObjectStore>);

/// What a listing says of an object.
#[derive(Clone, Debug)]
pub struct Object {
    /// The object's name in the bucket.
    pub key: String,
    /// In bytes.
    pub size: u64,
    /// By the server's clock.
    pub modified: SystemTime,
}

impl Bucket {
    /// Reads the location's Secrets from the namespace. Sends no request.
    pub fn open(location: &Location, view: &View, namespace: &str, client: Client) -> io::Result<Self> {
        let secrets = Secrets { view, namespace };
        let name = word("bucket", location.bucket().unwrap_or_default(), "-._")?;
        let store = match location {
            Location::S3(location) => s3(name, location, &secrets, client),
            Location::Gcs(location) => gcs(name, location, &secrets, client),
        };
        store.map(Self)
    }

    /// An S3 bucket for a command, as `AWS_ENDPOINT_URL`, `AWS_REGION` and the `AWS_` variables of keys describe it.
    pub fn from_environment(name: &str) -> io::Result<Self> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.trim().is_empty());
        let key = |name: &str| match variable(name).map(|value| value.trim().to_owned()) {
            Some(value) if value.contains(char::is_control) => {
                Err(io::Error::other(format!("{name} must be one line")))
            }
            value => Ok(value),
        };
        let required =
            |name: &str| key(name)?.ok_or_else(|| io::Error::other(format!("set {name} to use a bucket")));
        let credential = AwsCredential {
            key_id: required("AWS_ACCESS_KEY_ID")?,
            secret_key: required("AWS_SECRET_ACCESS_KEY")?,
            token: key("AWS_SESSION_TOKEN")?,
        };
        let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
        let region = word("region", region.as_deref().unwrap_or("us-east-1"), "-._")?;
        let endpoint =
            variable("AWS_ENDPOINT_URL").unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let endpoint = url::Url::parse(&endpoint).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let endpoint =
            endpoint.ok_or_else(|| io::Error::other("AWS_ENDPOINT_URL must be like https://HOST:PORT"))?;
        s3_store(word("bucket", name, "-._")?, region, endpoint, credential, Client::new(Origin::User))
            .map(Self)
    }

    /// An object's size and content, or `None` if there is no such object.
    pub async fn get(&self, key: &str) -> io::Result<Option<(u64, ByteStream)>> {
        match self.0.get(&path(key)?).await {
            Ok(object) => {
                Ok(Some((object.meta.size, object.into_stream().map_ok(Vec::from).map_err(failed).boxed())))
            }
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(failed(error)),
        }
    }

    /// The sorted keys of the files under a directory. No key has a `.` or `..` segment.
    pub async fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        let directory = directory.trim_matches('/');
        let objects = self.0.list(Some(&path(directory)?)).take(MAX_KEYS + 1);
        let sizes: BTreeMap<String, u64> = objects
            .map_ok(|object| (transport::unescape(object.location.as_ref()), object.size))
            .try_collect()
            .await
            .map_err(failed)?;
        if sizes.len() > MAX_KEYS {
            return Err(io::Error::other(format!("it has more than {MAX_KEYS} objects: use a longer key")));
        }
        // Web consoles mark a directory with a key that ends in a slash, and some tools with an empty object of its name.
        let is_marker = |key: &str| {
            let inside = format!("{key}/");
            key == directory
                || sizes.range(inside.clone()..).next().is_some_and(|(next, _)| next.starts_with(&inside))
        };
        Ok(sizes
            .iter()
            .filter(|(key, size)| !key.ends_with('/') && (**size > 0 || !is_marker(key)))
            .map(|(key, _)| key.clone())
            .collect())
    }

    /// All objects under a directory, however many, and including markers of directories.
    pub async fn objects(&self, directory: &str) -> io::Result<Vec<Object>> {
        let objects = self.0.list(Some(&path(directory)?)).map_ok(|object| Object {
            key: transport::unescape(object.location.as_ref()),
            size: object.size,
            modified: object.last_modified.into(),
        });
        objects.try_collect().await.map_err(failed)
    }

    /// Succeeds also if there is no such object.
    pub async fn delete(&self, key: &str) -> io::Result<()> {
        match self.0.delete(&path(key)?).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(failed(error)),
        }
    }

    /// Stores the next `size` bytes of `content`. The object appears only when it is complete.
    pub async fn put(&self, key: &str, size: u64, content: impl AsyncRead + Unpin) -> io::Result<()> {
        let part = usize::try_from(PART_BYTES.max(size / MAX_PARTS)).map_err(io::Error::other)?;
        let mut upload =
            BufWriter::with_capacity(self.0.clone(), path(key)?, part).with_max_concurrency(PARTS_AT_ONCE);
        let mut content = tokio::io::BufReader::with_capacity(1 << 20, content.take(size));
        if let Err(error) = tokio::io::copy_buf(&mut content, &mut upload).await {
            _ = upload.abort().await;
            return Err(failed(error));
        }
        upload.shutdown().await.map_err(failed)
    }
}

struct Secrets<'a> {
    view: &'a View,
    namespace: &'a str,
}

impl Secrets<'_> {
    fn text(&self, SecretKey { name, key }: &SecretKey) -> io::Result<String> {
        let secret = self.view.read(|store| store.get_as::<Secret>(self.namespace, name));
        let bytes = secret.as_ref().and_then(|secret| secret.data.as_ref()?.get(key));
        let missing =
            || io::Error::other(format!("there is no Secret '{name}' with the key '{key}': create it"));
        // A value that was made from a file often ends with a newline.
        Ok(String::from_utf8_lossy(&bytes.ok_or_else(missing)?.0).trim().into())
    }

    /// A value that goes into a header.
    fn token(&self, reference: &Option<SecretKey>) -> io::Result<Option<String>> {
        let Some(reference) = reference else { return Ok(None) };
        let text = self.text(reference)?;
        if text.is_empty() || text.contains(char::is_control) {
            return Err(unusable(reference, "one line of text"));
        }
        Ok(Some(text))
    }
}

fn unusable(SecretKey { name, key }: &SecretKey, wanted: &str) -> io::Error {
    io::Error::other(format!("the key '{key}' of the Secret '{name}' must be {wanted}"))
}

fn retry() -> RetryConfig {
    RetryConfig { max_retries: RETRIES, ..RetryConfig::default() }
}

fn s3(
    bucket: &str,
    location: &S3,
    secrets: &Secrets,
    mut client: Client,
) -> io::Result<Arc<dyn ObjectStore>> {
    let region = word("region", location.region.as_deref().unwrap_or("us-east-1"), "-._")?;
    let host = match word("endpoint", location.endpoint.as_deref().unwrap_or_default(), "-._:[]")? {
        "s3.amazonaws.com" => format!("s3.{region}.amazonaws.com"),
        host => host.into(),
    };
    let endpoint = url::Url::parse(&format!("{}://{host}", if location.insecure { "http" } else { "https" }))
        .map_err(|error| {
            io::Error::other(format!("the endpoint {host:?} is not HOST or HOST:PORT: {error}"))
        })?;
    if let Some(reference) = &location.ca_secret {
        let roots = Certificate::from_pem_bundle(secrets.text(reference)?.as_bytes()).ok();
        let roots =
            roots.filter(|roots| !roots.is_empty()).ok_or_else(|| unusable(reference, "PEM certificates"))?;
        client = client.with_roots(roots);
    }
    let credential = AwsCredential {
        key_id: secrets.token(&location.access_key_secret)?.unwrap_or_default(),
        secret_key: secrets.token(&location.secret_key_secret)?.unwrap_or_default(),
        token: secrets.token(&location.session_token_secret)?,
    };
    s3_store(bucket, region, endpoint, credential, client)
}

fn s3_store(
    bucket: &str,
    region: &str,
    endpoint: url::Url,
    credential: AwsCredential,
    client: Client,
) -> io::Result<Arc<dyn ObjectStore>> {
    let AwsCredential { key_id, secret_key, token } = &credential;
    let copy = AwsCredential { key_id: key_id.clone(), secret_key: secret_key.clone(), token: token.clone() };
    let signer = (!key_id.is_empty()).then(|| (copy.into(), region.into()));
    let builder = AmazonS3Builder::new()
        .with_http_connector(Transport { client: client.with_idle_timeout(IDLE_TIMEOUT), signer })
        .with_retry(retry())
        // Not every server that speaks S3 has the request that deletes several objects.
        .with_disable_bulk_delete(true)
        .with_endpoint(endpoint)
        .with_region(region)
        .with_bucket_name(bucket)
        .with_skip_signature(credential.key_id.is_empty())
        .with_credentials(Arc::new(StaticCredentialProvider::new(credential)));
    Ok(Arc::new(builder.build().map_err(failed)?))
}

fn gcs(bucket: &str, location: &Gcs, secrets: &Secrets, client: Client) -> io::Result<Arc<dyn ObjectStore>> {
    let builder = GoogleCloudStorageBuilder::new()
        .with_http_connector(Transport { client: client.with_idle_timeout(IDLE_TIMEOUT), signer: None })
        .with_retry(retry())
        .with_bucket_name(bucket);
    let store = match &location.service_account_key_secret {
        // The library's message could quote the key.
        Some(reference) => builder
            .with_service_account_key(secrets.text(reference)?)
            .build()
            .map_err(|_| unusable(reference, "a service account's key in JSON"))?,
        // Uploads ask for a credential in spite of `skip_signature`.
        None => builder
            .with_credentials(Arc::new(StaticCredentialProvider::new(GcpCredential {
                bearer: String::new(),
            })))
            .with_skip_signature(true)
            .build()
            .map_err(failed)?,
    };
    Ok(Arc::new(store))
}

/// Checks a value that becomes part of a URL.
fn word<'a>(field: &str, value: &'a str, marks: &str) -> io::Result<&'a str> {
    if value.contains(char::is_alphanumeric)
        && value.chars().all(|c| c.is_ascii_alphanumeric() || marks.contains(c))
    {
        return Ok(value);
    }
    Err(io::Error::other(format!("the {field} {value:?} must be letters, digits or any of '{marks}'")))
}

fn path(key: &str) -> io::Result<Path> {
    let key = key.trim_matches('/');
    let key = if key.is_empty() { String::new() } else { transport::escape(key) };
    Path::parse(key).map_err(|error| io::Error::other(format!("the key is not valid: {error}")))
}

/// An error with its causes. What follows an S3 error's message may repeat the request's session token.
fn failed(error: impl std::error::Error + 'static) -> io::Error {
    if let Some(outage) = web::Error::outage(&error) {
        return outage.clone().into();
    }
    let text = web::describe(&error);
    let text = text.split("</Message>").next().unwrap_or_default();
    let (request, answer) = text.split_once("<?xml").unwrap_or((text, ""));
    let answer =
        answer.split_once("<Code>").map_or(answer, |(_, answer)| answer).replace("</Code><Message>", ": ");
    io::Error::other(format!("{request}{answer}"))
}

#[cfg(test)]
mod tests;
