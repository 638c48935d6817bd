//! An open file of a served volume. A reader that skips gets only what it asks for; a sequential one gets whole chunks,
//! ahead of time.

use super::local::LocalFile;
use crate::mount::ahead::Runs;
use crate::served::{self, Ask};
use crate::storage::locked;
use futures::FutureExt;
use futures::future::{RemoteHandle, Shared};
use gaggle_base::served::{Attributes, CHUNK_BYTES, Failure};
use serde_bytes::ByteBuf;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Mutex};

/// Shorter runs of adjacent bytes are left to the kernel's own read-ahead.
const MIN_RUN_BYTES: u64 = 2 * CHUNK_BYTES;
const MAX_DISTANCE_BYTES: u64 = 4 * CHUNK_BYTES;
/// Room for a few readers in different places of the file.
const MAX_CHUNKS: usize = 16;

/// Dropping the last clone cancels the fetch.
type Chunk = Shared<RemoteHandle<Result<Arc<Vec<u8>>, Failure>>>;

pub(super) struct OpenFile<S> {
    source: Arc<S>,
    pub path: ByteBuf,
    attributes: Attributes,
    local: Option<LocalFile>,
    window: Mutex<Window>,
}

#[derive(Default)]
struct Window {
    runs: Runs,
    /// By index, oldest first.
    chunks: VecDeque<(u64, Chunk)>,
}

impl<S: Ask + Send + 'static> OpenFile<S> {
    pub(super) fn new(
        source: Arc<S>,
        path: ByteBuf,
        attributes: Attributes,
        local: Option<LocalFile>,
    ) -> Self {
        Self { source, path, attributes, local, window: Mutex::default() }
    }

    /// Fewer bytes come only at the end of the file.
    pub(super) async fn read(&self, mut offset: u64, size: u32) -> Result<Vec<u8>, Failure> {
        if let Some(bytes) = self.local.as_ref().and_then(|local| local.read(offset, size)) {
            return Ok(bytes);
        }
        let end = offset.saturating_add(size.into()).min(self.attributes.size);
        let mut bytes = Vec::new();
        while offset < end {
            let start = offset - offset % CHUNK_BYTES;
            let stop = end.min(start + CHUNK_BYTES);
            match self.chunk_for(offset..stop) {
                Some(chunk) => {
                    bytes.extend(&chunk.await?[(offset - start) as usize..(stop - start) as usize])
                }
                None => {
                    let version = self.attributes.version;
                    bytes.extend(served::read(&*self.source, &self.path, version, offset, stop).await?);
                }
            }
            offset = stop;
        }
        Ok(bytes)
    }

    /// Notes a read within one chunk, and fetches ahead by half of the run that it ends. Returns the chunk if it has it.
    fn chunk_for(&self, read: Range<u64>) -> Option<Chunk> {
        let window = &mut *locked(&self.window);
        let run = window.runs.after(read.clone());
        let index = read.start / CHUNK_BYTES;
        // The previous chunk stays, for requests that are late.
        window.chunks.retain(|(other, _)| other + 2 != index);
        let distance = if run < MIN_RUN_BYTES { 0 } else { MAX_DISTANCE_BYTES.min(run / 2) };
        let end = (read.end + distance).min(self.attributes.size);
        // Not this chunk, of which a part may have been read already.
        for wanted in index + 1..end.div_ceil(CHUNK_BYTES) {
            if window.chunks.iter().all(|(other, _)| *other != wanted) {
                window.chunks.push_back((wanted, self.fetch(wanted)));
            }
        }
        let chunk = window.chunks.iter().find(|(other, _)| *other == index).map(|(_, chunk)| chunk.clone());
        window.chunks.drain(..window.chunks.len().saturating_sub(MAX_CHUNKS));
        chunk
    }

    fn fetch(&self, index: u64) -> Chunk {
        let source = self.source.clone();
        let path = self.path.clone();
        let Attributes { version, size, .. } = self.attributes;
        let fetch = async move {
            served::read(&*source, &path, version, index * CHUNK_BYTES, size).await.map(Arc::new)
        };
        let (fetch, chunk) = fetch.remote_handle();
        tokio::spawn(fetch);
        chunk.shared()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_base::served::{Answer, Reply, Request};
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    const REQUEST: u64 = 128 << 10;

    struct Source {
        content: Vec<u8>,
        reads: Mutex<Vec<u32>>,
    }

    impl Ask for Source {
        async fn ask(&self, request: Request) -> Answer {
            let Request::Read { offset, length, .. } = request else { panic!("{request:?}") };
            assert!(offset % CHUNK_BYTES + u64::from(length) <= CHUNK_BYTES);
            locked(&self.reads).push(length);
            Ok(Reply::Bytes(ByteBuf::from(&self.content[offset as usize..][..length as usize])))
        }
    }

    /// Checks each read. Returns the number of requests to the source, and their bytes.
    async fn fetched(size: u64, reads: impl Iterator<Item = (u64, u64)>) -> (usize, u64) {
        let pattern: Vec<u8> = (0..=250).collect();
        let content = pattern.repeat(size as usize / 251 + 1)[..size as usize].to_vec();
        let source = Arc::new(Source { content, reads: Mutex::default() });
        let file =
            OpenFile::new(source.clone(), ByteBuf::new(), Attributes { size, ..Attributes::default() }, None);
        for (offset, length) in reads {
            let expected = &source.content[offset.min(size) as usize..(offset + length).min(size) as usize];
            assert!(file.read(offset, length as u32).await.unwrap() == expected, "{length} at {offset}");
            assert!(locked(&file.window).chunks.len() <= MAX_CHUNKS);
        }
        tokio::task::yield_now().await;
        let reads = locked(&source.reads);
        (reads.len(), reads.iter().copied().map(u64::from).sum())
    }

    #[tokio::test]
    async fn a_sequential_reader_gets_chunks_and_nothing_twice() {
        let size = 20 * CHUNK_BYTES + 5;
        // Each pair arrives in the wrong order.
        let reads = (0..162).map(|index| ((index ^ 1) * REQUEST, REQUEST));
        // Three chunks in the kernel's requests, and 18 whole ones.
        assert_eq!(fetched(size, reads).await, (3 * 8 + 18, size));
    }

    #[tokio::test]
    async fn a_reader_that_skips_gets_only_what_it_reads() {
        let reads = (0..5)
            .flat_map(|run| (0..12).map(move |index| (run * 4 * CHUNK_BYTES + index * REQUEST, REQUEST)));
        assert_eq!(fetched(20 * CHUNK_BYTES, reads).await, (60, 60 * REQUEST));
    }

    #[tokio::test]
    async fn random_reads_give_the_files_bytes() {
        let mut random = StdRng::seed_from_u64(1);
        let size = 30 * CHUNK_BYTES + 17;
        let reads =
            (0..150).map(|_| (random.random_range(0..size + 100), random.random_range(0..CHUNK_BYTES)));
        fetched(size, reads).await;
    }
}
