//! What the program writes into journals and logs, the library reads.

#[allow(unreachable_pub, dead_code)]
#[path = "../../program/record.rs"]
mod writer;

use gaggle_worker::facts::Mark;
use gaggle_worker::journal::{self, Cause, End, Failure};
use std::time::Duration;

const TOOK: Duration = Duration::from_millis(1230);

fn encode(end: writer::End, log: &[u8]) -> writer::Entry {
    let marks = &[Mark::WroteErrors, Mark::Silent];
    writer::Record { key: "key", attempt: 2, node: "pc1", took: TOOK, peak_bytes: Some(7), marks, end, log }
        .encode()
}

fn read(entry: &writer::Entry) -> journal::Record {
    let [record] =
        Vec::from_iter(journal::entries(&entry.journal).map(|(_, record)| record)).try_into().unwrap();
    record.unwrap()
}

#[test]
fn a_result_keeps_its_bytes_and_facts() {
    for length in [0, 1, 2, 3, 256] {
        let content = Vec::from_iter((0..=255).rev().take(length));
        let entry = encode(writer::End::Packed { suffix: ".txt".into(), content: content.clone() }, b"");
        assert!(entry.failure.is_none() && entry.log.is_empty());
        assert_eq!(crate::digits::decode(&crate::digits::encode(&content)).as_ref(), Some(&content));
        assert_eq!(read(&entry).end, End::Packed { suffix: ".txt".into(), content });
    }
    let record = read(&encode(writer::End::Stored, b"said"));
    assert_eq!((&*record.key, record.took, record.end), ("key", TOOK, End::Stored));
    let facts = record.facts.unwrap();
    assert_eq!((facts.took, facts.attempt, facts.peak_bytes, &*facts.node), (TOOK, 2, Some(7), "pc1"));
    assert!(facts.has(Mark::WroteErrors) && facts.has(Mark::Silent) && !facts.has(Mark::LostProcess));
}

#[test]
fn a_failure_keeps_its_cause_and_log() {
    let log = Vec::from_iter((0..=255).cycle().take(5000));
    for cause in
        [Cause::Exit(3), Cause::Timeout, Cause::NoOutput, Cause::Misplaced, Cause::Memory, Cause::Unfinished]
    {
        let entry = encode(writer::End::Failed(cause), &log);
        assert_eq!(entry.failure, Some(cause));
        assert_eq!(read(&entry).end, End::Failed(Failure { cause, attempt: 2, log: log[2000..].into() }));
        assert_eq!(Vec::from_iter(journal::logs(&entry.log)), [("key", 2, log.clone())]);
    }
}

#[test]
fn an_edited_result_is_no_record() {
    let entry = encode(writer::End::Packed { suffix: String::new(), content: b"yes".into() }, b"");
    let edited = String::from_utf8(entry.journal).unwrap().replace("eWVz", "bm8h");
    assert_eq!(Vec::from_iter(journal::entries(edited.as_bytes()).map(|(_, record)| record)), [None]);
}
