//! Reading the kubeconfig again while a command runs: `gaggle rekey` rewrites those on a node, and credentials expire.

use super::{Connection, Transport, contexts, mentions_tls};
use crate::Place;
use hyper_util::client::legacy;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::time::Instant;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceExt, service_fn};

/// The node's certificate is not of the kubeconfig's authority.
#[derive(Debug, thiserror::Error)]
#[error(
    "the node's certificate does not match the kubeconfig. If the cluster's passphrase was changed, ask an administrator \
     for a new kubeconfig"
)]
struct Untrusted(#[source] BoxError);

/// Where a connection's settings come from.
pub(super) enum Origin {
    File(PathBuf),
    Context(String),
}

pub(crate) struct Reloading {
    place: Place,
    origin: Origin,
    transport: Mutex<Transport>,
    /// When the last reload ended. Locked during one, since a credential plugin may ask the user to log in.
    reloaded: tokio::sync::Mutex<Option<Instant>>,
}

impl Reloading {
    /// Reads the kubeconfig and runs its plugin, unless that was done since the failed request was `sent`. After an error the
    /// old settings stay.
    pub(super) async fn reload(&self, sent: Instant) {
        let mut reloaded = self.reloaded.lock().await;
        if *reloaded > Some(sent) {
            return;
        }
        let kubeconfig = match &self.origin {
            Origin::File(file) => contexts::read(&self.place, file),
            Origin::Context(context) => contexts::select(&self.place, context),
        };
        if let Ok(kubeconfig) = kubeconfig
            && let Ok(reopened) = Connection::with_kubeconfig(kubeconfig).await
        {
            *self.transport.lock().unwrap_or_else(PoisonError::into_inner) = reopened.transport;
        }
        *reloaded = Some(Instant::now());
    }
}

impl Connection {
    /// After a node's certificate was refused, the next request has the file's new settings. The caller retries as after any
    /// outage.
    pub(super) fn reloading_from(self, place: &Place, origin: Origin) -> Self {
        let is_gaggle = self.is_gaggle;
        let transport = Mutex::new(self.transport);
        let shared = Arc::new(Reloading { place: place.clone(), origin, transport, reloaded: None.into() });
        let reloading = Some(shared.clone());
        let transport = BoxCloneSyncService::new(service_fn(move |request| {
            let shared = shared.clone();
            async move {
                let sent = Instant::now();
                let transport = shared.transport.lock().unwrap_or_else(PoisonError::into_inner).clone();
                match transport.oneshot(request).await {
                    Err(error)
                        if is_gaggle && error.downcast_ref::<legacy::Error>().is_some_and(mentions_tls) =>
                    {
                        shared.reload(sent).await;
                        Err(Untrusted(error).into())
                    }
                    answer => answer,
                }
            }
        }));
        Self { transport, reloading, ..self }
    }
}
