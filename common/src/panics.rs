//! Containment of a panic to the one object whose reconciliation caused it.

use futures::FutureExt;
use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::LazyLock;

/// Fault injection: the names, separated by commas, of objects and supervised tasks that panic.
const INJECT_VARIABLE: &str = "GAGGLE_INJECT_PANIC";

/// The message of a caught panic. The panic hook has already printed it, with its source line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Panic(String);

impl Panic {
    pub(crate) fn of(payload: &(dyn Any + Send)) -> Self {
        let text = payload
            .downcast_ref::<&str>()
            .copied()
            .or_else(|| payload.downcast_ref::<String>().map(|s| &**s));
        Self(text.unwrap_or("no message").to_owned())
    }
}

/// Runs `work` for the object `name`. The caller must cope with state that a panic left half changed.
pub fn contain<T>(name: &str, work: impl FnOnce() -> T) -> Result<T, Panic> {
    let work = || {
        inject(name);
        work()
    };
    catch_unwind(AssertUnwindSafe(work)).map_err(|payload| logged(name, &*payload))
}

/// As [`contain`].
pub async fn contain_async<T>(name: &str, work: impl Future<Output = T>) -> Result<T, Panic> {
    contain(name, || ())?;
    AssertUnwindSafe(work).catch_unwind().await.map_err(|payload| logged(name, &*payload))
}

fn logged(name: &str, payload: &(dyn Any + Send)) -> Panic {
    let panic = Panic::of(payload);
    tracing::error!(object = name, %panic, "reconciliation panicked");
    panic
}

pub(crate) fn inject(name: &str) {
    static NAMES: LazyLock<Option<String>> = LazyLock::new(|| std::env::var(INJECT_VARIABLE).ok());
    let is_named = NAMES.as_ref().is_some_and(|names| names.split(',').any(|named| named == name));
    assert!(!is_named || name.is_empty(), "injected by {INJECT_VARIABLE}");
}
