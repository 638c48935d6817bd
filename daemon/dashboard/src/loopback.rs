//! The server of `gaggle dashboard`. Its API client has the user's credentials, so it admits only that user's page.
//!
//! Other local users lack the secret. Other web pages lack it too, and are refused by `Host` and `Origin` first.

use crate::forward::{self, Call};
use crate::{assets, socket_owner};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, Method, StatusCode, header, uri::Authority};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use serde_json::json;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::net::TcpListener;

pub use crate::forward::refusal;

const SESSION: &str = "/dashboard/session";
const WRONG_LINK: &str = "This link is no longer valid.";

/// The user for whom the dashboard is served.
pub struct User {
    /// Sends a request to the API with the user's credentials.
    pub api: Router,
    /// The namespace to show if the user may not list all.
    pub namespace: String,
    /// The owner of the browser that may use [`Server::launch_link`].
    pub uid: u32,
}

/// The dashboard's HTTP server, bound to the loopback interface.
pub struct Server {
    listener: TcpListener,
    session: Arc<Session>,
}

struct Session {
    user: User,
    address: SocketAddr,
    secret: String,
    launch_code: String,
    is_launched: AtomicBool,
}

impl Server {
    /// Listens on 127.0.0.1; on a free port if `port` is 0.
    pub async fn bind(port: u16, user: User) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        let [secret, launch_code] = [(); 2].map(|()| format!("{:032x}", rand::random::<u128>()));
        let session =
            Session { user, address: listener.local_addr()?, secret, launch_code, is_launched: false.into() };
        Ok(Self { listener, session: Arc::new(session) })
    }

    /// The TCP port that it listens on.
    pub fn port(&self) -> u16 {
        self.session.address.port()
    }

    /// Signs in anyone who has it, for as long as the server runs.
    pub fn link(&self) -> String {
        format!("http://{}/#key={}", self.session.address, self.session.secret)
    }

    /// For a browser's command line, which all local users can read: it works once, and only for [`User::uid`].
    pub fn launch_link(&self) -> String {
        format!("http://{}/#key={}", self.session.address, self.session.launch_code)
    }

    /// Answers requests until the future is dropped.
    pub async fn serve(self) -> io::Result<()> {
        let router = Router::new().fallback(answer).with_state(self.session);
        let listener = axum::serve::ListenerExt::tap_io(self.listener, |stream| _ = stream.set_nodelay(true));
        axum::serve(listener, router.into_make_service_with_connect_info::<SocketAddr>()).await
    }
}

async fn answer(
    State(session): State<Arc<Session>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    mut request: Request,
) -> Response {
    if !is_own_origin(request.headers()) {
        return refusal(StatusCode::FORBIDDEN, "the dashboard answers only its own page on 127.0.0.1");
    }
    if let Some(asset) = assets::answer(&request) {
        return asset;
    }
    if request.uri().path() == SESSION && request.method() == Method::POST {
        return session.sign_in(forward::token(request.headers()), peer);
    }
    if !Call::is_meant(&request) {
        return refusal(StatusCode::NOT_FOUND, "the dashboard has no such page");
    }
    let browser = request.extensions_mut().remove::<OnUpgrade>();
    let mut response = match Call::of(request).await {
        Ok(call) if is_same(&call.token, &session.secret) => call.send(session.user.api.clone()).await,
        Ok(_) => return refusal(StatusCode::UNAUTHORIZED, WRONG_LINK),
        Err(why) => return refusal(StatusCode::BAD_REQUEST, why),
    };
    if let Some(browser) = browser.filter(|_| response.status() == StatusCode::SWITCHING_PROTOCOLS) {
        tokio::spawn(splice(browser, hyper::upgrade::on(&mut response)));
    }
    response
}

impl Session {
    fn sign_in(&self, key: &str, peer: SocketAddr) -> Response {
        let launches = || {
            is_same(key, &self.launch_code)
                && socket_owner::uid(peer, self.address) == Some(self.user.uid)
                && !self.is_launched.swap(true, Ordering::Relaxed)
        };
        if is_same(key, &self.secret) || launches() {
            Json(json!({"token": self.secret, "namespace": self.user.namespace})).into_response()
        } else {
            refusal(StatusCode::UNAUTHORIZED, WRONG_LINK)
        }
    }
}

/// Compares in constant time.
fn is_same(given: &str, secret: &str) -> bool {
    blake3::hash(given.as_bytes()) == blake3::hash(secret.as_bytes())
}

/// Any port is accepted in `Host`, because an SSH tunnel may change it.
fn is_own_origin(headers: &HeaderMap) -> bool {
    let Some(host) = headers.get(header::HOST).and_then(|host| host.to_str().ok()) else { return false };
    host.parse::<Authority>().is_ok_and(|host| matches!(host.host(), "127.0.0.1" | "localhost" | "[::1]"))
        && headers.get(header::ORIGIN).is_none_or(|origin| *origin == format!("http://{host}"))
}

/// Joins the two halves of a WebSocket. The page reconnects however it ends.
async fn splice(browser: OnUpgrade, api: OnUpgrade) {
    if let Ok((browser, api)) = tokio::try_join!(browser, api) {
        let _ = tokio::io::copy_bidirectional(&mut TokioIo::new(browser), &mut TokioIo::new(api)).await;
    }
}
