//! Limits on the `http` and `data` steps in progress, so that no workflow or namespace holds up the others.

use gaggle_base::web::Waiting;
use gaggle_sched::state::Key;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const PER_WORKFLOW: usize = 32;
const PER_NAMESPACE: usize = 64;
const PER_CLUSTER: usize = 512;
/// A message costs two writes, which the steps of a fast loop need not pay.
const TELL_AFTER: Duration = Duration::from_secs(3);

/// A scope's semaphore exists while a step holds it or waits for it.
#[derive(Default)]
pub(crate) struct Slots(Mutex<HashMap<String, Weak<Semaphore>>>);

impl Slots {
    /// Waits for a slot, which is held until the result is dropped.
    pub(super) async fn take(&self, workflow: &Key, waiting: &Waiting) -> Vec<OwnedSemaphorePermit> {
        let Key { namespace, name, .. } = workflow;
        let mut permits = Vec::new();
        // The narrowest comes first, so that a waiting step takes nothing from a wider scope.
        for (scope, limit) in [
            (format!("the workflow {namespace}/{name}"), PER_WORKFLOW),
            (format!("the namespace {namespace}"), PER_NAMESPACE),
            ("the cluster".into(), PER_CLUSTER),
        ] {
            let mut acquire = std::pin::pin!(self.semaphore(&scope, limit).acquire_owned());
            let permit = match tokio::time::timeout(TELL_AFTER, &mut acquire).await {
                Ok(permit) => permit,
                Err(_) => {
                    waiting.send_replace(Some(format!(
                        "waiting: {scope} runs {limit} http and data steps at a time"
                    )));
                    acquire.await
                }
            };
            permits.extend(permit.ok());
        }
        waiting.send_replace(None);
        permits
    }

    fn semaphore(&self, scope: &str, limit: usize) -> Arc<Semaphore> {
        let mut scopes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        scopes.get(scope).and_then(Weak::upgrade).unwrap_or_else(|| {
            let semaphore = Arc::new(Semaphore::new(limit));
            scopes.retain(|_, semaphore| semaphore.strong_count() > 0);
            scopes.insert(scope.into(), Arc::downgrade(&semaphore));
            semaphore
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_workflow::names::WORKFLOWS;

    #[tokio::test(start_paused = true)]
    async fn a_busy_workflow_or_namespace_holds_up_only_itself() {
        let slots = Slots::default();
        let take = async |namespace: &str, name: &str| {
            let waiting = Waiting::default();
            let workflow = Key::new(WORKFLOWS, namespace, name);
            let taken = tokio::time::timeout(TELL_AFTER * 2, slots.take(&workflow, &waiting)).await;
            taken.map_err(|_| waiting.borrow().clone().unwrap())
        };
        let mut held = Vec::new();
        for name in ["first", "second"] {
            for _ in 0..PER_WORKFLOW {
                held.push(take("a", name).await.unwrap());
            }
            assert!(take("a", name).await.unwrap_err().contains("the workflow a/"));
        }
        assert!(take("a", "third").await.unwrap_err().contains("the namespace a runs 64"));
        assert!(take("b", "first").await.is_ok());
        held.pop();
        assert!(take("a", "third").await.is_ok());
    }
}
