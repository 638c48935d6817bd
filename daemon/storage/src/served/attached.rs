//! A source that is connected to this node. Each of its sockets takes requests from one queue.

use crate::Storage;
use crate::storage::locked;
use axum::extract::ws::{Message, WebSocket};
use gaggle_base::served::{Answer, Request, decode, encode};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::{sleep, timeout};

const QUEUED_REQUESTS: usize = 256;
const PING_EVERY: Duration = Duration::from_secs(5);
/// Less than another node waits for this one.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// The source then connects again, which checks its token and its rights.
const LIFETIME: Duration = Duration::from_secs(600);

type Job = (Request, oneshot::Sender<Answer>);

/// Lives as long as one of its sockets.
pub(crate) struct Attached {
    jobs: mpsc::Sender<Job>,
    queue: Mutex<mpsc::Receiver<Job>>,
    /// The source runs on this machine, so a cache would save nothing.
    pub is_local: bool,
}

impl Attached {
    /// Returns the source of this volume, which is new if it has no socket yet.
    pub(super) fn of(storage: &Storage, handle: &str, is_local: bool) -> Arc<Self> {
        let mut all = locked(&storage.sources.attached);
        all.retain(|_, source| source.strong_count() > 0);
        all.get(handle).and_then(|source| source.upgrade()).unwrap_or_else(|| {
            let (jobs, queue) = mpsc::channel(QUEUED_REQUESTS);
            let source = Arc::new(Self { jobs, queue: queue.into(), is_local });
            all.insert(handle.into(), Arc::downgrade(&source));
            source
        })
    }

    /// `None` if the connection ends first.
    pub(super) async fn ask(self: Arc<Self>, request: Request) -> Option<Answer> {
        let jobs = self.jobs.clone();
        // The queue must end with the last socket.
        drop(self);
        let (answer, answered) = oneshot::channel();
        jobs.send((request, answer)).await.ok()?;
        answered.await.ok()
    }

    pub(super) async fn next_job(&self) -> Option<Job> {
        self.queue.lock().await.recv().await
    }
}

/// Sends requests for the volume over this socket, until it fails, expires, or the volume is deleted.
pub(crate) async fn attach(
    storage: &Storage,
    handle: &str,
    is_local: bool,
    mut socket: WebSocket,
) -> io::Result<()> {
    let source = Attached::of(storage, handle, is_local);
    let opened = Instant::now();
    while opened.elapsed() < LIFETIME && storage.read(|records| records.served_claim(handle).is_some()) {
        tokio::select! {
            Some((request, answer)) = source.next_job() => {
                if !answer.is_closed() {
                    let reply = exchange(&mut socket, Message::Binary(encode(&request)?.into())).await?;
                    // A reader that has gone no longer needs it.
                    let _ = answer.send(decode(&reply.into_data())?);
                }
            }
            () = sleep(PING_EVERY) => drop(exchange(&mut socket, Message::Ping(Vec::new().into())).await?),
            _ = socket.recv() => return Ok(()),
        }
    }
    socket.send(Message::Close(None)).await.map_err(io::Error::other)
}

async fn exchange(socket: &mut WebSocket, message: Message) -> io::Result<Message> {
    let exchanged = async {
        socket.send(message).await.map_err(io::Error::other)?;
        socket.recv().await.ok_or(io::ErrorKind::UnexpectedEof)?.map_err(io::Error::other)
    };
    timeout(ANSWER_WITHIN, exchanged).await?
}
