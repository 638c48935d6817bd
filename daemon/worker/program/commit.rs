//! The thread that appends finished tasks to the journal and the logs.

use crate::ledger::Ledger;
use crate::paths::{self, JOURNAL, LOGS, SUBMISSION};
use crate::record::Entry;
use crate::sys;
use std::fs::File;
use std::io::{self, Write};

/// The volume does not split an append of up to twice this size.
const WRITE_BYTES: usize = 256 << 10;

/// Whose files these are.
pub enum Writer {
    /// All workers of the node with this name append to them.
    Node(String),
    /// They are not locked, which not every claim allows.
    Batch(u32),
}

pub fn serve(ledger: &Ledger, writer: &Writer) {
    // SAFETY: the thread has just begun, and the ledger holds no descriptors.
    unsafe { sys::detach_descriptors() };
    let mut files = Files::default();
    loop {
        let (entries, round) = ledger.next_commit();
        let stem = match writer {
            Writer::Node(node) => paths::files_of(node, round),
            Writer::Batch(index) => paths::files_of_batch(*index as usize),
        };
        if files.stem != stem {
            files = Files { stem, ..Files::default() };
        }
        if let Err(error) = files.commit(&entries, matches!(writer, Writer::Node(_))) {
            crate::fail_to_store("the journal", &error);
        }
        ledger.committed(&entries);
    }
}

/// Each is created when it is first needed.
#[derive(Default)]
struct Files {
    stem: String,
    journal: Option<File>,
    logs: Option<File>,
}

impl Files {
    fn commit(&mut self, entries: &[Entry], is_shared: bool) -> io::Result<()> {
        let longest_log = entries.iter().map(|entry| entry.log.len()).max().unwrap_or(0);
        let logs = (longest_log > 0).then(|| open(&mut self.logs, &self.stem, LOGS)).transpose()?;
        let journal = open(&mut self.journal, &self.stem, JOURNAL)?;
        let locked = logs.filter(|_| is_shared);
        if let Some(logs) = locked {
            // A long log takes several writes, between which no other worker may append.
            if longest_log > WRITE_BYTES { logs.lock() } else { logs.lock_shared() }?;
        }
        if let Some(logs) = logs {
            append(logs, entries.iter().map(|entry| &entry.log[..]))?;
        }
        append(journal, entries.iter().map(|entry| &entry.journal[..]))?;
        // Unlocking commits the pod's files, so both share one commit.
        locked.map_or(Ok(()), File::unlock)?;
        logs.map_or(Ok(()), File::sync_all)?;
        journal.sync_all()
    }
}

fn open<'a>(slot: &'a mut Option<File>, stem: &str, suffix: &str) -> io::Result<&'a File> {
    let create = || File::options().append(true).create(true).open(format!("{SUBMISSION}/{stem}{suffix}"));
    let file = slot.take().map_or_else(create, Ok)?;
    Ok(slot.insert(file))
}

/// Writes whole records. The line break before them ends what a writer that was killed has left.
fn append<'a>(mut file: &File, records: impl Iterator<Item = &'a [u8]>) -> io::Result<()> {
    let mut records = records.filter(|record| !record.is_empty()).peekable();
    while records.peek().is_some() {
        let mut bytes = vec![b'\n'];
        while let Some(record) = records.next_if(|_| bytes.len() < WRITE_BYTES) {
            bytes.extend(record);
        }
        file.write_all(&bytes)?;
    }
    Ok(())
}
