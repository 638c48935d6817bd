//! Following a kubeconfig that is rewritten while a command runs, as those on a node are by `gaggle rekey`.

use super::{Connection, Transport, contexts, mentions_tls};
use crate::Place;
use hyper_util::client::legacy;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceExt, service_fn};

/// The node's certificate is not of the kubeconfig's authority.
#[derive(Debug, thiserror::Error)]
#[error(
    "the node's certificate does not match the kubeconfig. If the cluster's passphrase was changed, ask an administrator \
     for a new kubeconfig"
)]
struct Untrusted(#[source] BoxError);

/// After a refused certificate it reads the file again, for the next request. The caller retries as after any outage.
pub fn reloading(first: Transport, place: Place, file: PathBuf) -> Transport {
    let shared = Arc::new((Mutex::new(first), place, file));
    BoxCloneSyncService::new(service_fn(move |request| {
        let shared = shared.clone();
        async move {
            let (current, place, file) = &*shared;
            let lock = || current.lock().unwrap_or_else(PoisonError::into_inner);
            let transport = lock().clone();
            match transport.oneshot(request).await {
                Err(error) if error.downcast_ref::<legacy::Error>().is_some_and(mentions_tls) => {
                    if let Ok(kubeconfig) = contexts::read(place, file)
                        && let Ok(reopened) = Connection::with_kubeconfig(kubeconfig).await
                    {
                        *lock() = reopened.transport;
                    }
                    Err(Untrusted(error).into())
                }
                answer => answer,
            }
        }
    }))
}
