//! What a node tells anyone about its earlier keys, since one that still has such a key cannot connect to it.
//!
//! The request is [`MARK`] on the cluster port, in place of the pre-shared key's nonce. The answer is one frame, whose
//! content must authenticate itself.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::stream::{read_frame, write_frame};

pub(super) const MARK: &[u8; 24] = b"gaggle rekey notices v1\n";
const MAX_FRAME_BYTES: usize = 64 << 10;
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

pub(super) type Published = Arc<OnceLock<Vec<u8>>>;

pub(super) async fn serve(mut socket: TcpStream, published: &Published) -> io::Result<()> {
    socket.read_exact(&mut [0; MARK.len()]).await?;
    write_frame(&mut socket, published.get().map_or(&[], Vec::as_slice)).await
}

/// What the node at `address` has given to [`Transport::publish_rekey_notices`](super::Transport::publish_rekey_notices).
///
/// # Errors
/// If nothing there answers this request.
pub async fn fetch_rekey_notices(address: SocketAddr) -> io::Result<Vec<u8>> {
    let ask = async {
        let mut socket = TcpStream::connect(address).await?;
        socket.write_all(MARK).await?;
        read_frame(&mut socket, MAX_FRAME_BYTES).await?.ok_or(io::ErrorKind::UnexpectedEof.into())
    };
    timeout(ANSWER_WITHIN, ask).await?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::{ClusterKey, NodeKey};
    use crate::transport::{Transport, TransportConfig, holds_key};

    #[tokio::test]
    async fn rekey_notices_need_no_key_and_the_port_still_serves_nodes() {
        let key = ClusterKey::from_bytes([1; 32]);
        let config =
            TransportConfig { listen: vec![([127, 0, 0, 1], 0).into()], ..TransportConfig::default() };
        let node = Transport::start(config, &key, NodeKey::ephemeral()).unwrap();
        let address = node.listening().wait_for(|all| !all.is_empty()).await.unwrap()[0];
        assert_eq!(fetch_rekey_notices(address).await.unwrap(), b"");
        node.publish_rekey_notices(b"notices".to_vec());
        assert_eq!(fetch_rekey_notices(address).await.unwrap(), b"notices");
        assert!(holds_key(address, &key).await.unwrap());
        assert_eq!(*node.refusals().borrow(), None);
    }
}
