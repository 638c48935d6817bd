//! An image's configuration and a tag's digest, read from the registry without the layers.
//!
//! Each document is asked for by its digest and verified, so a registry without TLS is safe to read. It gets no login.
//! A tag's digest only tells whether a node should pull.

use super::docker_login::{self, registry_of};
use anyhow::{Context, Result, bail, ensure};
use axum::http::{Response, StatusCode, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gaggle_base::pods::ByteStream;
use gaggle_base::web;
use gaggle_client_base::query::Query;
use gaggle_sched::scheduler::familiar;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

const DOCKER_HUB: &str = "registry-1.docker.io";
const MAX_BYTES: usize = 4 << 20;
const ACCEPTED: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json, */*";

#[derive(Debug, thiserror::Error)]
#[error("it needs TLS and a `docker login`")]
pub(crate) struct NeedsLogin;

/// One repository.
pub(crate) struct Registry {
    /// As `docker login` names it.
    name: String,
    scheme: &'static str,
    host: String,
    path: String,
    authorization: Option<String>,
}

/// An image's manifest, or an index of several.
#[derive(Deserialize)]
struct Manifest {
    config: Option<Descriptor>,
    #[serde(default)]
    manifests: Vec<Descriptor>,
}

#[derive(Deserialize)]
struct Descriptor {
    digest: String,
    platform: Option<Platform>,
}

#[derive(Deserialize)]
struct Platform {
    os: String,
    architecture: String,
}

#[derive(Deserialize)]
struct Token {
    token: Option<String>,
    access_token: Option<String>,
}

impl Registry {
    /// `repository` has no tag.
    pub(crate) fn of(repository: &str) -> Self {
        let name = registry_of(repository).to_owned();
        let (host, path) = match repository.strip_prefix(&format!("{name}/")) {
            Some(path) => (name.clone(), path.to_owned()),
            None => {
                let path = familiar(repository).trim_end_matches(":latest").to_owned();
                (DOCKER_HUB.to_owned(), if path.contains('/') { path } else { format!("library/{path}") })
            }
        };
        Self { name, scheme: "https", host, path, authorization: None }
    }

    /// Of an index, it is that for `architecture`, or else the first for Linux.
    pub(crate) async fn config<T: DeserializeOwned>(mut self, digest: &str, architecture: &str) -> Result<T> {
        let mut manifest: Manifest = self.document("manifests", digest).await?;
        if let Some(chosen) = manifest.image_for(architecture) {
            manifest = self.document("manifests", &chosen.digest).await?;
        }
        self.document("blobs", &manifest.config.context("it has no image for Linux")?.digest).await
    }

    /// What the tag stands for now.
    pub(crate) async fn digest_of(mut self, tag: &str) -> Result<String> {
        // Docker Hub counts only GET against its limit.
        let head = self.ask("HEAD", "manifests", tag).await?;
        let stated = head.headers().get("docker-content-digest").and_then(|value| value.to_str().ok());
        if let Some(digest) = stated.filter(|digest| head.status().is_success() && hash_of(digest).is_some())
        {
            return Ok(digest.into());
        }
        let bytes = body(self.ask("GET", "manifests", tag).await?).await?;
        // A captive portal answers every request.
        serde_json::from_slice::<Manifest>(&bytes).context("its answer is no manifest")?;
        Ok(format!("sha256:{:x}", Sha256::digest(&bytes)))
    }

    async fn document<T: DeserializeOwned>(&mut self, kind: &str, digest: &str) -> Result<T> {
        let hash = hash_of(digest).context("it names a digest that is not SHA-256")?;
        let bytes = body(self.ask("GET", kind, digest).await?).await?;
        ensure!(
            format!("{:x}", Sha256::digest(&bytes)) == hash,
            "its answer does not have the digest {digest}"
        );
        Ok(serde_json::from_slice(&bytes)?)
    }

    /// Finds the scheme and the authorization that the registry needs.
    async fn ask(&mut self, method: &str, kind: &str, name: &str) -> Result<Response<ByteStream>> {
        let response = match self.send(method, kind, name).await {
            Err(error) if self.authorization.is_none() && self.host != DOCKER_HUB => {
                self.scheme = "http";
                self.send(method, kind, name).await.map_err(|_| error)?
            }
            response => response?,
        };
        if response.status() != StatusCode::UNAUTHORIZED {
            return Ok(response);
        }
        let challenge =
            response.headers().get(header::WWW_AUTHENTICATE).and_then(|value| value.to_str().ok());
        self.authorization = Some(self.answer(challenge.unwrap_or_default()).await?);
        self.send(method, kind, name).await
    }

    async fn send(&self, method: &str, kind: &str, name: &str) -> Result<Response<ByteStream>> {
        let Self { scheme, host, path, authorization, .. } = self;
        send(method, &format!("{scheme}://{host}/v2/{path}/{kind}/{name}"), authorization.clone()).await
    }

    /// The `Authorization` header that a challenge asks for.
    async fn answer(&self, challenge: &str) -> Result<String> {
        let realm = parameter(challenge, "realm").filter(|_| challenge.to_lowercase().starts_with("bearer "));
        let is_secure = self.scheme == "https" && realm.is_none_or(|realm| realm.starts_with("https://"));
        let login = if is_secure { docker_login::find(&self.name).await? } else { None };
        let basic =
            login.map(|it| format!("Basic {}", STANDARD.encode(format!("{}:{}", it.username, it.password))));
        let Some(realm) = realm else { return Ok(basic.ok_or(NeedsLogin)?) };
        let address = token_address(realm, parameter(challenge, "service"), &self.path);
        let answer = body(send("GET", &address, basic).await?).await.context("it gives no token")?;
        Ok(format!("Bearer {}", token(&answer).context("it gives no token")?))
    }
}

impl Manifest {
    /// Of an index, the image for `architecture`, or else the first for Linux.
    fn image_for(&self, architecture: &str) -> Option<&Descriptor> {
        let linux = self
            .manifests
            .iter()
            .filter_map(|it| Some((it.platform.as_ref().filter(|it| it.os == "linux")?, it)));
        linux.min_by_key(|(platform, _)| platform.architecture != architecture).map(|(_, image)| image)
    }
}

fn hash_of(digest: &str) -> Option<&str> {
    digest.strip_prefix("sha256:").filter(|hash| hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// A realm may have a query of its own.
fn token_address(realm: &str, service: Option<&str>, path: &str) -> String {
    let query =
        Query::default().with("scope", format!("repository:{path}:pull")).with_some("service", service);
    match realm.split_once('?') {
        Some((address, own)) => format!("{}&{own}", query.on(address)),
        None => query.on(realm),
    }
}

fn token(answer: &[u8]) -> Option<String> {
    let Token { token, access_token } = serde_json::from_slice(answer).ok()?;
    token.or(access_token)
}

/// A quoted parameter of a `WWW-Authenticate` header.
fn parameter<'a>(challenge: &'a str, name: &str) -> Option<&'a str> {
    challenge.split_once(&format!("{name}=\""))?.1.split('"').next()
}

async fn send(method: &str, url: &str, authorization: Option<String>) -> Result<Response<ByteStream>> {
    let mut headers = vec![("Accept".to_owned(), ACCEPTED.to_owned())];
    headers.extend(authorization.map(|value| ("Authorization".to_owned(), value)));
    Ok(web::send(method, url, &headers, String::new()).await?)
}

async fn body(response: Response<ByteStream>) -> Result<Vec<u8>> {
    if !response.status().is_success() {
        bail!("it answered {}", response.status());
    }
    let bytes = web::read_beyond(&mut response.into_body(), MAX_BYTES).await?;
    ensure!(bytes.len() <= MAX_BYTES, "its answer exceeds {} MiB", MAX_BYTES >> 20);
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::extract::Request;
    use axum::response::IntoResponse;
    use serde_json::{Value, json};
    use std::collections::HashMap;

    #[test]
    fn a_name_without_a_host_is_on_docker_hub() {
        for (repository, host, path) in [
            ("python", DOCKER_HUB, "library/python"),
            ("docker.io/cmsopendata/cmssw", DOCKER_HUB, "cmsopendata/cmssw"),
            ("lab.invalid:5000/a/b", "lab.invalid:5000", "a/b"),
        ] {
            let registry = Registry::of(repository);
            assert_eq!((registry.host.as_str(), registry.path.as_str()), (host, path));
        }
    }

    #[tokio::test]
    async fn a_configuration_is_found_through_a_token_and_an_index_and_is_verified() {
        let mut documents = HashMap::new();
        let mut add = |document: Value| {
            let digest = format!("sha256:{:x}", Sha256::digest(document.to_string()));
            documents.insert(digest.clone(), document.to_string());
            digest
        };
        let images = ["unknown", "arm64", "amd64"].map(|architecture| {
            let config = add(json!(architecture));
            let os = if architecture == "unknown" { architecture } else { "linux" };
            json!({"digest": add(json!({"config": {"digest": config}})), "platform": {"os": os, "architecture": architecture}})
        });
        let index = add(json!({"manifests": images}));
        let forged = format!("sha256:{}", "0".repeat(64));
        documents.insert(forged.clone(), documents[&index].clone());
        documents.insert("latest".into(), documents[&index].clone());

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let serve = move |request: Request| async move {
            let last = request.uri().path().rsplit('/').next().unwrap();
            let challenge = format!(r#"Bearer realm="http://{address}/token",service="test""#);
            match request.headers().get(header::AUTHORIZATION) {
                None if last == "token" && request.uri().query().unwrap().contains("service=test") => {
                    r#"{"token": "t"}"#.into_response()
                }
                Some(token) if token == "Bearer t" => documents[last].clone().into_response(),
                _ => (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, challenge)]).into_response(),
            }
        };
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(serve)).into_future());

        let config = async |digest, wanted| {
            Registry::of(&format!("{address}/a")).config::<String>(digest, wanted).await
        };
        assert_eq!(config(&index, "amd64").await.unwrap(), "amd64");
        assert_eq!(config(&index, "riscv64").await.unwrap(), "arm64");
        assert_eq!(Registry::of(&format!("{address}/a")).digest_of("latest").await.unwrap(), index);
        assert!(config(&forged, "amd64").await.unwrap_err().to_string().contains("does not have the digest"));
    }

    /// The input is a manifest, a token's answer or a challenge.
    #[test]
    fn fuzz_registry_answers() {
        let seeds = [
            r#"{"manifests": [{"digest": "sha256:0a", "platform": {"os": "linux", "architecture": "arm64"}}]}"#,
            r#"{"config": {"digest": "sha256:../a"}, "token": "a", "access_token": "b"}"#,
            r#"Bearer realm="https://a.invalid/token",service="a b""#,
            r#"Bearer realm="https://a.invalid/token?tenant=lab""#,
        ];
        gaggle_fuzz::run(seeds, |bytes| {
            if let Ok(manifest) = serde_json::from_slice::<Manifest>(bytes) {
                let digests = manifest.image_for("amd64").into_iter().chain(&manifest.config);
                let mut hashes = digests.filter_map(|it| hash_of(&it.digest));
                assert!(hashes.all(|hash| !hash.contains(['/', '?', '#'])));
            }
            _ = token(bytes);
            let challenge = String::from_utf8_lossy(bytes);
            if let Some(realm) = parameter(&challenge, "realm") {
                let address = token_address(realm, parameter(&challenge, "service"), "a");
                assert!(
                    address.split_once('?').unwrap().1.starts_with("scope=repository%3Aa%3Apull"),
                    "{address}"
                );
            }
        });
    }
}
