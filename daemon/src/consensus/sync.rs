//! Anti-entropy for the documents, over the transport.

use super::INTENT;
use super::rpc::{Rpc, serve};
use gaggle_gossip::PeerId;
use gaggle_gossip::identity::peer_text;
use gaggle_gossip::intent::{Intent, Keeper, MAX_MESSAGE_BYTES, Peers, Syncer};
use gaggle_gossip::transport::{ConnectedPeers as ConnectedNow, Transport};
use std::future::Future;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};

/// The largest frame of the exchange is the documents' own.
const FRAME_LIMIT: usize = MAX_MESSAGE_BYTES;
const DEADLINE: Duration = Duration::from_secs(10);
/// How often copies are compared without any sign of a difference.
const COMPARE_EVERY: Duration = Duration::from_secs(5);

/// The connected nodes, as anti-entropy reaches them.
struct ConnectedPeers {
    transport: Transport,
    rpc: Rpc,
    changes: Mutex<watch::Receiver<ConnectedNow>>,
}

impl ConnectedPeers {
    fn new(transport: Transport) -> Self {
        let changes = Mutex::new(transport.connected());
        Self { rpc: Rpc::new(transport.clone(), INTENT, FRAME_LIMIT), transport, changes }
    }
}

#[async_trait::async_trait]
impl Peers for ConnectedPeers {
    fn connected(&self) -> Vec<String> {
        self.transport.connected().borrow().keys().copied().map(peer_text).collect()
    }

    async fn changed(&self) {
        if self.changes.lock().await.changed().await.is_err() {
            // The transport ended, and this exchange with it.
            std::future::pending().await
        }
        self.rpc.forget_all_but(|peer| self.transport.connected().borrow().contains_key(peer));
    }

    async fn call(&self, peer: &str, request: Vec<u8>) -> Result<Vec<u8>, String> {
        let peer = PeerId::from_str(peer).map_err(|_| format!("{peer} is not a peer id"))?;
        self.rpc.call(peer, request, DEADLINE).await.map_err(|error| error.to_string())
    }
}

/// Returns a keeper for offline writes, and the anti-entropy loop to run until the transport ends.
pub(crate) fn exchange(transport: Transport, intent: Intent) -> (Keeper, impl Future<Output = ()> + Send) {
    let peers = Arc::new(ConnectedPeers::new(transport.clone()));
    let (keeper, syncer) = Syncer::new(intent.clone(), peers, COMPARE_EVERY);
    let run = async move {
        let acceptor = match transport.accept(INTENT, 64) {
            Ok(acceptor) => acceptor,
            Err(error) => return tracing::error!(%error, "cannot exchange desired state with peers"),
        };
        let answering = serve(acceptor, FRAME_LIMIT, move |_, request| {
            let intent = intent.clone();
            async move { intent.answer(&request).await }
        });
        // The comparing never ends by itself; without a transport there is nothing to compare with.
        tokio::select! {
            () = answering => {}
            () = syncer.run() => {}
        }
    };
    (keeper, run)
}
