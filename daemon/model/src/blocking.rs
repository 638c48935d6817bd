//! Work that takes its time, done where it holds nobody up.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Does what may take its time. The daemon has few threads for its tasks: those that this one's would hold up go on on another.
pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        // There is no other thread, or there are no tasks.
        _ => work(),
    }
}
