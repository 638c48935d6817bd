//! The login that `docker login` has stored on this computer for an image's registry.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gaggle_client_base::platform;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::io::AsyncWriteExt;

/// The key under which Docker stores the login for Docker Hub.
const DOCKER_HUB: &str = "https://index.docker.io/v1/";
/// What a credential helper prints if it has no login for a registry.
const NOT_FOUND: &str = "credentials not found";
/// The user name with which a credential helper marks an identity token.
const TOKEN_USER: &str = "<token>";

/// It has no `Debug`, since it is secret.
#[derive(Deserialize)]
pub(crate) struct Login {
    #[serde(rename = "Username")]
    pub username: String,
    #[serde(rename = "Secret")]
    pub password: String,
}

/// No message quotes the file or a helper's answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoginError {
    #[error("cannot read {}: {}", .0.display(), .1)]
    Unreadable(PathBuf, io::Error),
    #[error("{} is not as `docker login` writes it; log in again", .0.display())]
    Malformed(PathBuf),
    #[error("cannot run {0}: {1}")]
    NoHelper(String, io::Error),
    #[error("{0} gave no login; see whether `docker pull` works")]
    HelperFailed(String),
    #[error("the login is an identity token; log in with a password or an access token")]
    IdentityToken,
}

/// Docker's `config.json`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Config {
    auths: BTreeMap<String, Entry>,
    cred_helpers: BTreeMap<String, String>,
    creds_store: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    /// `username:password` in base64.
    auth: String,
    identitytoken: String,
}

/// The registry of an image, as `docker login` names it.
pub(crate) fn registry_of(image: &str) -> &str {
    match image.split_once('/') {
        Some(("docker.io" | "index.docker.io", _)) => DOCKER_HUB,
        Some((host, _)) if host.contains(['.', ':']) || host == "localhost" => host,
        _ => DOCKER_HUB,
    }
}

fn host_of(key: &str) -> &str {
    let address = key.split_once("://").map_or(key, |(_, address)| address);
    address.split('/').next().unwrap_or_default()
}

/// The login in `$DOCKER_CONFIG`, or else in the user's home. Under `sudo`, root's counts if the invoker has none.
pub(crate) async fn find(registry: &str) -> Result<Option<Login>, LoginError> {
    let mut dirs: Vec<_> = match std::env::var_os("DOCKER_CONFIG").filter(|dir| !dir.is_empty()) {
        Some(dir) => vec![PathBuf::from(dir)],
        None => [platform::login_home(), std::env::home_dir()]
            .iter()
            .flatten()
            .map(|home| home.join(".docker"))
            .collect(),
    };
    dirs.dedup();
    for dir in dirs {
        if let Some(login) = find_in(&dir.join("config.json"), registry).await? {
            return Ok(Some(login));
        }
    }
    Ok(None)
}

async fn find_in(file: &Path, registry: &str) -> Result<Option<Login>, LoginError> {
    let text = match std::fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        text => text.map_err(|error| LoginError::Unreadable(file.into(), error))?,
    };
    match stored(&text, file, registry)? {
        Stored::InHelper(program) => ask_helper(program, registry).await,
        Stored::InFile(login) => Ok(login),
    }
}

/// Where Docker keeps a registry's login.
enum Stored {
    /// The program's name.
    InHelper(String),
    InFile(Option<Login>),
}

/// `text` is that of `file`.
fn stored(text: &[u8], file: &Path, registry: &str) -> Result<Stored, LoginError> {
    let malformed = || LoginError::Malformed(file.into());
    let config: Config = serde_json::from_slice(text).map_err(|_| malformed())?;
    let helper = config.cred_helpers.get(registry).unwrap_or(&config.creds_store);
    if !helper.is_empty() {
        return Ok(Stored::InHelper(format!("docker-credential-{helper}")));
    }
    let login = match config.auths.iter().find(|(key, _)| host_of(key) == host_of(registry)) {
        Some((_, entry)) if !entry.identitytoken.is_empty() => return Err(LoginError::IdentityToken),
        Some((_, entry)) if !entry.auth.is_empty() => Some(decode(&entry.auth).ok_or_else(malformed)?),
        _ => None,
    };
    Ok(Stored::InFile(login))
}

fn decode(auth: &str) -> Option<Login> {
    let text = String::from_utf8(STANDARD.decode(auth).ok()?).ok()?;
    let (username, password) = text.split_once(':')?;
    Some(Login { username: username.into(), password: password.into() })
}

/// It has no time limit, since a helper may ask the user to unlock a keyring.
async fn ask_helper(program: String, registry: &str) -> Result<Option<Login>, LoginError> {
    let mut command = tokio::process::Command::new(&program);
    platform::run_as_invoker(&mut command);
    command.arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    let run = async {
        let mut child = command.spawn()?;
        if let Some(mut input) = child.stdin.take() {
            input.write_all(registry.as_bytes()).await?;
        }
        child.wait_with_output().await
    };
    let output = run.await.map_err(|error| LoginError::NoHelper(program.clone(), error))?;
    helper_answer(&output.stdout, program)
}

fn helper_answer(output: &[u8], program: String) -> Result<Option<Login>, LoginError> {
    match serde_json::from_slice::<Login>(output) {
        Ok(login) if login.username == TOKEN_USER => Err(LoginError::IdentityToken),
        Ok(login) => Ok((!login.password.is_empty()).then_some(login)),
        Err(_) if String::from_utf8_lossy(output).contains(NOT_FOUND) => Ok(None),
        Err(_) => Err(LoginError::HelperFailed(program)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    async fn found(config: &Value, image: &str) -> Result<Option<String>, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, config.to_string()).unwrap();
        let login = find_in(file.path(), registry_of(image)).await.map_err(|error| error.to_string())?;
        Ok(login.map(|login| format!("{} {}", login.username, login.password)))
    }

    #[tokio::test]
    async fn a_login_is_used_only_for_its_own_registry() {
        let entry = |text: &str| json!({"auth": STANDARD.encode(text)});
        let config =
            json!({"auths": {DOCKER_HUB: entry("hub:a:b"), "https://lab.invalid:5000": entry("lab:c")}});
        for (image, login) in [
            ("ann/ana:1", Some("hub a:b")),
            ("docker.io/ann/ana", Some("hub a:b")),
            ("lab.invalid:5000/ana:1", Some("lab c")),
            ("lab.invalid/ana:1", None),
        ] {
            assert_eq!(found(&config, image).await.unwrap().as_deref(), login, "{image}");
        }
    }

    #[tokio::test]
    async fn an_unusable_login_is_reported_without_its_secret() {
        for (config, why) in [
            (json!({"auths": {DOCKER_HUB: "s3cret"}}), "log in again"),
            (json!({"auths": {DOCKER_HUB: {"auth": "s3cret!"}}}), "log in again"),
            (json!({"auths": {DOCKER_HUB: {"identitytoken": "s3cret"}}}), "identity token"),
            (json!({"credsStore": "not-installed"}), "cannot run docker-credential-not-installed"),
        ] {
            let error = found(&config, "ana").await.unwrap_err();
            assert!(error.contains(why) && !error.contains("s3cret"), "{error}");
        }
    }

    /// The input is `config.json` or a credential helper's answer.
    #[test]
    fn fuzz_docker_logins() {
        let seeds = [
            r#"{"auths": {"https://a.invalid/v1/": {"auth": "YTpi", "identitytoken": ""}, "b": {"auth": "s3cret"}}}"#,
            r#"{"auths": {"a.invalid": {"auth": "s3cret"}}, "credHelpers": {"b": "x"}, "credsStore": ""}"#,
            r#"{"Username": "<token>", "Secret": "s3cret"}"#,
            NOT_FOUND,
        ];
        gaggle_fuzz::run(seeds, |bytes| {
            let errors =
                [stored(bytes, "f".as_ref(), "a.invalid").err(), helper_answer(bytes, "p".into()).err()];
            assert!(errors.iter().flatten().all(|error| !error.to_string().contains("s3cret")));
        });
    }
}
