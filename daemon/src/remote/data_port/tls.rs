//! Mutual TLS for the data port. Its authority is separate from the API's and signs only node certificates.

use crate::node::pki::Authority;
use gaggle_base::pods::Connection;
use gaggle_gossip::PeerId;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{ClientConfig, RootCertStore, ServerConfig, version::TLS13};
use std::io;
use std::sync::Arc;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

pub(super) struct Tls {
    acceptor: TlsAcceptor,
    connector: TlsConnector,
}

impl Tls {
    pub(super) fn new(seed: &[u8; 32], local: PeerId) -> anyhow::Result<Self> {
        let authority = Authority::from_seed(seed)?;
        let (certificate, key) = authority.issue_for_node(&name_of(local)?.to_str())?;
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(authority.certificate_pem().as_bytes())?)?;
        let roots = Arc::new(roots);
        let server = ServerConfig::builder_with_protocol_versions(&[&TLS13])
            .with_client_cert_verifier(WebPkiClientVerifier::builder(roots.clone()).build()?)
            .with_single_cert(vec![certificate.clone()], key.clone_key())?;
        let client = ClientConfig::builder_with_protocol_versions(&[&TLS13])
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![certificate], key)?;
        Ok(Self { acceptor: Arc::new(server).into(), connector: Arc::new(client).into() })
    }

    pub(super) async fn connect<C: Connection>(&self, peer: PeerId, over: C) -> io::Result<TlsStream<C>> {
        Ok(self.connector.connect(name_of(peer)?, over).await?.into())
    }

    pub(super) async fn accept<C: Connection>(&self, over: C) -> io::Result<TlsStream<C>> {
        Ok(self.acceptor.accept(over).await?.into())
    }
}

/// Checks that the client's certificate names `peer`.
pub(super) fn verify_client<C>(stream: &TlsStream<C>, peer: PeerId) -> io::Result<()> {
    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let certificate = certificate.ok_or(io::ErrorKind::PermissionDenied)?;
    let parsed = ParsedCertificate::try_from(certificate).map_err(io::Error::other)?;
    rustls::client::verify_server_name(&parsed, &name_of(peer)?).map_err(io::Error::other)
}

/// The PeerId as a DNS name. It is written in hex because DNS names ignore case and base58 does not.
fn name_of(peer: PeerId) -> io::Result<ServerName<'static>> {
    const LABEL_BYTES: usize = 24;
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let labels: Vec<_> = peer.to_bytes().chunks(LABEL_BYTES).map(hex).collect();
    ServerName::try_from(format!("{}.node.gaggle", labels.join("."))).map_err(io::Error::other)
}
