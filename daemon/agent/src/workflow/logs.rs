//! A stopped container's log, as an artifact and as `outputs.result`.

use super::save;
use crate::engine::{Engine, LogQuery};
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_base::pods::ByteStream;
use gaggle_base::storage::ArtifactError;
use gaggle_base::unpack::room;
use gaggle_workflow::limits::MAX_OUTPUT_BYTES;
use std::collections::VecDeque;
use std::io;
use std::path::Path;
use tokio_util::io::ReaderStream;

const BLOCK_BYTES: u64 = 512;
const CHUNK_BYTES: usize = 64 << 10;

/// A tar archive with the file `CONTAINER.log`.
pub(super) async fn archive(
    engine: &dyn Engine,
    id: &str,
    container: &str,
    pod_dir: &Path,
) -> Result<ByteStream, ArtifactError> {
    // The header needs the size.
    let copy = pod_dir.join("output.log");
    let log =
        engine.logs(id, &LogQuery::default()).map_err(|error| io::Error::other(ArtifactError::from(error)));
    let saved = save(log.boxed(), &copy, room(pod_dir)?).await;
    saved.map_err(|error| error.downcast().unwrap_or_else(ArtifactError::from))?;
    let file = tokio::fs::File::open(&copy).await?;
    tokio::fs::remove_file(&copy).await?;
    let metadata = file.metadata().await?;
    let mut header = tar::Header::new_gnu();
    header.set_metadata(&metadata);
    header.set_mode(0o644);
    header.set_path(format!("{container}.log"))?;
    header.set_cksum();
    let padding = metadata.len().next_multiple_of(BLOCK_BYTES) - metadata.len();
    let end = vec![0; (padding + 2 * BLOCK_BYTES) as usize];
    let content = ReaderStream::with_capacity(file, CHUNK_BYTES).map_ok(Vec::from);
    Ok(stream::iter([Ok(header.as_bytes().to_vec())]).chain(content).chain(stream::iter([Ok(end)])).boxed())
}

/// The end of standard output.
pub(super) async fn result(engine: &dyn Engine, id: &str) -> Result<Vec<u8>, ArtifactError> {
    let mut log = engine.stdout(id);
    let mut tail = VecDeque::new();
    while let Some(part) = log.try_next().await? {
        keep_end(&mut tail, part);
    }
    Ok(tail.into())
}

/// Keeps whole characters within [`MAX_OUTPUT_BYTES`].
fn keep_end(tail: &mut VecDeque<u8>, part: Vec<u8>) {
    tail.extend(part);
    if let Some(surplus @ 1..) = tail.len().checked_sub(MAX_OUTPUT_BYTES) {
        let continued = tail.range(surplus..).take(3).take_while(|byte| **byte >> 6 == 0b10).count();
        tail.drain(..surplus + continued);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_result_begins_with_a_whole_character() {
        let mut tail = VecDeque::new();
        "€"
            .repeat(MAX_OUTPUT_BYTES)
            .as_bytes()
            .chunks(16 << 10)
            .for_each(|part| keep_end(&mut tail, part.into()));
        assert!(tail == "€".repeat(MAX_OUTPUT_BYTES / 3).into_bytes());
    }
}
