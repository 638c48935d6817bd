//! A connection to one of the node's sockets, which may be absent or close at any time.

use crate::paths::NODE;
use crate::protocol::MAX_MESSAGE_BYTES;
use crate::wire::{self, Wire};
use std::io::{self, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long an answer may take.
pub const PATIENCE: Duration = Duration::from_secs(10);

pub struct Socket {
    path: PathBuf,
    stream: Option<BufReader<UnixStream>>,
}

impl Socket {
    pub fn new(name: &str) -> Self {
        Self { path: Path::new(NODE).join(name), stream: None }
    }

    /// After an error, the next call connects again.
    pub fn call<T: Wire>(&mut self, request: &impl Wire) -> io::Result<T> {
        let mut stream = self.stream.take().map_or_else(|| self.connect(), Ok)?;
        stream.get_mut().write_all(&request.encode())?;
        let answer = wire::read(&mut stream, MAX_MESSAGE_BYTES)?;
        self.stream = Some(stream);
        Ok(answer)
    }

    fn connect(&self) -> io::Result<BufReader<UnixStream>> {
        let stream = UnixStream::connect(&self.path)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.set_write_timeout(Some(PATIENCE))?;
        Ok(BufReader::new(stream))
    }
}
