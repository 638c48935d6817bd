//! Request and answer over a Unix socket in the storage directory, which only the daemon's user can enter.

use crate::peers::FRAME_BYTES;
use crate::storage::locked;
use gaggle_base::wire::{read_frame, write_frame};
use gaggle_common::tasks;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;
use tokio::io::BufReader;
use tokio::net::{UnixListener, UnixStream};

const MAX_IDLE_CONNECTIONS: usize = 16;

pub(super) type Stream = BufReader<UnixStream>;

pub(super) struct Socket {
    dir: File,
    name: &'static str,
    idle: Mutex<Vec<Stream>>,
}

impl Socket {
    pub(super) fn new(dir: &Path, name: &'static str) -> io::Result<Self> {
        Ok(Self { dir: File::open(dir)?, name, idle: Mutex::default() })
    }

    /// A socket's path is limited to 107 bytes, and that of the data directory may be longer.
    fn path(&self) -> String {
        format!("/proc/self/fd/{}/{}", self.dir.as_raw_fd(), self.name)
    }

    /// Passes each connection to `serve`. The caller holds a lock that makes it the only listener.
    pub(super) fn listen<F>(&self, serve: impl Fn(Stream) -> F + Send + 'static) -> io::Result<()>
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        // If a leftover cannot be removed, binding reports it.
        let _ = std::fs::remove_file(self.path());
        let listener = UnixListener::bind(self.path())?;
        tasks::spawn("mount socket", async move {
            loop {
                match listener.accept().await {
                    Ok((stream, _)) => drop(tokio::spawn(serve(BufReader::new(stream)))),
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a connection for volume mounts");
                        tokio::time::sleep(Duration::from_secs(1)).await;
                    }
                }
            }
        });
        Ok(())
    }

    pub(super) async fn call<T: DeserializeOwned>(&self, request: &(impl Serialize + Sync)) -> io::Result<T> {
        let idle = locked(&self.idle).pop();
        let mut stream = match idle {
            Some(stream) => stream,
            None => BufReader::new(UnixStream::connect(self.path()).await?),
        };
        let answer = async {
            write_frame(&mut stream, request).await?;
            read_frame(&mut stream, FRAME_BYTES).await
        };
        let answer = answer.await;
        let mut idle = locked(&self.idle);
        match answer {
            Ok(_) if idle.len() < MAX_IDLE_CONNECTIONS => idle.push(stream),
            Ok(_) => {}
            Err(_) => idle.clear(),
        }
        answer
    }
}
