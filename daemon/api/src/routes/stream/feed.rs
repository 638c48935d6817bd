//! What goes on and on, a watch or a log, as the messages of a WebSocket: for browsers, which cannot send what an ordinary
//! request needs, and for whoever stands between them and here.

use super::LINGER;
use super::upgrade::{WebSocketOffer, close};
use axum::extract::ws::{Message, WebSocket, close_code};
use axum::http::request::Parts;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::stream::SplitSink;
use futures::{SinkExt, Stream, StreamExt};
use gaggle_base::pods::ByteStream;
use gaggle_model::status::ApiError;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Clients that are told something so at once: as many as there may be connections, of which these are none any more.
const LISTENERS: usize = 1024;
static PLACES: Semaphore = Semaphore::const_new(LISTENERS);

/// What a client says is passed over, and has no reason to be long.
const MESSAGE_BYTES: usize = 4 << 10;
/// So often is one asked whether it is there that has not been told anything.
const PING: Duration = Duration::from_secs(20);
/// How long a client may take to read what it is told.
const UNREAD: Duration = Duration::from_mins(5);

/// The protocols that say how bytes are sent: as they are, which is also meant where a client names none, or as text.
const BINARY: &str = "binary.k8s.io";
const BASE64: &str = "base64.binary.k8s.io";

/// A client that wants to be told by messages.
pub(crate) struct Listener {
    offer: WebSocketOffer,
    protocol: String,
    place: SemaphorePermit<'static>,
}

impl Listener {
    /// Who asks so; `None` for one that reads an answer's body.
    pub(crate) async fn of(parts: Parts) -> Result<Option<Self>, ApiError> {
        if !WebSocketOffer::is_made(&parts.headers) {
            return Ok(None);
        }
        let offer = WebSocketOffer::of(parts, MESSAGE_BYTES).await?;
        let protocol = offer.any(&[BINARY, BASE64]);
        let place = PLACES.try_acquire().map_err(|_| {
            let message = format!("this node is already streaming to {LISTENERS} WebSocket clients");
            ApiError::new(429, "TooManyRequests", message)
        })?;
        Ok(Some(Self { offer, protocol, place }))
    }

    /// Tells it text, whatever its protocol.
    pub(crate) fn texts(self, texts: impl Stream<Item = String> + Send + 'static) -> Response {
        self.tell(texts.map(|text| Message::Text(text.into())))
    }

    /// Tells it bytes, as its protocol carries them.
    pub(crate) fn bytes(self, pieces: ByteStream) -> Response {
        let is_text = self.protocol == BASE64;
        self.tell(pieces.map(move |piece| match piece {
            Ok(bytes) if is_text => Message::Text(STANDARD.encode(bytes).into()),
            Ok(bytes) => Message::Binary(bytes.into()),
            Err(error) => {
                tracing::debug!(%error, "a response stream to a client was interrupted");
                close(close_code::ERROR, "it broke off")
            }
        }))
    }

    fn tell(self, messages: impl Stream<Item = Message> + Send + 'static) -> Response {
        let Self { offer, protocol, place } = self;
        offer.accept(&protocol, move |socket| async move {
            let _place = place;
            let (mut sink, mut heard) = socket.split();
            let gone = async { while let Some(Ok(_)) = heard.next().await {} };
            tokio::pin!(gone);
            let is_told = tokio::select! {
                () = &mut gone => return,
                sent = send(&mut sink, messages) => sent.is_some(),
            };
            if is_told {
                // Closed with something unread, the connection would be reset, and the last words lost on their way.
                let _ = tokio::time::timeout(LINGER, gone).await;
            }
        })
    }
}

/// Sends all messages and the end, each when the one before is on its way; `None` if the client does not take them.
async fn send(sink: &mut SplitSink<WebSocket, Message>, messages: impl Stream<Item = Message>) -> Option<()> {
    tokio::pin!(messages);
    loop {
        let message = match tokio::time::timeout(PING, messages.next()).await {
            Ok(Some(message)) => message,
            Ok(None) => close(close_code::NORMAL, ""),
            Err(_) => Message::Ping(Default::default()),
        };
        let is_last = matches!(message, Message::Close(_));
        tokio::time::timeout(UNREAD, sink.send(message)).await.ok()?.ok()?;
        if is_last {
            return Some(());
        }
    }
}
