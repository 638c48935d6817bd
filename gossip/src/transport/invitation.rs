//! One request and its answer between a node and a machine that has only an invitation's code.
//!
//! It uses the cluster port, where it begins with [`MARK`] in place of the pre-shared key's nonce. SPAKE2 turns the code into a
//! key, so a recording gives nothing to guess against, and a connection allows one guess.
//!
//! ```text
//! invitee: MARK, the code's number, SPAKE2 message
//! node:    READY and SPAKE2 message, or UNKNOWN, or UNAVAILABLE
//! invitee: encrypted request
//! node:    encrypted answer, or an empty frame if the request does not decrypt
//! ```

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use chacha20poly1305::aead::Aead;
use chacha20poly1305::{ChaCha20Poly1305, KeyInit};
use spake2::{Ed25519Group, Identity, Password, Spake2};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::stream::{read_frame, write_frame};
use crate::identity::InvitationCode;

/// As long as the nonce whose place it takes.
pub(super) const MARK: &[u8; 24] = b"gaggle invitation, v. 1\n";
const READY: u8 = 0;
const UNKNOWN: u8 = 1;
const UNAVAILABLE: u8 = 2;
/// Each key encrypts one request and one answer.
const REQUEST_NONCE: [u8; 12] = [0; 12];
const ANSWER_NONCE: [u8; 12] = [1; 12];
const MAX_FRAME_BYTES: usize = 16 << 10;
const STEP_WITHIN: Duration = Duration::from_secs(5);
/// The node may serve others first, and then commits.
const ANSWER_WITHIN: Duration = Duration::from_secs(60);
/// A wrong guess occupies the node for this long.
const PENALTY: Duration = Duration::from_secs(1);

/// Why a node gave no answer. Anyone on the network could claim these.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages describe the variants")]
pub enum RedeemError {
    #[error("the cluster has no such invitation: check its first four digits, or ask whether it was revoked")]
    Unknown,
    #[error("the invitation is wrong: check its digits")]
    Wrong,
    #[error("the node is not a host with quorum")]
    Unavailable,
    #[error("no node answers ({0})")]
    Io(#[from] io::Error),
}

/// A connection on which somebody wants to redeem an invitation.
#[derive(Debug)]
pub struct Invitee(pub(super) TcpStream);

fn identities() -> [Identity; 2] {
    [Identity::new(b"gaggle invitee"), Identity::new(b"gaggle node")]
}

fn cipher(exchange: Spake2<Ed25519Group>, message: &[u8]) -> io::Result<ChaCha20Poly1305> {
    let key = exchange.finish(message).map_err(|_| io::ErrorKind::InvalidData)?;
    ChaCha20Poly1305::new_from_slice(&key).map_err(|_| io::ErrorKind::InvalidData.into())
}

async fn send(
    socket: &mut TcpStream,
    cipher: &ChaCha20Poly1305,
    nonce: [u8; 12],
    text: &[u8],
) -> io::Result<()> {
    write_frame(socket, &cipher.encrypt(&nonce.into(), text).map_err(|_| io::ErrorKind::InvalidInput)?).await
}

async fn receive(socket: &mut TcpStream, within: Duration) -> io::Result<Vec<u8>> {
    timeout(within, read_frame(socket, MAX_FRAME_BYTES)).await??.ok_or(io::ErrorKind::UnexpectedEof.into())
}

/// Sends `request` to the node at `address`. Only one that knows the code can read it, or make the answer.
///
/// # Errors
/// If there is no such answer.
pub async fn redeem(
    address: SocketAddr,
    code: &InvitationCode,
    request: &[u8],
) -> Result<Vec<u8>, RedeemError> {
    let mut socket = timeout(STEP_WITHIN, TcpStream::connect(address)).await.map_err(io::Error::from)??;
    let [invitee, node] = identities();
    let (exchange, message) =
        Spake2::<Ed25519Group>::start_a(&Password::new(&*code.expose()), &invitee, &node);
    socket.write_all(MARK).await?;
    write_frame(&mut socket, &[&code.number().to_be_bytes()[..], &message].concat()).await?;
    let cipher = match receive(&mut socket, ANSWER_WITHIN).await?.split_first() {
        Some((&READY, message)) => cipher(exchange, message)?,
        Some((&UNKNOWN, _)) => return Err(RedeemError::Unknown),
        _ => return Err(RedeemError::Unavailable),
    };
    send(&mut socket, &cipher, REQUEST_NONCE, request).await?;
    let answer = receive(&mut socket, ANSWER_WITHIN).await?;
    cipher.decrypt(&ANSWER_NONCE.into(), &answer[..]).map_err(|_| RedeemError::Wrong)
}

impl Invitee {
    /// `find` gives the code with a number. `answer` is called, with that number, only if the invitee has that code.
    ///
    /// # Errors
    /// `PermissionDenied` for a wrong code, and others if the connection fails.
    pub async fn serve<F: Future<Output = Vec<u8>>>(
        self,
        find: impl FnOnce(u16) -> Result<InvitationCode, RedeemError>,
        answer: impl FnOnce(InvitationCode, Vec<u8>) -> F,
    ) -> io::Result<()> {
        let mut socket = self.0;
        socket.read_exact(&mut [0; MARK.len()]).await?;
        let hello = receive(&mut socket, STEP_WITHIN).await?;
        let (number, theirs) = hello.split_first_chunk().ok_or(io::ErrorKind::InvalidData)?;
        let code = match find(u16::from_be_bytes(*number)) {
            Ok(code) => code,
            Err(RedeemError::Unknown) => return write_frame(&mut socket, &[UNKNOWN]).await,
            Err(_) => return write_frame(&mut socket, &[UNAVAILABLE]).await,
        };
        let [invitee, node] = identities();
        let (exchange, ours) =
            Spake2::<Ed25519Group>::start_b(&Password::new(&*code.expose()), &invitee, &node);
        let cipher = cipher(exchange, theirs)?;
        write_frame(&mut socket, &[&[READY], &ours[..]].concat()).await?;
        let request = receive(&mut socket, STEP_WITHIN).await?;
        let Ok(request) = cipher.decrypt(&REQUEST_NONCE.into(), &request[..]) else {
            sleep(PENALTY).await;
            write_frame(&mut socket, &[]).await?;
            return Err(io::ErrorKind::PermissionDenied.into());
        };
        let answer = answer(code, request).await;
        send(&mut socket, &cipher, ANSWER_NONCE, &answer).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::{ClusterKey, NodeKey};
    use crate::transport::{Transport, TransportConfig, holds_key, peer_at};

    #[tokio::test]
    async fn only_the_right_code_gets_an_answer_and_the_port_still_serves_nodes() {
        let key = ClusterKey::from_bytes([1; 32]);
        let config =
            TransportConfig { listen: vec![([127, 0, 0, 1], 0).into()], ..TransportConfig::default() };
        let node = Transport::start(config, &key, NodeKey::ephemeral()).unwrap();
        let address = node.listening().wait_for(|all| !all.is_empty()).await.unwrap()[0];
        let code = InvitationCode::derive(&key, 7, "terms");
        let known = code.clone();
        let mut invitees = node.take_invitees().unwrap();
        tokio::spawn(async move {
            while let Some(invitee) = invitees.recv().await {
                let find = |number| if number == 7 { Ok(known.clone()) } else { Err(RedeemError::Unknown) };
                _ = invitee.serve(find, async |_, request| [b"for ", &request[..]].concat()).await;
            }
        });
        assert_eq!(redeem(address, &code, b"ann").await.unwrap(), b"for ann");
        let other = async |number| redeem(address, &InvitationCode::derive(&key, number, "other"), b"").await;
        assert!(matches!(other(7).await, Err(RedeemError::Wrong)));
        assert!(matches!(other(8).await, Err(RedeemError::Unknown)));
        assert!(holds_key(address, &key).await.unwrap());
        assert_eq!(peer_at(address, &key).await, Some(node.local()));
        assert_eq!(peer_at(address, &ClusterKey::from_bytes([2; 32])).await, None);
        assert_eq!(*node.refusals().borrow(), None, "none of these is a node with another passphrase");
    }
}
