//! Reading and rewriting `docker save` archives as they stream by, on a blocking thread.

use futures::{StreamExt, TryStreamExt};
use gaggle_base::pods::ByteStream;
use serde::Serialize;
use std::io::{self, BufWriter, Read, Write};
use std::path::Path;
use tar::{EntryType, Header};
use tokio::sync::mpsc;
use tokio_util::io::{StreamReader, SyncIoBridge};

const CHUNK_BYTES: usize = 256 << 10;
const CHUNKS_WAITING: usize = 4;
/// A larger list of images is truncated, and then fails to parse.
pub(super) const MAX_LIST_BYTES: u64 = 1 << 20;

/// The blocking end of the filtered archive.
struct Sink(mpsc::Sender<io::Result<Vec<u8>>>);

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.blocking_send(Ok(bytes.to_vec())).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The archive for a blocking thread.
pub(super) fn reader(archive: ByteStream) -> impl Read + Send + 'static {
    // The reader polls again after the end.
    let from = SyncIoBridge::new(StreamReader::new(archive.fuse().map_ok(io::Cursor::new)));
    io::BufReader::with_capacity(CHUNK_BYTES, from)
}

/// What `rewrite` writes as it reads the archive, followed by its error.
pub(super) fn filter(
    archive: ByteStream,
    rewrite: impl FnOnce(&mut dyn Read, &mut dyn Write) -> io::Result<()> + Send + 'static,
) -> ByteStream {
    let mut from = reader(archive);
    written(move |to| rewrite(&mut from, to))
}

/// What `write` writes, followed by its error.
pub(super) fn written(write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static) -> ByteStream {
    let (chunks, mut received) = mpsc::channel(CHUNKS_WAITING);
    tokio::task::spawn_blocking(move || {
        let written = write(&mut BufWriter::with_capacity(CHUNK_BYTES, Sink(chunks.clone())));
        if let Err(error) = written {
            // The load may have ended first.
            _ = chunks.blocking_send(Err(error));
        }
    });
    futures::stream::poll_fn(move |context| received.poll_recv(context)).boxed()
}

pub(super) fn header(kind: EntryType, size: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(0o644);
    header.set_size(size);
    header
}

pub(super) fn append_json(
    out: &mut tar::Builder<impl Write>,
    path: &Path,
    value: &impl Serialize,
) -> io::Result<()> {
    let text = serde_json::to_vec(value)?;
    out.append_data(&mut header(EntryType::Regular, text.len() as u64), path, text.as_slice())
}
