//! The journal in which workers, and the batches of a Job, record how their tasks have ended.
//!
//! Each task that ends adds the line `>HUNDREDTHS,WHAT,SUFFIX,BASE64:KEY:END:`. A line may be repeated, or cut short.
//! The line before it is `+FACTS`, which release 0.3.0 neither writes nor reads. It ends in `,CHECKSUM`, except in release 0.4.0, and a line that
//! differs from its [`checksum`] is no record.
//!
//! | `WHAT` | `END` | `BASE64` |
//! |---|---|---|
//! | `packed` | `ok` | The result: the file `{output}SUFFIX` |
//! | `stored` | `ok` | Empty. The result is in the task's directory |
//! | An exit code, `late`, `empty`, `misplaced`, `memory`, `outgrown` or `unfinished` | The attempt, from 0 | The end of the log |

use crate::digits::decode;
use crate::facts::Facts;
use std::time::Duration;

/// One attempt of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The task's key.
    pub key: String,
    /// How long its command ran.
    pub took: Duration,
    /// Its result, or why it has none.
    pub end: End,
    /// `None` in a journal of release 0.3.0.
    pub facts: Option<Facts>,
}

/// How an attempt has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The result is one small file, and is in the journal.
    Packed {
        /// What follows `{output}` in its name.
        suffix: String,
        /// Its bytes.
        content: Vec<u8>,
    },
    /// The result is in the task's directory.
    Stored,
    /// There is no result.
    Failed(Failure),
}

/// An attempt without a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Why.
    pub cause: Cause,
    /// From 0.
    pub attempt: u32,
    /// The end of its log.
    pub log: Vec<u8>,
}

/// Why an attempt has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The command's exit code, or 128 plus its signal.
    Exit(u8),
    /// It has exceeded `--timeout`.
    Timeout,
    /// It wrote nothing to `{output}`.
    NoOutput,
    /// Standard output is the result and is empty, but the working directory has new files.
    Misplaced,
    /// The kernel has killed one of its processes for lack of memory.
    Memory,
    /// The same, in a worker that is not of the largest size. The attempt is made again, and the peak in its facts is that size.
    Outgrown,
    /// A background process has outlasted the command.
    Unfinished,
}

/// What a journal calls the causes other than an exit code.
const CAUSES: [(Cause, &str); 6] = [
    (Cause::Timeout, "late"),
    (Cause::NoOutput, "empty"),
    (Cause::Misplaced, "misplaced"),
    (Cause::Memory, "memory"),
    (Cause::Outgrown, "outgrown"),
    (Cause::Unfinished, "unfinished"),
];

impl Cause {
    /// As in a journal.
    pub fn word(self) -> String {
        match self {
            Self::Exit(code) => code.to_string(),
            _ => CAUSES.iter().filter(|(cause, _)| *cause == self).map(|(_, word)| *word).collect(),
        }
    }

    /// The reverse of [`Self::word`].
    pub fn parse(word: &str) -> Option<Self> {
        let named = CAUSES.iter().find(|(_, own)| *own == word).map(|(cause, _)| *cause);
        named.or_else(|| word.parse().ok().map(Self::Exit))
    }

    /// The sentence for users.
    pub fn message(self) -> String {
        match self {
            Self::Exit(137) => "killed, perhaps for lack of memory (exit code 137)".into(),
            Self::Exit(code) => format!("Error (exit code {code})"),
            Self::Timeout => "timed out".into(),
            Self::NoOutput => "the command wrote nothing to its {output}".into(),
            Self::Misplaced => "the command printed nothing, and its new files would be lost; write them to {output}".into(),
            Self::Memory => "a process ran out of memory and was killed".into(),
            Self::Outgrown => "it ran out of memory, and runs again with more".into(),
            Self::Unfinished => {
                "a background process was still running after 10 s; end the command with wait, or kill the process".into()
            }
        }
    }
}

/// The fields of [`Facts`], which the checksum follows.
const FACTS_FIELDS: usize = 5;

/// Of a record's line, without its line break. It is 64-bit FNV-1a, since the program can use no crate.
pub fn checksum(line: &[u8]) -> String {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    format!("{:016x}", line.iter().fold(0xcbf2_9ce4_8422_2325, step))
}

/// Divides a journal into lines, each with the facts before it, and reads their records. It leaves out what is still being
/// written at the end.
pub fn entries(journal: &[u8]) -> impl Iterator<Item = (&[u8], Option<Record>)> {
    let mut rest = journal;
    std::iter::from_fn(move || {
        let mut lines = rest.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n"));
        let first = lines.next()?;
        let second = if first.starts_with(b"+") { Some(lines.next()?) } else { None };
        let Some(second) = second.filter(|line| line.starts_with(b">")) else {
            return Some((rest.split_off(..first.len())?, Record::parse(first.trim_ascii_end())));
        };
        let facts = str::from_utf8(first[1..].trim_ascii_end()).ok().and_then(Facts::parse);
        let line = second.trim_ascii_end();
        let stated = first.trim_ascii_end().split(|byte| *byte == b',').nth(FACTS_FIELDS);
        let is_intact = stated.is_none_or(|stated| stated == checksum(line).as_bytes());
        let record = Record::parse(line).filter(|_| is_intact).map(|record| Record { facts, ..record });
        Some((rest.split_off(..first.len() + second.len())?, record))
    })
}

/// The key, the attempt and the text of each log in a batch's file of logs. Each is a line `>KEY ATTEMPT`, base64, and `<`.
/// An empty log may be left out, and one may be repeated or cut short.
pub fn logs(file: &[u8]) -> impl Iterator<Item = (&str, u32, Vec<u8>)> {
    file.split(|byte| *byte == b'>').filter_map(|entry| {
        let (head, digits) = str::from_utf8(entry).ok()?.trim_end().strip_suffix('<')?.split_once('\n')?;
        let (key, attempt) = head.split_once(' ')?;
        Some((key, attempt.parse().ok()?, decode(&digits.replace('\n', ""))?))
    })
}

impl Record {
    /// Whether it is no end of an attempt, since that is [made again](Cause::Outgrown).
    pub fn is_outgrown(&self) -> bool {
        matches!(&self.end, End::Failed(failure) if failure.cause == Cause::Outgrown)
    }

    /// `None` unless the line is whole.
    fn parse(line: &[u8]) -> Option<Self> {
        let line = str::from_utf8(line).ok()?.strip_prefix('>')?.strip_suffix(':')?;
        let [fields, key, end] = line.split(':').collect::<Vec<_>>().try_into().ok()?;
        let [hundredths, what, suffix, digits] = fields.split(',').collect::<Vec<_>>().try_into().ok()?;
        let bytes = decode(&digits.replace(' ', ""))?;
        let is_name = !suffix.contains(['/', '\0']);
        let end = match (what, end) {
            ("packed", "ok") if is_name => End::Packed { suffix: suffix.into(), content: bytes },
            ("stored", "ok") => End::Stored,
            _ => End::Failed(Failure { cause: Cause::parse(what)?, attempt: end.parse().ok()?, log: bytes }),
        };
        Some(Self {
            key: key.into(),
            took: Duration::from_millis(hundredths.parse().ok()?) * 10,
            end,
            facts: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_line_counts() {
        let line = b">150,packed,.txt,aGVs bG8=:key:ok:";
        let end = End::Packed { suffix: ".txt".into(), content: b"hello".into() };
        assert_eq!(
            Record::parse(line),
            Some(Record { key: "key".into(), took: Duration::from_millis(1500), end, facts: None })
        );
        for cut in 1..line.len() {
            assert_eq!((Record::parse(&line[..cut]), Record::parse(&line[cut..])), (None, None), "{cut}");
        }
        assert_eq!(Record::parse(b">1,packed,/../x,:key:ok:"), None);
    }

    #[test]
    fn facts_stay_with_their_record_wherever_a_read_ends() {
        let journal = b">1,stored,,:old:ok:\n\n+1,0,,,cut\n+1,0,7,e,pc1\n>1,stored,,:new:ok:\n";
        for end in 0..=journal.len() {
            let read: usize = entries(&journal[..end]).map(|(bytes, _)| bytes.len()).sum();
            let records =
                entries(&journal[..end]).chain(entries(&journal[read..])).filter_map(|(_, record)| record);
            let nodes: Vec<_> = records.map(|record| Some(record.facts?.node)).collect();
            assert_eq!(nodes, [None, Some("pc1".into())], "{end}");
        }
    }

    #[test]
    fn fuzz_journals() {
        let seeds = [
            ">150,packed,.txt,aGVs bG8=:key:ok:\n+1,0,7,e,pc1\n>1,stored,,:new:ok:\n",
            "+1,2,,mp,pc2\n>0,late,,bm8=:key:2:\n>key 0\nbm8=\n<\n",
        ];
        gaggle_fuzz::run(seeds, |journal| {
            let records = |part| entries(part).filter_map(|(_, record)| record);
            let first = &journal[..journal.len() / 2];
            let read: usize = entries(first).map(|(bytes, _)| bytes.len()).sum();
            assert!(records(first).chain(records(&journal[read..])).eq(records(journal)));
            logs(journal).for_each(drop);
        });
    }

    #[test]
    fn a_failure_has_its_cause_attempt_and_log() {
        for (what, cause) in [("3", Cause::Exit(3)), ("late", Cause::Timeout), ("empty", Cause::NoOutput)] {
            let record = Record::parse(format!(">0,{what},,bm8=:key:2:").as_bytes()).unwrap();
            assert_eq!(record.end, End::Failed(Failure { cause, attempt: 2, log: b"no".into() }));
        }
    }
}
