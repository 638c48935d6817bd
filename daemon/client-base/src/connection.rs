//! The way to the local daemon's API: finds it through the data directory, sends, and explains failures.

mod contexts;
mod home;
mod proxy;
mod reload;
mod remedy;
mod retry;

pub use super::request_error::RequestError;

use super::failure::Usage;
use super::logins::Logins;
use super::request_error::ANSWER_TIMEOUT;
use super::{Place, platform};
use anyhow::Context;
use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, Method, Request, Response, StatusCode, header};
use futures::StreamExt;
use futures::stream::BoxStream;
use gaggle_base::paths::admin_kubeconfig;
use gaggle_model::format::document;
use hyper::upgrade::Upgraded;
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kube::client::ConfigExt;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::core::Status;
use reload::{Origin, Reloading};
use serde_json::Value;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::Role;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceBuilder, ServiceExt};

/// A local daemon accepts at once or not at all.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A list of 100,000 pods is about this big; more is not an answer that fits a terminal.
const MAX_ANSWER_BYTES: usize = 512 << 20;
/// How writes of these commands are marked in an object's managed fields.
pub const FIELD_MANAGER: &str = "gaggle";

/// An error of the `kube` crate, with a refusal worded as in the other commands.
pub fn explain(error: kube::Error) -> anyhow::Error {
    match error {
        kube::Error::Api(status) => RequestError::Refused(status).into(),
        other => anyhow::anyhow!("{other}"),
    }
}

/// No daemon has left its kubeconfig in this data directory.
#[derive(Debug, thiserror::Error)]
#[error(
    "no gaggle daemon has run with the data directory {}: start one with `gaggle up`, or name the directory of the one \
     that runs with --data-dir DIR. For a cluster elsewhere, pass --kubeconfig FILE",
    .0.display()
)]
pub struct NoDaemon(PathBuf);

/// A WebSocket to the API.
pub type Socket = WebSocketStream<TokioIo<Upgraded>>;

type Transport = BoxCloneSyncService<Request<Body>, Response<hyper::body::Incoming>, BoxError>;

/// The API of one daemon.
#[derive(Clone)]
pub struct Connection {
    transport: Transport,
    address: String,
    namespace: String,
    /// Advice to start a daemon would be wrong.
    is_foreign: bool,
    /// Advice to run `gaggle kubeconfig` is right.
    is_gaggle: bool,
    /// Whose installed kubeconfig this is.
    login: Option<String>,
    /// What `transport` sends through.
    reloading: Option<Arc<Reloading>>,
}

impl Connection {
    /// Reads the kubeconfig that the daemon left, or a user's. For that it asks the node for the user's namespace.
    pub async fn open(place: &Place) -> anyhow::Result<Self> {
        let file = kubeconfig_file(place)?;
        let kubeconfig = contexts::read(place, &file)?;
        let may_have_moved = home::may_have_moved(&kubeconfig);
        let opened = Self::with_kubeconfig(kubeconfig).await;
        let opened = opened.with_context(|| format!("the kubeconfig {} cannot be used", file.display()))?;
        let login = Logins::here().login_of(&file).map(Into::into);
        let opened = Self { login, ..opened.reloading_from(place, Origin::File(file)) };
        Ok(if opened.is_gaggle && may_have_moved { opened.at_home().await } else { opened })
    }

    /// The same for a context, which is looked for where kubectl would.
    pub async fn open_context(place: &Place, context: &str) -> anyhow::Result<Self> {
        let opened = Self::with_kubeconfig(contexts::select(place, context)?).await;
        let opened = opened.with_context(|| format!("the context {context} cannot be used"))?;
        Ok(opened.reloading_from(place, Origin::Context(context.into())))
    }

    async fn with_kubeconfig(kubeconfig: Kubeconfig) -> anyhow::Result<Self> {
        let proxy_url = contexts::proxy_url(&kubeconfig);
        let mut config =
            kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
        config.connect_timeout = Some(CONNECT_TIMEOUT);
        let connector = proxy::connector(&config, proxy::choose(&config, proxy_url)?)?;
        let connector = config.rustls_https_connector_with_connector(connector)?;
        let client: legacy::Client<_, Body> = legacy::Client::builder(TokioExecutor::new()).build(connector);
        let transport = ServiceBuilder::new()
            .layer(config.base_uri_layer())
            .option_layer(config.auth_layer()?)
            .layer(config.extra_headers_layer()?)
            .map_err(BoxError::from)
            .service(client);
        Ok(Self {
            transport: BoxCloneSyncService::new(transport),
            address: config.cluster_url.to_string().trim_end_matches('/').to_owned(),
            namespace: config.default_namespace.clone(),
            is_foreign: proxy::is_foreign(&config),
            is_gaggle: proxy::is_gaggle(&config),
            login: None,
            reloading: None,
        })
    }

    /// The namespace for objects that name none.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// The API server's URL, without a trailing slash.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The same connection for the `kube` crate.
    pub fn kube(&self) -> kube::Client {
        let connection = self.clone();
        let transport =
            self.transport.clone().map_request(|request: Request<kube::client::Body>| request.map(Body::new));
        // That crate drops the message when a WebSocket is refused, and knows no remedy.
        let transport = transport.and_then(move |response: Response<hyper::body::Incoming>| async move {
            match response.status() {
                StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                    let status = connection.refusal(response.map(Body::new)).await?;
                    Err(BoxError::from(kube::Error::Api(status)))
                }
                _ => Ok(response),
            }
        });
        kube::Client::new(transport, &self.namespace)
    }

    /// Sends one request and waits for the head of the answer. A refusal is an error; warnings are printed.
    pub async fn send(&self, request: Request<Body>) -> Result<Response<Body>, RequestError> {
        self.accept(self.transmit(request).await?).await
    }

    async fn transmit(&self, request: Request<Body>) -> Result<Response<Body>, RequestError> {
        let sent = self.transport.clone().oneshot(request).await;
        Ok(sent.map_err(|source| self.transport_error(source))?.map(Body::new))
    }

    async fn accept(&self, response: Response<Body>) -> Result<Response<Body>, RequestError> {
        print_warnings(response.headers());
        if response.status().is_success() || response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return Ok(response);
        }
        Err(RequestError::Refused(self.refusal(response).await?))
    }

    async fn refusal(&self, response: Response<Body>) -> Result<Box<Status>, RequestError> {
        let code = response.status();
        let bytes = self.collect(response.into_body()).await?;
        let mut status = read_status(code, &bytes);
        if self.is_gaggle {
            remedy::add(&mut status, self.login.as_deref());
        } else if code == StatusCode::UNAUTHORIZED {
            status.message += ": log in to the cluster again, and repeat the command. Jobs that have started go on meanwhile";
        }
        Ok(Box::new(status))
    }

    /// A whole JSON answer.
    pub async fn get(&self, path: &str, accept: &str) -> Result<Value, RequestError> {
        self.exchange(Method::GET, path, &[(header::ACCEPT.as_str(), accept)], Vec::new()).await
    }

    /// The object that an apply compares with. Without quorum, one that is not committed yet counts as absent.
    pub async fn get_for_apply(&self, path: &str) -> Result<Value, RequestError> {
        let headers = [(header::ACCEPT.as_str(), JSON), ("kubectl-command", "kubectl apply")];
        self.exchange(Method::GET, path, &headers, Vec::new()).await
    }

    /// Sends `body` and reads the JSON that comes back.
    pub async fn write(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: &Value,
    ) -> Result<Value, RequestError> {
        let headers = [(header::CONTENT_TYPE.as_str(), content_type), (header::ACCEPT.as_str(), JSON)];
        self.exchange(method, path, &headers, body.to_string().into_bytes()).await
    }

    /// Sends a JSON body by POST.
    pub async fn post(&self, path: &str, body: &Value) -> Result<Value, RequestError> {
        self.write(Method::POST, path, JSON, body).await
    }

    /// Applies a JSON merge patch.
    pub async fn patch(&self, path: &str, patch: &Value) -> Result<Value, RequestError> {
        self.write(Method::PATCH, path, "application/merge-patch+json", patch).await
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Vec<u8>,
    ) -> Result<Value, RequestError> {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response = self.send_patiently(request.body(Bytes::from(body))).await?;
        let bytes = self.in_time(self.collect(response.into_body())).await?;
        serde_json::from_slice(&bytes)
            .map_err(|source| RequestError::NotJson { address: self.address.clone(), source })
    }

    /// An answer that comes in pieces, for as long as the daemon has something to say.
    pub async fn stream(
        &self,
        method: Method,
        path: &str,
        accept: &str,
    ) -> Result<BoxStream<'static, std::io::Result<Bytes>>, RequestError> {
        let request = Request::builder().method(method).uri(path).header(header::ACCEPT, accept);
        let body = self.send_patiently(request.body(Bytes::new())).await?.into_body();
        Ok(body.into_data_stream().map(|piece| piece.map_err(std::io::Error::other)).boxed())
    }

    /// A WebSocket for this protocol.
    pub async fn socket(&self, path: &str, protocol: &'static str) -> Result<Socket, RequestError> {
        let key = generate_key();
        let request = Request::get(path)
            .header(header::CONNECTION, "Upgrade")
            .header(header::UPGRADE, "websocket")
            .header(header::SEC_WEBSOCKET_VERSION, "13")
            .header(header::SEC_WEBSOCKET_PROTOCOL, protocol)
            .header(header::SEC_WEBSOCKET_KEY, &key)
            .body(Bytes::new());
        let response = self.send_patiently(request).await?;
        let says = |name, value: &str| response.headers().get(name).is_some_and(|header| header == value);
        let accepted = derive_accept_key(key.as_bytes());
        if !says(header::SEC_WEBSOCKET_ACCEPT, &accepted) || !says(header::SEC_WEBSOCKET_PROTOCOL, protocol) {
            return Err(self.broken(format!("it does not speak {protocol}")));
        }
        let upgraded = hyper::upgrade::on(response).await.map_err(|error| self.broken(error))?;
        Ok(WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Client, None).await)
    }

    async fn in_time<T>(
        &self,
        work: impl Future<Output = Result<T, RequestError>>,
    ) -> Result<T, RequestError> {
        tokio::time::timeout(ANSWER_TIMEOUT, work)
            .await
            .map_err(|_| RequestError::Late { address: self.address.clone() })?
    }

    async fn collect(&self, body: Body) -> Result<Bytes, RequestError> {
        axum::body::to_bytes(body, MAX_ANSWER_BYTES).await.map_err(|error| self.broken(error))
    }

    fn transport_error(&self, source: BoxError) -> RequestError {
        let address = self.address.clone();
        match source.downcast_ref::<legacy::Error>() {
            Some(error) if error.is_connect() && !mentions_tls(error) && !self.is_foreign => {
                RequestError::Unreachable { address, source }
            }
            _ => RequestError::Broken { address, source },
        }
    }

    fn broken(&self, error: impl Into<BoxError>) -> RequestError {
        RequestError::Broken { address: self.address.clone(), source: error.into() }
    }
}

/// The media type of JSON bodies.
pub const JSON: &str = "application/json";

/// Something listens there but cannot prove to be our daemon: another error than nobody listening.
fn mentions_tls(error: &legacy::Error) -> bool {
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
    while let Some(current) = cause {
        if current.is::<rustls::Error>() {
            return true;
        }
        // The `source` of an I/O error skips the error that it wraps.
        cause = match current.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref) {
            Some(inner) => Some(inner),
            None => current.source(),
        };
    }
    false
}

/// The refusal as the API words it; what is no `Status` is quoted, shortened.
fn read_status(code: StatusCode, body: &[u8]) -> Status {
    const MAX_QUOTE: usize = 500;
    if let Ok(status) = serde_json::from_slice::<Status>(body)
        && !status.message.is_empty()
    {
        return Status { code: code.as_u16(), ..status };
    }
    let text: String = String::from_utf8_lossy(body).trim().chars().take(MAX_QUOTE).collect();
    let message = if text.is_empty() { code.to_string() } else { text };
    Status { code: code.as_u16(), ..Status::failure(&message, "") }
}

/// `Warning: 299 - "text"`: how the API says that something was done, but.
fn print_warnings(headers: &HeaderMap) {
    for warning in headers.get_all(header::WARNING) {
        let Ok(text) = warning.to_str() else { continue };
        let quoted = text.split_once('"').and_then(|(_, rest)| rest.rsplit_once('"'));
        eprintln!("Warning: {}", quoted.map_or(text, |(inside, _)| inside).replace("\\\"", "\""));
    }
}

/// The kubeconfig that the daemon of `place` writes.
pub fn kubeconfig_file(place: &Place) -> anyhow::Result<PathBuf> {
    Ok(match &place.kubeconfig {
        Some(file) => file.clone(),
        None if !cfg!(target_os = "linux") => {
            anyhow::bail!(Usage("no cluster is named: pass --kubeconfig FILE, or set KUBECONFIG".into()))
        }
        None => admin_kubeconfig(&place.data_dir()?),
    })
}

/// The kubeconfig's text, or what to type instead.
pub fn read_kubeconfig(place: &Place, file: &Path) -> anyhow::Result<String> {
    let read = std::fs::read(file).or_else(|_| platform::as_process_user(|| std::fs::read(file)));
    let error = match read {
        Ok(bytes) => {
            let text = document::decode(&bytes).and_then(|text| text.check().map(str::to_owned));
            return text.map_err(|why| anyhow::anyhow!("{}: {why}", file.display()));
        }
        Err(error) => error,
    };
    if place.kubeconfig.is_some() {
        let unreadable = format!("cannot read {}, which --kubeconfig or KUBECONFIG names", file.display());
        return Err(anyhow::Error::new(error).context(unreadable));
    }
    let dir = place.data_dir()?;
    let said = match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory if remedy::is_roots_daemon_meant(place) => format!(
            "permission denied: the gaggle daemon on this computer is root's; {}. For a daemon of your own, run \
             `gaggle up` or pass --data-dir DIR. For a cluster elsewhere, pass --kubeconfig FILE",
            remedy::for_closed_directory()
        ),
        ErrorKind::NotFound | ErrorKind::NotADirectory => return Err(NoDaemon(dir).into()),
        ErrorKind::PermissionDenied => {
            format!(
                "permission denied: {} belongs to another user; {}",
                file.display(),
                remedy::for_closed_directory()
            )
        }
        _ => return Err(anyhow::Error::new(error).context(format!("cannot read {}", file.display()))),
    };
    Err(anyhow::anyhow!(said))
}
