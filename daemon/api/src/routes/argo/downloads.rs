//! Argo's download routes, on top of the subresource `workflows/artifacts`.

use super::artifacts::{ARCHIVE, NO_ARCHIVE};
use super::client::{Client, Refusal, reader, segment};
use super::list::resolve;
use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::{TryStreamExt, stream};
use gaggle_model::blocking::blocking;
use gaggle_model::value::{items, text};
use gaggle_workflow::submit::collection;
use serde_json::Value;
use std::io::{self, Write};
use tar::{EntryType, Header, PaxExtensions};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio_util::io::ReaderStream;

const BLOCK_BYTES: usize = 512;
/// Of a long name or an extended header, which are read into memory.
const MAX_HEADER_BYTES: u64 = 1 << 20;

/// What a download's path names.
pub(crate) struct Download<'a> {
    namespace: &'a str,
    workflow: &'a str,
    node: &'a str,
    /// `inputs` or `outputs`.
    side: &'a str,
    artifact: &'a str,
    /// A file inside the artifact; empty for all of it.
    file: &'a [&'a str],
}

impl<'a> Download<'a> {
    pub(super) fn of(path: &'a [&'a str]) -> Option<Self> {
        let (namespace, workflow, node, side, artifact, file) = match *path {
            ["artifacts", namespace, name, node, artifact] => {
                (namespace, name, node, "outputs", artifact, &[][..])
            }
            ["input-artifacts", namespace, name, node, artifact] => {
                (namespace, name, node, "inputs", artifact, &[][..])
            }
            [
                "artifact-files",
                namespace,
                "workflows",
                name,
                node,
                side @ ("inputs" | "outputs"),
                artifact,
                ref file @ ..,
            ] => (namespace, name, node, side, artifact, file),
            _ => return None,
        };
        Some(Self { namespace, workflow, node, side, artifact, file })
    }

    pub(super) async fn answer(&self, client: &Client) -> Result<Response, Refusal> {
        let name = resolve(client, segment(self.namespace)?, self.workflow).await?;
        let path = format!("{}/{name}", collection("workflows", self.namespace));
        let workflow = client.get(&path).await?;
        let artifact = self.find(&workflow)?;
        if let Some(data) =
            artifact.pointer("/raw/data").and_then(Value::as_str).filter(|_| self.file.is_empty())
        {
            return Ok(attachment(self.artifact, data.to_owned().into()));
        }
        let path = format!("{path}/artifacts/{}", self.blob(artifact)?);
        let mut archive = client.open(&path).await?;
        let is_plain = archive.headers().get(ARCHIVE).is_some_and(|archive| archive == NO_ARCHIVE);
        if is_plain || !self.file.is_empty() {
            let file = self.file.join("/");
            match extract(reader(archive), &file).await? {
                Some(content) => return Ok(attachment(self.file.last().unwrap_or(&self.artifact), content)),
                None if file.is_empty() => archive = client.open(&path).await?,
                None => {
                    return Err(Refusal(
                        404,
                        format!("the artifact {} has no regular file {file}", self.artifact),
                    ));
                }
            }
        }
        Ok(attachment(&format!("{}.tgz", self.artifact), gzip(archive.into_body())))
    }

    fn find<'w>(&self, workflow: &'w Value) -> Result<&'w Value, Refusal> {
        let Self { node, side, artifact, .. } = *self;
        let found = workflow["status"]["nodes"].get(node);
        let found = found
            .ok_or_else(|| Refusal(404, format!("the workflow has no node {node}; see status.nodes")))?;
        let found = items(&found[side], "/artifacts").iter().find(|it| it["name"] == artifact);
        found.ok_or_else(|| Refusal(404, format!("the {side} of node {node} have no artifact {artifact}")))
    }

    fn blob<'w>(&self, artifact: &'w Value) -> Result<&'w str, Refusal> {
        let name = self.artifact;
        let has = |pointer| !text(artifact, pointer).is_empty();
        let unsupported = |why| Err(Refusal(501, format!("gaggle cannot serve the artifact {name}: {why}")));
        if has("/s3/bucket") || has("/gcs/bucket") {
            unsupported("it is in a bucket; use the bucket's own client")
        } else if has("/http/url") || has("/git/repo") {
            unsupported("it is not stored in the cluster; fetch it from its URL")
        } else if has("/subPath") {
            unsupported("it is part of another artifact; download that one")
        } else if has("/s3/key") {
            Ok(segment(text(artifact, "/s3/key"))?)
        } else {
            Err(Refusal(
                404,
                format!("the artifact {name} has no such content: it was deleted or never written"),
            ))
        }
    }
}

/// The dashboard has the same origin, so a browser must never render this.
fn attachment(name: &str, content: Body) -> Response {
    let media = if name.ends_with(".tgz") { "application/gzip" } else { "application/octet-stream" };
    let name = name.replace(|c: char| !c.is_ascii_alphanumeric() && !"-._".contains(c), "_");
    let disposition = format!("attachment; filename=\"{name}\"");
    let headers = [
        (header::CONTENT_TYPE, media),
        (header::CONTENT_DISPOSITION, &disposition),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (headers, content).into_response()
}

fn gzip(content: Body) -> Body {
    let start = (content.into_data_stream(), GzEncoder::new(Vec::new(), Compression::fast()));
    Body::from_stream(stream::try_unfold(Some(start), async |state| {
        let Some((mut pieces, mut encoder)) = state else { return Ok::<_, io::Error>(None) };
        let Some(piece) = pieces.try_next().await.map_err(io::Error::other)? else {
            return Ok(Some((encoder.finish()?, None)));
        };
        blocking(|| encoder.write_all(&piece))?;
        Ok(Some((std::mem::take(encoder.get_mut()), Some((pieces, encoder)))))
    }))
}

/// The regular file at `wanted` below the archive's top-level entry; that entry itself if `wanted` is empty.
///
/// The `tar` crate's own reader would hold a thread for as long as the client takes.
async fn extract(
    mut archive: impl AsyncRead + Send + Unpin + 'static,
    wanted: &str,
) -> io::Result<Option<Body>> {
    let mut long_path = None;
    let mut long_size = None;
    loop {
        let mut block = [0; BLOCK_BYTES];
        archive.read_exact(&mut block).await?;
        if block == [0; BLOCK_BYTES] {
            return Ok(None);
        }
        let header = Header::from_byte_slice(&block);
        let kind = header.entry_type();
        if matches!(kind, EntryType::GNULongName | EntryType::GNULongLink | EntryType::XHeader) {
            let size = header.entry_size()?;
            if size > MAX_HEADER_BYTES {
                return Err(io::Error::other("the artifact has an oversized tar header"));
            }
            let mut data = vec![0; (size as usize).next_multiple_of(BLOCK_BYTES)];
            archive.read_exact(&mut data).await?;
            data.truncate(size as usize);
            if kind == EntryType::GNULongName {
                long_path = data.split(|byte| *byte == 0).next().map(<[u8]>::to_vec);
            }
            for extension in
                PaxExtensions::new(&data).map_while(Result::ok).filter(|_| kind == EntryType::XHeader)
            {
                match extension.key_bytes() {
                    b"path" => long_path = Some(extension.value_bytes().to_vec()),
                    b"size" => long_size = extension.value().ok().and_then(|size| size.parse().ok()),
                    _ => {}
                }
            }
            continue;
        }
        let size: u64 = long_size.take().map_or_else(|| header.entry_size(), Ok)?;
        let path = long_path.take().unwrap_or_else(|| header.path_bytes().into_owned());
        let inner = path.splitn(2, |byte| *byte == b'/').nth(1).unwrap_or_default();
        if inner == wanted.as_bytes() {
            return Ok(kind.is_file().then(|| Body::from_stream(ReaderStream::new(archive.take(size)))));
        }
        let padded = size.checked_next_multiple_of(BLOCK_BYTES as u64).unwrap_or(u64::MAX);
        tokio::io::copy(&mut (&mut archive).take(padded), &mut tokio::io::sink()).await?;
    }
}
