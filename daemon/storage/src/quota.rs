//! The limit on what a namespace stores as artifacts and logs. The writing node enforces it, from its own replica.

use crate::Storage;
use crate::files::Destination;
use crate::storage::{blocking, new_ino, now_ns};
use gaggle_sched::admission::security::Policy;
use gaggle_sched::admission::unprivileged::PRIVATE_LABEL;
use gaggle_sched::scheduler::quantity;
use gaggle_sched::state::{Key, Object, Resource};
use gaggle_sched::storage::{
    ARTIFACTS, Error, FileOp, Inode, Kind, LOGS, Name, ROOT, Records, artifact_file,
};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::Mutex;

const MAX_BYTES: &str = "gaggle.dev/max-stored-bytes";
const MAX_FILES: &str = "gaggle.dev/max-stored-files";
/// For a private namespace, or one under Pod Security. The files are a tenth of the cluster's.
const LIMITED: Amount = Amount { bytes: 20 << 30, files: 25_000 };
const UNLIMITED: Amount = Amount { bytes: u64::MAX, files: u64::MAX };
/// Counting reads every stored log's record. In between, a node adds only its own writes.
const RECOUNT_AFTER: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Amount {
    bytes: u64,
    files: u64,
}

/// By namespace: what it stores, and when that was counted.
#[derive(Default)]
pub(crate) struct Usages(Mutex<HashMap<String, (Amount, Instant)>>);

fn limit_of(namespace: &Object) -> Result<Amount, Error> {
    let is_limited =
        Policy::enforced_by(namespace.value()).is_some() || namespace.label(PRIVATE_LABEL) == Some("true");
    let default = if is_limited { LIMITED } else { UNLIMITED };
    let stated = |annotation: &str, default: u64| {
        let Some(text) = namespace.annotation(annotation) else { return Ok(default) };
        quantity::units(text).ok().and_then(|units| u64::try_from(units).ok()).ok_or_else(|| {
            Error::NoSpace(format!(
                "the namespace's {annotation} is {text:?}: set it to a quantity such as 50Gi or 1000"
            ))
        })
    };
    Ok(Amount { bytes: stated(MAX_BYTES, default.bytes)?, files: stated(MAX_FILES, default.files)? })
}

/// What is used after one more file of this size.
fn add(used: Amount, bytes: u64, limit: Amount) -> Result<Amount, Error> {
    let after = Amount { bytes: used.bytes.saturating_add(bytes), files: used.files + 1 };
    let (most, annotation) = if after.files > limit.files {
        (format!("{} artifacts and logs", limit.files), MAX_FILES)
    } else if after.bytes > limit.bytes {
        (format!("{} bytes of artifacts and logs", limit.bytes), MAX_BYTES)
    } else {
        return Ok(after);
    };
    Err(Error::NoSpace(format!(
        "the namespace may store {most}. Delete finished workflows and pods, which frees their share within an hour, or \
         have an administrator raise the namespace's annotation {annotation}"
    )))
}

/// A log's name does not tell its namespace, and it outlasts its pod. So its user and group ID are this hash.
fn owner_of(namespace: &str) -> (u32, u32) {
    let [a, b, c, d, e, f, g, h, ..] = *blake3::hash(namespace.as_bytes()).as_bytes();
    (u32::from_le_bytes([a, b, c, d]), u32::from_le_bytes([e, f, g, h]))
}

fn count(records: Records, namespace: &str) -> Amount {
    let prefix = artifact_file(namespace, "");
    let owner = owner_of(namespace);
    let artifacts = records.tree(ARTIFACTS).entries(ROOT, prefix.as_bytes());
    let artifacts = artifacts.take_while(|(name, ..)| name.starts_with(prefix.as_bytes()));
    let artifacts = artifacts.filter_map(|(_, ino, _)| records.tree(ARTIFACTS).inode(ino).ok());
    let logs =
        records.tree(LOGS).entries(ROOT, b"").filter_map(|(_, ino, _)| records.tree(LOGS).inode(ino).ok());
    let files = artifacts.chain(logs.filter(|log| (log.uid, log.gid) == owner));
    files.fold(Amount::default(), |sum, file| Amount { bytes: sum.bytes + file.size(), files: sum.files + 1 })
}

impl Storage {
    /// Stores an artifact or a log, unless that exceeds its namespace's limit.
    pub(crate) async fn write_for_namespace(
        self: &Arc<Self>,
        namespace: &str,
        volume: &str,
        name: Name,
        content: impl AsyncRead + Send + Unpin,
    ) -> Result<(), Error> {
        let (uid, gid) = owner_of(namespace);
        let inode = Inode { uid, gid, ..Inode::new(new_ino(), Kind::File, 0o600, now_ns()) };
        let key = Key::new(Resource::fixed("namespaces"), "", namespace);
        let limit = self.read(|records| records.0.get(&key).map_or(Ok(UNLIMITED), |it| limit_of(it)))?;
        if limit == UNLIMITED {
            return self.write_file(volume, vec![name], inode, content).await;
        }
        let used = self.update_usage(namespace, |used| add(used, 0, limit).map(|_| used)).await?;
        // One byte too many shows that the file does not fit.
        let content = content.take((limit.bytes - used.bytes).saturating_add(1));
        let (extents, _hold) = self.store_content(volume, content, Destination::Here, &[]).await?;
        let inode = Inode { extents, ..inode };
        // This refuses a file that was cut off, even if space has been freed since.
        add(used, inode.size(), limit)?;
        self.update_usage(namespace, |used| add(used, inode.size(), limit)).await?;
        self.commit_new(volume, FileOp::Install { path: vec![name], inode }).await
    }

    async fn update_usage(
        &self,
        namespace: &str,
        update: impl FnOnce(Amount) -> Result<Amount, Error>,
    ) -> Result<Amount, Error> {
        let mut usages = self.quotas.0.lock().await;
        usages.retain(|_, (_, counted)| counted.elapsed() < RECOUNT_AFTER);
        if !usages.contains_key(namespace) {
            let snapshot = self.snapshot();
            let name = namespace.to_owned();
            let used = blocking(move || Ok::<_, Error>(count(Records(&snapshot), &name))).await?;
            usages.insert(namespace.to_owned(), (used, Instant::now()));
        }
        let (used, _) = usages.get_mut(namespace).ok_or(Error::NotFound)?;
        *used = update(*used)?;
        Ok(*used)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_exceeds_either_limit_is_refused_with_its_annotation() {
        let limit = Amount { bytes: 100, files: 2 };
        let one = add(Amount::default(), 60, limit).unwrap();
        assert!(add(one, 41, limit).unwrap_err().to_string().ends_with(MAX_BYTES));
        assert_eq!(add(one, 40, limit), Ok(limit));
        assert!(add(limit, 0, limit).unwrap_err().to_string().ends_with(MAX_FILES));
    }
}
