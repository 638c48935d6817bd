//! Serves the packages and the node image to the room. A token in the URL admits only those who see the projector.

use anyhow::{Context, ensure};
use axum::Router;
use axum::body::Body;
use axum::extract::{Path as UrlPath, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use gaggle_client_base::failure::Usage;
use rand::seq::IndexedRandom;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_util::io::ReaderStream;

/// Without those that are easy to confuse on a projector.
const TOKEN_LETTERS: &[u8] = b"abcdefghjkmnpqrstuvwxyz23456789";
const TOKEN_LENGTH: usize = 10;
const CHUNK_BYTES: usize = 64 << 10;

pub(crate) struct Downloads {
    listener: TcpListener,
    catalog: Catalog,
}

struct Catalog {
    token: String,
    files: BTreeMap<String, PathBuf>,
}

/// Whether `scripts/package` makes a file of this name for a node.
fn is_package(name: &str) -> bool {
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    is_plain
        && name.starts_with("gaggle")
        && !name.starts_with("gaggle-client")
        && [".deb", ".tar.gz", ".tgz"].iter().any(|ending| name.ends_with(ending))
}

impl Downloads {
    pub(super) fn open(dir: &Path, ip: IpAddr, port: u16) -> anyhow::Result<Self> {
        let entries = std::fs::read_dir(dir).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = entries.with_context(|| format!("--serve {}", dir.display()))?;
        let named =
            entries.iter().filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.path())));
        let files: BTreeMap<_, _> = named.filter(|(name, path)| is_package(name) && path.is_file()).collect();
        let remedy = "has no package or node image of gaggle: name the directory that scripts/package writes";
        ensure!(!files.is_empty(), Usage(format!("--serve {} {remedy}", dir.display())));
        let listener = TcpListener::bind((ip, port))
            .with_context(|| format!("cannot listen on port {port} (choose another with --serve-port)"))?;
        let letters = (0..TOKEN_LENGTH).filter_map(|_| TOKEN_LETTERS.choose(&mut rand::rng()).copied());
        Ok(Self { listener, catalog: Catalog { token: letters.map(char::from).collect(), files } })
    }

    /// By file name.
    pub(super) fn urls(&self, host: &str) -> io::Result<BTreeMap<String, String>> {
        let base = format!("http://{host}:{}/{}", self.listener.local_addr()?.port(), self.catalog.token);
        Ok(self.catalog.files.keys().map(|name| (name.clone(), format!("{base}/{name}"))).collect())
    }

    pub(super) async fn serve(self) -> anyhow::Result<()> {
        self.listener.set_nonblocking(true)?;
        let router = Router::new().route("/{token}/{name}", get(download)).with_state(Arc::new(self.catalog));
        Ok(axum::serve(tokio::net::TcpListener::from_std(self.listener)?, router).await?)
    }
}

async fn download(
    State(catalog): State<Arc<Catalog>>,
    UrlPath((token, name)): UrlPath<(String, String)>,
) -> Response {
    // Hashes compare in constant time.
    let is_admitted = blake3::hash(token.as_bytes()) == blake3::hash(catalog.token.as_bytes());
    let Some(path) = catalog.files.get(&name).filter(|_| is_admitted) else {
        return (StatusCode::NOT_FOUND, "no such download: check the URL on the projector\n").into_response();
    };
    let opened = async {
        let file = tokio::fs::File::open(path).await?;
        let length = [(header::CONTENT_LENGTH, file.metadata().await?.len())];
        io::Result::Ok((length, Body::from_stream(ReaderStream::with_capacity(file, CHUNK_BYTES))))
    };
    let failed = |error| (StatusCode::INTERNAL_SERVER_ERROR, format!("cannot read {name}: {error}\n"));
    opened.await.map_err(failed).into_response()
}
