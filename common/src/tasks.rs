//! Supervision of long-lived tasks.
//!
//! A daemon that has lost a task may still hold its leases, and would then block the cluster. So it stops, and the
//! other nodes take over. The supervisor is inherited through a task-local value, so any crate can start a supervised
//! task without a further argument. Outside a supervisor's scope these functions only spawn.

use crate::panics::{self, Panic};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use tokio::sync::watch;
use tokio::task::JoinHandle;

tokio::task_local! {
    static CURRENT: Option<Supervisor>;
}

/// Why a daemon cannot continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages describe the variants")]
pub enum Failure {
    #[error("the task {task:?} panicked: {panic}")]
    Panicked { task: &'static str, panic: Panic },
    #[error("the task {task:?} ended unexpectedly")]
    Ended { task: &'static str },
}

/// Keeps the first failure of the tasks that were started in its scope, and of the tasks that those started.
#[derive(Clone, Default)]
pub struct Supervisor(watch::Sender<Option<Failure>>);

impl Supervisor {
    /// Runs `work` with this supervisor as the current one, so that the supervised tasks that it starts report here.
    pub async fn scope<T>(&self, work: impl Future<Output = T>) -> T {
        CURRENT.scope(Some(self.clone()), work).await
    }

    /// Waits until a task has failed. Returns at once if one already has.
    pub async fn failure(&self) -> Failure {
        let mut failures = self.0.subscribe();
        loop {
            if let Some(failure) = failures.borrow_and_update().clone() {
                return failure;
            }
            // It cannot fail, because `self` holds a sender.
            _ = failures.changed().await;
        }
    }

    /// A panic replaces an earlier end, because unwinding closes the channels that other tasks wait on.
    fn report(supervisor: Option<&Self>, failure: Failure) {
        tracing::debug!(%failure, "a supervised task is over");
        let Some(Self(first)) = supervisor else { return };
        first.send_modify(|first| match (&*first, &failure) {
            (None, _) | (Some(Failure::Ended { .. }), Failure::Panicked { .. }) => *first = Some(failure),
            _ => {}
        });
    }

    fn current() -> Option<Self> {
        CURRENT.try_with(Clone::clone).ok().flatten()
    }
}

/// Spawns a task that may return or be aborted, but must not panic.
pub fn spawn(name: &'static str, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    tokio::spawn(supervised(name, task))
}

/// Spawns a task that must run for as long as the daemon does.
pub fn spawn_forever(name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
    spawn(
        name,
        task.map(move |()| Supervisor::report(Supervisor::current().as_ref(), Failure::Ended { task: name })),
    );
}

/// The future that [`spawn`] spawns, for a `JoinSet` or another runtime.
pub fn supervised<T: 'static>(
    name: &'static str,
    task: impl Future<Output = T> + Send + 'static,
) -> BoxFuture<'static, T> {
    // Boxed, so that the rest and the runtime's task code are compiled once and not for every task.
    supervise(name, task.boxed())
}

fn supervise<T: 'static>(name: &'static str, task: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
    let task = async move {
        panics::inject(name);
        task.await
    };
    let caught = AssertUnwindSafe(task)
        .catch_unwind()
        .map(move |outcome| reported(Supervisor::current(), name, outcome));
    CURRENT.scope(Supervisor::current(), caught).boxed()
}

/// As [`supervised`], for the body of a thread.
pub fn supervised_thread(name: &'static str, body: impl FnOnce() + Send) -> impl FnOnce() + Send {
    let supervisor = Supervisor::current();
    move || reported(supervisor, name, catch_unwind(AssertUnwindSafe(body)))
}

/// The panic goes on, so that whoever joins the task sees it too.
fn reported<T>(supervisor: Option<Supervisor>, task: &'static str, outcome: std::thread::Result<T>) -> T {
    outcome.unwrap_or_else(|payload| {
        Supervisor::report(supervisor.as_ref(), Failure::Panicked { task, panic: Panic::of(&*payload) });
        resume_unwind(payload)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_in_the_task_of_a_task_is_reported_by_name() {
        let supervisor = Supervisor::default();
        let outer = async { drop(spawn("inner", async { panic!("index {} is out of range", 7) })) };
        supervisor.scope(async { drop(spawn("outer", outer)) }).await;
        assert_eq!(
            supervisor.failure().await.to_string(),
            "the task \"inner\" panicked: index 7 is out of range"
        );
    }

    #[tokio::test]
    async fn only_a_task_that_must_run_for_ever_fails_by_returning() {
        let supervisor = Supervisor::default();
        let work = async {
            spawn("returns", async {}).await.unwrap();
            let aborted = spawn("aborted", std::future::pending());
            aborted.abort();
            assert!(aborted.await.unwrap_err().is_cancelled());
            assert_eq!(supervisor.failure().now_or_never(), None);
            spawn_forever("loop", async {});
        };
        supervisor.scope(work).await;
        assert_eq!(supervisor.failure().await, Failure::Ended { task: "loop" });
    }

    #[tokio::test]
    async fn a_thread_is_supervised_and_its_panic_outranks_the_ends_that_it_causes() {
        let supervisor = Supervisor::default();
        let work = async {
            spawn_forever("reader", async {});
            supervisor.failure().await;
            assert!(std::thread::spawn(supervised_thread("writer", || panic!("broken"))).join().is_err());
        };
        supervisor.scope(work).await;
        assert_eq!(supervisor.failure().await.to_string(), "the task \"writer\" panicked: broken");
    }
}
