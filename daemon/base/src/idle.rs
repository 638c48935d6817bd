//! Whether anything moves on a connection to a pod. Where the pod takes nothing and says nothing, nothing else tells that
//! whoever asked is gone.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// As long as Kubernetes keeps a forwarded connection on which nothing moves.
pub const IDLE: Duration = Duration::from_hours(4);
/// The same once the client has said its last word: as a rule it is gone, and else it awaits an answer.
pub const IDLE_AFTER_END: Duration = Duration::from_mins(5);

/// How often something has moved. Copies count together.
#[derive(Clone, Default)]
pub struct Moves(Arc<AtomicU64>);

impl Moves {
    /// Records traffic, which makes the connection count as active.
    pub fn note(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// Waits until nothing has moved for as long as `idle`; up to as long again may pass before it is seen.
    pub async fn cease(&self, idle: Duration) {
        let mut seen = None;
        while seen != Some(self.0.load(Ordering::Relaxed)) {
            seen = Some(self.0.load(Ordering::Relaxed));
            tokio::time::sleep(idle).await;
        }
    }
}

/// A connection that notes what moves on it.
pub struct Noted<C> {
    /// Reads and writes go to this connection.
    pub connection: C,
    /// Counts its traffic.
    pub moves: Moves,
}

impl<C: AsyncRead + Unpin> AsyncRead for Noted<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        let read = Pin::new(&mut self.connection).poll_read(context, buffer);
        if read.is_ready() {
            self.moves.note();
        }
        read
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for Noted<C> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        let written = Pin::new(&mut self.connection).poll_write(context, bytes);
        if written.is_ready() {
            self.moves.note();
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;
    use tokio::time::timeout;

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_given_up_only_when_nothing_moves_any_more() {
        let (near, _far) = tokio::io::duplex(1 << 10);
        let moves = Moves::default();
        let mut near = Noted { connection: near, moves: moves.clone() };
        let ceased = moves.cease(IDLE);
        tokio::pin!(ceased);
        for _ in 0..5 {
            near.write_all(b"still here").await.unwrap();
            assert!(timeout(IDLE / 2, &mut ceased).await.is_err(), "it is given up while something moves");
        }
        timeout(3 * IDLE, ceased).await.expect("it is kept for ever");
    }
}
