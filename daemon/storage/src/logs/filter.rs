//! The stored form of a log, where each line starts with a timestamp and a space, and the options of `kubectl logs`
//! applied to it. Pure.

use gaggle_base::pods::LogOptions;
use k8s_openapi::jiff::Timestamp;

const MAX_STAMP_BYTES: usize = 40;

fn parse_stamp(stamp: &[u8]) -> Option<Timestamp> {
    std::str::from_utf8(stamp).ok()?.trim_end().parse().ok()
}

/// Docker splits a long line into messages and stamps each one. This removes the stamps inside a line.
#[derive(Default)]
pub(crate) struct Joiner {
    in_line: bool,
}

impl Joiner {
    pub(super) fn feed(&mut self, mut message: Vec<u8>) -> Vec<u8> {
        if self.in_line
            && let Some(space) = message.iter().take(MAX_STAMP_BYTES).position(|byte| *byte == b' ')
            && parse_stamp(&message[..space]).is_some()
        {
            message.drain(..=space);
        }
        self.in_line = message.last().map_or(self.in_line, |last| *last != b'\n');
        message
    }
}

pub(crate) struct Filter {
    timestamps: bool,
    since_s: Option<i64>,
    lines_to_skip: u64,
    bytes_left: u64,
    /// The start of the current line, until its stamp is complete.
    stamp: Vec<u8>,
    /// Whether the current line is shown, once its stamp is complete.
    shown: Option<bool>,
}

impl Filter {
    /// `lines` is the log's length. It matters only with `tail_lines`.
    pub(super) fn new(options: &LogOptions, lines: u64, now: Timestamp) -> Self {
        let since_time = options.since_time.as_ref().and_then(|time| parse_stamp(time.as_bytes()));
        let ago = options.since_seconds.map(|seconds| now.as_second().saturating_sub_unsigned(seconds));
        Self {
            timestamps: options.timestamps,
            since_s: ago.or(since_time.map(Timestamp::as_second)),
            lines_to_skip: options.tail_lines.map_or(0, |tail| lines.saturating_sub(tail)),
            bytes_left: options.limit_bytes.unwrap_or(u64::MAX),
            stamp: Vec::new(),
            shown: None,
        }
    }

    pub(super) fn feed(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        for part in chunk.split_inclusive(|byte| *byte == b'\n') {
            let mut text = part;
            while self.shown.is_none()
                && let Some(byte) = text.split_off_first()
            {
                self.stamp.push(*byte);
                if byte.is_ascii_whitespace() || self.stamp.len() == MAX_STAMP_BYTES {
                    self.start_line(&mut out);
                }
            }
            if self.shown == Some(true) {
                out.extend_from_slice(text);
            }
            if part.ends_with(b"\n") {
                (self.shown, self.lines_to_skip) = (None, self.lines_to_skip.saturating_sub(1));
            }
        }
        out.truncate(usize::try_from(self.bytes_left).unwrap_or(usize::MAX));
        self.bytes_left -= out.len() as u64;
        out
    }

    fn start_line(&mut self, out: &mut Vec<u8>) {
        let time = parse_stamp(&self.stamp);
        let shown = self.lines_to_skip == 0
            && time.zip(self.since_s).is_none_or(|(time, since)| time.as_second() >= since);
        if shown && (self.timestamps || time.is_none()) {
            out.extend_from_slice(&self.stamp);
        }
        self.stamp.clear();
        self.shown = Some(shown);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_apply_however_the_log_is_chunked() {
        let mut joiner = Joiner::default();
        let messages = [(1, "one\n"), (2, "long "), (2, "line\n"), (3, "\n"), (4, "no end")];
        let stamped = messages.map(|(second, text)| format!("1970-01-01T00:00:0{second}.000000000Z {text}"));
        let log: Vec<u8> = stamped.iter().flat_map(|message| joiner.feed(message.clone().into())).collect();
        let all = LogOptions::default;
        for (options, expected) in [
            (all(), "one\nlong line\n\nno end"),
            (LogOptions { tail_lines: Some(2), ..all() }, "\nno end"),
            (LogOptions { tail_lines: Some(0), ..all() }, ""),
            (LogOptions { tail_lines: Some(1), timestamps: true, ..all() }, &stamped[4]),
            (LogOptions { since_seconds: Some(8), limit_bytes: Some(6), ..all() }, "long l"),
            (LogOptions { since_time: Some("1970-01-01T00:00:04Z".into()), ..all() }, "no end"),
        ] {
            for size in 1..=log.len() {
                let mut filter = Filter::new(&options, 4, Timestamp::from_second(10).unwrap());
                let shown: Vec<u8> = log.chunks(size).flat_map(|chunk| filter.feed(chunk)).collect();
                assert_eq!(String::from_utf8_lossy(&shown), expected, "{options:?} in chunks of {size}");
            }
        }
    }
}
