//! A Kubernetes API client inside a node's network namespace, so that no partition separates it from its node. It sends one
//! request per connection.
//!
//! It uses raw sockets for two reasons: to distinguish a request that was never sent (no effect) from one without a response
//! (unknown), and to fail on the first missing byte.

use crate::bench::Bench;
use crate::credentials::Credentials;
use anyhow::{Context, Result, ensure};
use nix::sched::{CloneFlags, setns};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::Value;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Within a node's own network, a connection succeeds at once or never.
const CONNECTS: Duration = Duration::from_secs(2);
/// The API answers a write within 30 s, or reports that the outcome is unknown.
const ANSWERS: Duration = Duration::from_secs(35);
/// The size limit of a response, and of a watch line.
const LONGEST: u64 = 16 << 20;
/// The size limit of a response's headers.
const LONGEST_HEAD: u64 = 64 << 10;

/// Access to every node's API.
pub struct Access {
    kubeconfig: PathBuf,
    /// Read again when a certificate is refused, as after a rekey.
    trust: Mutex<Arc<Trust>>,
    desktops: Vec<(File, SocketAddr)>,
    /// The network namespace to which a thread returns after it has connected.
    home: File,
}

struct Trust {
    tls: Arc<ClientConfig>,
    server_name: ServerName<'static>,
    token: String,
}

impl Trust {
    fn of(credentials: Credentials) -> Result<Arc<Self>> {
        let mut roots = RootCertStore::empty();
        roots.add(
            CertificateDer::from_pem_slice(&credentials.authority).context("the cluster's certificate")?,
        )?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let server_name = ServerName::try_from(credentials.server_name)?;
        Ok(Arc::new(Self { tls: Arc::new(tls), server_name, token: credentials.token }))
    }
}

/// A complete response.
#[derive(Debug, Clone, PartialEq)]
pub struct Answer {
    /// The HTTP status.
    pub code: u16,
    pub(crate) warnings: Vec<String>,
    /// The body, parsed as JSON.
    pub body: Value,
}

/// Why there is no answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The request was never sent.
    NotSent(String),
    /// The server may have received it.
    NoAnswer(String),
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Self::NotSent(why) | Self::NoAnswer(why)) = self;
        f.write_str(why)
    }
}

impl std::error::Error for Failure {}

impl Access {
    /// Reads the kubeconfig of the first node: its certificate and its token are the whole cluster's.
    pub fn to(bench: &Bench) -> Result<Self> {
        // The copy stays when the node is off, or has lost its disk.
        let kubeconfig = bench.layout().dir.join("kubeconfig");
        if !kubeconfig.exists() {
            bench.desktop(1).make_kubeconfig()?;
            std::fs::copy(bench.desktop(1).kubeconfig_file(), &kubeconfig)?;
        }
        let credentials = Credentials::read(&kubeconfig)?;
        let port = credentials.server.port_u16().context("a kubeconfig whose server names no port")?;
        let desktops = bench.desktops().iter().map(|desktop| {
            let namespace = format!("/run/netns/{}", bench.layout().namespace(desktop.index()));
            let file = File::open(&namespace).with_context(|| format!("opening {namespace}"))?;
            // The loopback works whatever the node's current address is.
            Ok((file, SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)))
        });
        Ok(Self {
            kubeconfig,
            trust: Trust::of(credentials)?.into(),
            desktops: desktops.collect::<Result<_>>()?,
            home: File::open("/proc/thread-self/ns/net")?,
        })
    }

    /// How many nodes there are; they are numbered from 1.
    #[must_use]
    pub(crate) fn desktops(&self) -> usize {
        self.desktops.len()
    }

    /// Sends a request to one node.
    pub fn ask(
        &self,
        desktop: usize,
        method: &str,
        path: &str,
        body: Option<(&str, &Value)>,
    ) -> Result<Answer, Failure> {
        self.ask_within(ANSWERS, desktop, method, path, body)
    }

    pub(crate) fn ask_within(
        &self,
        timeout: Duration,
        desktop: usize,
        method: &str,
        path: &str,
        body: Option<(&str, &Value)>,
    ) -> Result<Answer, Failure> {
        let mut stream = self.connect(desktop, timeout).map_err(|error| not_sent(&error))?;
        let no_answer = |error: anyhow::Error| Failure::NoAnswer(format!("{error:#}"));
        self.send(&mut stream, method, path, body).map_err(no_answer)?;
        let mut reader = BufReader::new(stream);
        let head = Head::read(&mut reader).map_err(no_answer)?;
        let bytes = head.body(reader).map_err(no_answer)?;
        // gaggle's own routes refuse in plain text.
        let refusal = || serde_json::json!({"message": String::from_utf8_lossy(&bytes).trim()});
        let body = serde_json::from_slice(&bytes)
            .or_else(|error| {
                if path.starts_with("/gaggle/") && head.code >= 400 { Ok(refusal()) } else { Err(error) }
            })
            .with_context(|| format!("{} with a body that is not JSON", head.code))
            .map_err(no_answer)?;
        Ok(Answer { code: head.code, warnings: head.warnings, body })
    }

    /// Opens a watch that is silent for at most `silence` before it counts as broken.
    pub(crate) fn watch(&self, desktop: usize, path: &str, silence: Duration) -> Result<Watching, Failure> {
        let mut stream = self.connect(desktop, silence).map_err(|error| not_sent(&error))?;
        let no_answer = |error: anyhow::Error| Failure::NoAnswer(format!("{error:#}"));
        self.send(&mut stream, "GET", path, None).map_err(no_answer)?;
        let mut reader = BufReader::new(stream);
        let head = Head::read(&mut reader).map_err(no_answer)?;
        Ok(Watching { code: head.code, reader })
    }

    /// A TCP connection to a node's API.
    pub(crate) fn dial(&self, desktop: usize) -> Result<TcpStream> {
        let (namespace, address) = &self.desktops[desktop - 1];
        setns(namespace, CloneFlags::CLONE_NEWNET).context("entering a node's network namespace")?;
        let socket = TcpStream::connect_timeout(address, CONNECTS);
        setns(&self.home, CloneFlags::CLONE_NEWNET).context("leaving a node's network namespace")?;
        let socket = socket.context("connecting")?;
        socket.set_nodelay(true)?;
        Ok(socket)
    }

    fn trust(&self) -> MutexGuard<'_, Arc<Trust>> {
        self.trust.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn connect(&self, desktop: usize, silence: Duration) -> Result<Stream> {
        let mut socket = self.dial(desktop)?;
        socket.set_read_timeout(Some(silence))?;
        socket.set_write_timeout(Some(silence))?;
        let trust = self.trust().clone();
        let mut tls = ClientConnection::new(Arc::clone(&trust.tls), trust.server_name.clone())?;
        while tls.is_handshaking() {
            let step = tls.complete_io(&mut socket);
            if step.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::InvalidData) {
                *self.trust() = Trust::of(Credentials::read(&self.kubeconfig)?)?;
            }
            step.context("TLS handshake")?;
        }
        Ok(StreamOwned::new(tls, socket))
    }

    fn send(
        &self,
        stream: &mut Stream,
        method: &str,
        path: &str,
        body: Option<(&str, &Value)>,
    ) -> Result<()> {
        // HTTP/1.0, so that the response is not chunked and ends with the connection.
        let mut request = format!(
            "{method} {path} HTTP/1.0\r\nAuthorization: Bearer {}\r\nAccept: application/json\r\n",
            self.trust().token
        );
        let body = body.map(|(media, body)| (media, body.to_string()));
        if let Some((media, body)) = &body {
            request.push_str(&format!("Content-Type: {media}\r\nContent-Length: {}\r\n", body.len()));
        }
        request.push_str("\r\n");
        request.push_str(body.as_ref().map_or("", |(_, body)| body));
        stream.write_all(request.as_bytes()).context("sending the request")?;
        stream.flush().context("sending the request")
    }
}

type Stream = StreamOwned<ClientConnection, TcpStream>;

fn not_sent(error: &anyhow::Error) -> Failure {
    Failure::NotSent(format!("{error:#}"))
}

/// An open watch.
pub(crate) struct Watching {
    /// 200, or the stream holds one `Status`.
    pub code: u16,
    reader: BufReader<Stream>,
}

impl Watching {
    /// The next whole line; `None` when the server has ended the stream properly.
    pub(crate) fn line(&mut self) -> Result<Option<Value>> {
        let mut line = String::new();
        self.reader.by_ref().take(LONGEST).read_line(&mut line).context("reading a watch")?;
        if line.is_empty() {
            return Ok(None);
        }
        ensure!(line.ends_with('\n') || self.code != 200, "the watch broke off within a line");
        serde_json::from_str(&line).map(Some).context("a watch's line that is not JSON")
    }
}

struct Head {
    code: u16,
    warnings: Vec<String>,
    length: Option<u64>,
}

impl Head {
    fn read(reader: &mut impl BufRead) -> Result<Self> {
        let mut lines = Vec::new();
        let mut bounded = reader.take(LONGEST_HEAD);
        loop {
            let mut line = String::new();
            bounded.read_line(&mut line).context("reading the answer's head")?;
            ensure!(line.ends_with('\n'), "the answer broke off within its head");
            match line.trim_end() {
                "" => break,
                line => lines.push(line.to_owned()),
            }
        }
        let code = lines.first().and_then(|line| line.split_whitespace().nth(1)?.parse().ok());
        let code = code.context("an answer that does not begin with its status")?;
        let values = |name: &'static str| {
            lines.iter().skip(1).filter_map(move |line| {
                let (key, value) = line.split_once(':')?;
                key.eq_ignore_ascii_case(name).then(|| value.trim().to_owned())
            })
        };
        let length = values("content-length").next().and_then(|length| length.parse().ok());
        Ok(Self { code, warnings: values("warning").collect(), length })
    }

    /// The whole body, or an error.
    fn body(&self, reader: impl Read) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let length = self.length.context("an answer that does not tell its length")?;
        ensure!(length <= LONGEST, "an answer of {length} bytes");
        reader.take(length).read_to_end(&mut bytes).context("reading the answer")?;
        ensure!(bytes.len() as u64 == length, "the answer broke off after {} of {length} bytes", bytes.len());
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(text: &str) -> Result<(Head, Vec<u8>)> {
        let mut reader = BufReader::new(text.as_bytes());
        let head = Head::read(&mut reader)?;
        let body = head.body(reader)?;
        Ok((head, body))
    }

    #[test]
    fn an_answer_tells_its_code_and_its_warnings() {
        let (head, body) =
            head("HTTP/1.0 201 Created\r\nWarning: 299 gaggle \"kept\"\r\ncontent-length: 2\r\n\r\n{}")
                .unwrap();
        assert_eq!((head.code, head.warnings.as_slice()), (201, &["299 gaggle \"kept\"".to_owned()][..]));
        assert_eq!(body, b"{}");
    }

    #[test]
    fn an_answer_that_is_cut_off_is_none() {
        assert!(head("HTTP/1.0 200 OK\r\nContent-Length: 5\r\n\r\n{}").is_err());
        assert!(head("HTTP/1.0 200 OK\r\nContent-Le").is_err());
        assert!(head("HTTP/1.0 200 OK\r\n").is_err());
        assert!(head("").is_err());
    }
}
