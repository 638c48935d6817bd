//! TCP connections to the API server, direct or through a proxy.

use anyhow::{Context, Result, bail};
use axum::http::Uri;
use hyper_rustls::MaybeHttpsStream;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use kube::client::ConfigExt;
use std::net::IpAddr;
use tokio::net::TcpStream;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceExt};

pub(super) type Connector = BoxCloneSyncService<Uri, MaybeHttpsStream<TokioIo<TcpStream>>, BoxError>;

/// The `tls-server-name` in every kubeconfig of a gaggle cluster.
const GAGGLE_SERVER_NAME: &str = "gaggle";

/// The kubeconfig's `proxy-url`, or else the environment's proxy if the server [is foreign](is_foreign).
pub(super) fn choose(config: &kube::Config, proxy_url: Option<String>) -> Result<Option<Intercept>> {
    let server = &config.cluster_url;
    if let Some(url) = proxy_url {
        // The URL may hold a password, so it is not shown.
        let proxy = Matcher::builder().all(url).build().intercept(server);
        return proxy.context("its proxy-url is not an http://, https:// or socks5:// URL").map(Some);
    }
    Ok(Matcher::from_env().intercept(server).filter(|_| is_foreign(config)))
}

/// Whether the server is neither on this computer nor a gaggle node.
pub(super) fn is_foreign(config: &kube::Config) -> bool {
    let host = config.cluster_url.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    !is_local && !is_gaggle(config)
}

/// Whether the kubeconfig is one that a gaggle node wrote.
pub(crate) fn is_gaggle(config: &kube::Config) -> bool {
    config.tls_server_name.as_deref() == Some(GAGGLE_SERVER_NAME)
}

pub(super) fn connector(config: &kube::Config, proxy: Option<Intercept>) -> Result<Connector> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_connect_timeout(config.connect_timeout);
    tcp.set_nodelay(true);
    let plain = Connector::new(tcp.clone().map_response(MaybeHttpsStream::Http).map_err(BoxError::from));
    let Some(proxy) = proxy else { return Ok(plain) };
    let tunnel = |link: Connector| {
        let mut tunnel = Tunnel::new(proxy.uri().clone(), link);
        if let Some(login) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(login.clone());
        }
        Connector::new(tunnel.map_err(BoxError::from))
    };
    match proxy.uri().scheme_str() {
        Some("http") => Ok(tunnel(plain)),
        // As in kubectl, the kubeconfig's authority must vouch for the proxy too.
        Some("https") => {
            let mut config = config.clone();
            config.tls_server_name = None;
            Ok(tunnel(Connector::new(config.rustls_https_connector_with_connector(tcp)?)))
        }
        Some("socks5" | "socks5h") => {
            let mut socks = SocksV5::new(proxy.uri().clone(), plain);
            if let Some((user, password)) = proxy.raw_auth() {
                socks = socks.with_auth(user.into(), password.into());
            }
            Ok(Connector::new(socks.map_err(BoxError::from)))
        }
        _ => bail!("the proxy {} is not supported; use an http://, https:// or socks5:// proxy", proxy.uri()),
    }
}
