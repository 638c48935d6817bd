//! Logs by lines. Docker stores a long line as several entries, gives each a timestamp, and counts entries for `tail`.
//!
//! Timestamps are always requested, because Docker does not send an empty entry without one.

use super::Docker;
use crate::engine::{EngineError, LogQuery};
use bollard::container::LogOutput;
use bollard::query_parameters::LogsOptions;
use futures::stream::{BoxStream, StreamExt, TryStreamExt};

/// The most that Docker puts into one entry.
const ENTRY_BYTES: u64 = 16 << 10;
/// `2006-01-02T15:04:05.000000000Z` and a space.
const STAMP_BYTES: usize = 31;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Streams {
    Stdout,
    Both,
}

impl Docker {
    pub(super) fn log_lines(
        &self,
        id: &str,
        query: &LogQuery,
    ) -> BoxStream<'static, Result<Vec<u8>, EngineError>> {
        let (docker, id, query) = (self.clone(), id.to_owned(), query.clone());
        let opened = async move {
            let entries = match query.tail_lines {
                Some(lines) if lines > 0 => {
                    Some(entries_of_tail(lines, |entries| docker.measure(&id, entries)).await?)
                }
                all_or_none => all_or_none,
            };
            Ok::<_, EngineError>(docker.read_log(
                &id,
                &LogQuery { tail_lines: entries, ..query },
                Streams::Both,
            ))
        };
        futures::stream::once(opened).try_flatten().boxed()
    }

    /// `query.tail_lines` counts entries.
    pub(super) fn read_log(
        &self,
        id: &str,
        query: &LogQuery,
        streams: Streams,
    ) -> BoxStream<'static, Result<Vec<u8>, EngineError>> {
        let options = LogsOptions {
            follow: query.follow,
            stdout: true,
            stderr: streams == Streams::Both,
            since: query.since_s.and_then(|since| i32::try_from(since).ok()).unwrap_or_default(),
            timestamps: true,
            tail: query.tail_lines.map_or_else(|| "all".to_owned(), |lines| lines.to_string()),
            ..Default::default()
        };
        let mut lines = Lines { timestamps: query.timestamps, ..Lines::default() };
        let entries = self.client.logs(id, Some(options)).map_err(self.error_of());
        entries.map_ok(move |entry| lines.add(&entry)).boxed()
    }

    async fn measure(&self, id: &str, entries: u64) -> Result<Extent, EngineError> {
        let mut parts =
            self.read_log(id, &LogQuery { tail_lines: Some(entries), ..LogQuery::default() }, Streams::Both);
        let mut extent = Extent::default();
        while let Some(part) = parts.try_next().await? {
            extent.add(&part);
        }
        Ok(extent)
    }
}

/// The size of the end of a log.
#[derive(Default)]
struct Extent {
    ended_lines: u64,
    /// Bytes since the last newline.
    open: u64,
    /// How many entries end within a line, at most.
    splits: u64,
}

impl Extent {
    fn add(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.open = if byte == b'\n' { 0 } else { self.open + 1 };
            self.ended_lines += u64::from(byte == b'\n');
            self.splits += u64::from(self.open > 0 && self.open.is_multiple_of(ENTRY_BYTES));
        }
    }

    fn lines(&self) -> u64 {
        self.ended_lines + u64::from(self.open > 0)
    }
}

/// How many entries the last `lines` lines have. Without long lines this measures once.
async fn entries_of_tail<F>(lines: u64, measure: impl Fn(u64) -> F) -> Result<u64, EngineError>
where
    F: Future<Output = Result<Extent, EngineError>>,
{
    let (mut fitting, mut beyond) = (lines, lines.saturating_add(1));
    loop {
        let extent = measure(beyond).await?;
        if extent.lines() > lines {
            break;
        }
        if extent.lines() + extent.splits < beyond {
            // That was the whole log.
            return Ok(beyond - 1);
        }
        (fitting, beyond) = (beyond, beyond.saturating_mul(2));
    }
    while beyond - fitting > 1 {
        let middle = fitting.midpoint(beyond);
        match measure(middle).await?.lines() > lines {
            true => beyond = middle,
            false => fitting = middle,
        }
    }
    Ok(fitting)
}

/// Where a stream is after an entry.
#[derive(Clone, Copy, Default, PartialEq)]
enum Position {
    #[default]
    LineStart,
    /// After a full entry without a newline.
    InLongLine,
    /// After the last entry of a long line. The `local` driver of older engines leaves out its newline.
    LongLineEnd,
    /// After any other entry without a newline: the end of the stream, or of a long line that began before the tail.
    Unterminated,
}

/// Joins entries to lines.
#[derive(Default)]
struct Lines {
    timestamps: bool,
    /// Of standard output and standard error.
    positions: [Position; 2],
}

impl Lines {
    fn add(&mut self, entry: &LogOutput) -> Vec<u8> {
        let bytes: &[u8] = entry.as_ref();
        let stamped = bytes.split_at_checked(STAMP_BYTES).filter(|(stamp, _)| stamp.ends_with(b"Z "));
        let Some((stamp, mut text)) = stamped else { return bytes.to_vec() };
        let own = usize::from(matches!(entry, LogOutput::StdErr { .. }));
        let mut joined = Vec::new();
        for (stream, position) in self.positions.iter_mut().enumerate() {
            if *position == Position::LongLineEnd || (*position == Position::Unterminated && stream == own) {
                joined.push(b'\n');
                *position = Position::LineStart;
            }
        }
        if self.timestamps && self.positions[own] == Position::LineStart {
            joined.extend(stamp);
        }
        if let LogOutput::Console { .. } = entry {
            // A terminal's log comes by lines. All entries of a line have the same timestamp.
            while let Some(at) = text.windows(STAMP_BYTES).position(|window| window == stamp) {
                joined.extend(&text[..at]);
                text = &text[at + STAMP_BYTES..];
            }
        }
        joined.extend(text);
        self.positions[own] = match self.positions[own] {
            _ if text.ends_with(b"\n") => Position::LineStart,
            _ if text.len() as u64 >= ENTRY_BYTES => Position::InLongLine,
            Position::InLongLine => Position::LongLineEnd,
            _ => Position::Unterminated,
        };
        joined
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    const FULL: usize = ENTRY_BYTES as usize;
    const STAMP: &str = "2026-01-02T15:04:05.000000000Z ";

    #[test]
    fn long_lines_are_joined_whether_or_not_the_engine_ends_them() {
        let full = "x".repeat(FULL);
        let out = |text: &str| LogOutput::StdOut { message: format!("{STAMP}{text}").into() };
        let err = |text: &str| LogOutput::StdErr { message: format!("{STAMP}{text}").into() };
        for (end, timestamps) in [("\n", false), ("", false), ("\n", true), ("", true)] {
            let tail = out(&format!("tail{end}"));
            let entries = [tail.clone(), out(&full), out(end), out(&full), tail, err("error\n"), out("open")];
            let mut lines = Lines { timestamps, ..Lines::default() };
            let joined: Vec<_> = entries.iter().flat_map(|entry| lines.add(entry)).collect();
            let stamp = if timestamps { STAMP } else { "" };
            let wanted = ["tail", &full, &format!("{full}tail"), "error", "open"];
            assert!(joined == wanted.map(|line| format!("{stamp}{line}")).join("\n").into_bytes());
        }
    }

    #[test]
    fn a_tail_is_whole_lines_however_they_are_split() {
        for lengths in
            [&[][..], &[1, 0, 2], &[100_000], &[3, FULL, FULL - 1, 2 * FULL + 1, 0], &[FULL * 3, 5, FULL]]
        {
            let lines: Vec<_> =
                lengths.iter().map(|length| [vec![b'x'; *length], vec![b'\n']].concat()).collect();
            let entries: Vec<_> = lines.iter().flat_map(|line| line.chunks(FULL)).collect();
            let last = |count: u64| entries[entries.len().saturating_sub(count as usize)..].concat();
            for wanted in 1..=lines.len() + 1 {
                let measure = |count| {
                    let mut extent = Extent::default();
                    extent.add(&last(count));
                    std::future::ready(Ok(extent))
                };
                let count = entries_of_tail(wanted as u64, measure).now_or_never().unwrap().unwrap();
                assert!(
                    last(count) == lines[lines.len().saturating_sub(wanted)..].concat(),
                    "{wanted} of {lengths:?}"
                );
            }
        }
    }
}
