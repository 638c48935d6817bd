//! An archive as frames. Heartbeats tell a slow sender from a dead one, and a last frame tells a whole
//! archive from a truncated one.

use futures::StreamExt;
use gaggle_base::pods::{ByteStream, Connection};
use gaggle_base::wire::{read_frame, write_frame};
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncWriteExt, BufWriter};
use tokio::time::timeout;

const HEARTBEAT: Duration = Duration::from_secs(5);
/// A sender that says nothing for this long has failed.
pub(super) const SILENCE: Duration = Duration::from_secs(60);
/// A receiver that takes nothing for this long loses its slot.
const STALL: Duration = Duration::from_secs(600);
const MAX_DATA_BYTES: usize = 256 << 10;

#[derive(Serialize, Deserialize)]
enum Frame {
    Data(#[serde(with = "serde_bytes")] Vec<u8>),
    Heartbeat,
    End,
    Failed(String),
}

pub(super) async fn send(to: impl Connection, mut archive: ByteStream) -> io::Result<()> {
    let mut to = BufWriter::with_capacity(2 * MAX_DATA_BYTES, to);
    let last = loop {
        let frames = match timeout(HEARTBEAT, archive.next()).await {
            Err(_) => vec![Frame::Heartbeat],
            Ok(Some(Ok(part))) => part.chunks(MAX_DATA_BYTES).map(|data| Frame::Data(data.into())).collect(),
            Ok(Some(Err(error))) => break Frame::Failed(error.to_string()),
            Ok(None) => break Frame::End,
        };
        for frame in frames {
            timeout(STALL, write_frame(&mut to, &frame)).await??;
        }
    };
    timeout(STALL, write_frame(&mut to, &last)).await??;
    timeout(STALL, to.shutdown()).await?
}

pub(super) fn receive(from: impl Connection + 'static) -> ByteStream {
    let parts = futures::stream::try_unfold(from, |mut from| async move {
        loop {
            let silent = |_| io::Error::other(format!("the sender was silent for {} s", SILENCE.as_secs()));
            match timeout(SILENCE, read_frame(&mut from, 2 * MAX_DATA_BYTES)).await.map_err(silent)?? {
                Frame::Data(data) => return Ok(Some((data, from))),
                Frame::Heartbeat => {}
                Frame::End => return Ok(None),
                Frame::Failed(why) => return Err(io::Error::other(why)),
            }
        }
    });
    parts.boxed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{TryStreamExt, stream};

    async fn transferred(archive: ByteStream) -> io::Result<Vec<u8>> {
        let (near, far) = tokio::io::duplex(1 << 16);
        tokio::spawn(send(near, archive));
        receive(far).try_concat().await
    }

    #[tokio::test(start_paused = true)]
    async fn an_engine_may_take_an_hour_to_prepare_an_archive() {
        let slow = stream::once(tokio::time::sleep(Duration::from_secs(3600))).map(|()| Ok(vec![7; 1 << 20]));
        assert!(transferred(slow.boxed()).await.unwrap() == vec![7; 1 << 20]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_silent_or_vanished_sender_is_an_error() {
        let failing = stream::iter([Ok(vec![1]), Err(io::Error::other("disk full"))]);
        assert_eq!(transferred(failing.boxed()).await.unwrap_err().to_string(), "disk full");
        let (_silent, far) = tokio::io::duplex(64);
        assert!(receive(far).try_concat().await.unwrap_err().to_string().contains("silent"));
        let (_, far) = tokio::io::duplex(64);
        assert!(receive(far).try_concat().await.is_err());
    }
}
