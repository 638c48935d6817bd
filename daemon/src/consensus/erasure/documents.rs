//! Earlier values in the documents: the leader drops their history, and each node the freed pages of its file.

use super::super::adoption::object_key;
use super::{DELAY, LOOK_EVERY, is_secret};
use anyhow::Context;
use gaggle_gossip::intent::{Heads, Intent};
use gaggle_sched::scheduler::Lead;
use gaggle_sched::state::{Adopted, Expect, Propose, View, Write};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::sleep;

/// Follows the documents of Secrets, deleted ones too.
#[derive(Default)]
struct Secrets {
    mark: Option<u64>,
    heads: BTreeMap<String, Heads>,
}

impl Secrets {
    /// The documents that have changed since the last call; all of them at the first.
    fn changed(&mut self, intent: &Intent) -> Vec<String> {
        let (digest, mark) = intent.digest_since(self.mark);
        self.mark = Some(mark);
        let mut changed = Vec::new();
        for (doc, heads) in digest.into_iter().filter(|(doc, _)| is_secret(doc)) {
            if self.heads.insert(doc.clone(), heads.clone()) != Some(heads) {
                changed.push(doc);
            }
        }
        // The documents forget old tombstones.
        if !changed.is_empty() {
            self.heads.retain(|doc, _| intent.heads(doc).is_some());
        }
        changed
    }
}

/// Rewrites the documents' file after Secrets have changed, and so also after each start.
pub(crate) async fn rewrite_forever(intent: Intent) {
    let (mut secrets, mut changes) = (Secrets::default(), intent.changed());
    loop {
        while secrets.changed(&intent).is_empty() {
            if changes.changed().await.is_err() {
                return;
            }
            sleep(LOOK_EVERY).await;
        }
        loop {
            sleep(DELAY).await;
            // This pass covers them.
            secrets.changed(&intent);
            let Err(error) = intent.rewrite().await else { break };
            let error = format!("{:#}", anyhow::Error::from(error));
            tracing::warn!(error, "failed to erase deleted Secrets from the documents; will retry");
        }
    }
}

/// While this node leads, restates the documents of Secrets that have a history. A deletion leaves one, and so does an
/// offline write.
pub(crate) async fn restate_forever(
    view: View,
    intent: Intent,
    propose: Arc<dyn Propose>,
    mut lead: watch::Receiver<Option<Lead>>,
) {
    let (mut secrets, mut changes) = (Secrets::default(), intent.changed());
    let mut due = BTreeSet::new();
    while lead.wait_for(Option::is_some).await.is_ok() {
        due.extend(secrets.changed(&intent));
        for doc in std::mem::take(&mut due) {
            if let Err(error) = restate(&view, &intent, &*propose, &doc).await {
                tracing::debug!(doc, error = format!("{error:#}"), "postponed dropping a Secret's history");
                due.insert(doc);
            }
        }
        if due.is_empty() && changes.changed().await.is_err() {
            return;
        }
        sleep(LOOK_EVERY).await;
    }
}

/// Commits a document without history. The object stays as it is.
async fn restate(view: &View, intent: &Intent, propose: &dyn Propose, doc: &str) -> anyhow::Result<()> {
    let Some(key) = object_key(doc) else { return Ok(()) };
    let Some(change) = intent.prepare_restatement(doc).await? else { return Ok(()) };
    // If the document changes between these two reads, the next look finds it again.
    let is_deleted = intent.is_deleted(doc) && intent.heads(doc) == change.base;
    let adopted = Adopted { change: change.bytes, heads: change.heads, base: change.base };
    let write = view.read(|store| {
        let is_committed = store.adopted(&key) == adopted.base.as_ref();
        match store.get(&key) {
            Some(secret) if is_committed && !is_deleted => {
                let (value, expect) = (secret.value().clone(), Expect::Revision(secret.revision()));
                Some(Write::Put { key, value, expect, intent: Some(adopted) })
            }
            // One that was created and deleted without quorum is never committed.
            None if is_deleted && (is_committed || store.adopted(&key).is_none()) => {
                Some(Write::Delete { key, expect: Expect::Absent, intent: Some(adopted) })
            }
            _ => None,
        }
    });
    propose.propose(write.context("its document and the committed state differ")?.into()).await??;
    Ok(())
}
