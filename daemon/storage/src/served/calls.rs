//! Typed requests to a source. A source is a user's program, so its replies are checked.

use gaggle_base::served::{Answer, Attributes, CHUNK_BYTES, Failure, PAGE, Reply, Request, Version};
use gaggle_sched::storage::{MAX_FILES, MAX_NAME_BYTES};
use serde_bytes::ByteBuf;

/// A way to a source.
pub(crate) trait Ask: Sync {
    fn ask(&self, request: Request) -> impl Future<Output = Answer> + Send;
}

fn malformed() -> Failure {
    Failure::Unavailable("its source sent a malformed answer".into())
}

pub(crate) async fn stat(source: &impl Ask, path: &[u8]) -> Result<Attributes, Failure> {
    match source.ask(Request::Stat { path: ByteBuf::from(path) }).await? {
        Reply::Attributes(attributes) if i64::try_from(attributes.size).is_ok() => Ok(attributes),
        _ => Err(malformed()),
    }
}

/// All entries of a directory, sorted.
pub(crate) async fn list(source: &impl Ask, path: &[u8]) -> Result<Vec<(ByteBuf, Attributes)>, Failure> {
    let is_name = |name: &[u8]| {
        !matches!(name, b"" | b"." | b"..")
            && name.len() <= MAX_NAME_BYTES
            && !name.iter().any(|byte| matches!(byte, b'/' | 0))
    };
    let mut entries: Vec<(ByteBuf, Attributes)> = Vec::new();
    while entries.len() <= MAX_FILES {
        let after = entries.last().map(|(name, _)| name.clone()).unwrap_or_default();
        let page = match source.ask(Request::List { path: ByteBuf::from(path), after }).await? {
            Reply::Entries(page) if page.iter().all(|(name, _)| is_name(name)) => page,
            _ => return Err(malformed()),
        };
        let is_last = page.len() < PAGE;
        entries.extend(page);
        if is_last {
            return Ok(entries);
        }
    }
    Err(Failure::Unavailable(format!("a directory has more than {MAX_FILES} entries; split it")))
}

/// The bytes from `offset` up to `end`, or up to the end of the offset's chunk if that comes first.
pub(crate) async fn read(
    source: &impl Ask,
    path: &[u8],
    version: Version,
    offset: u64,
    end: u64,
) -> Result<Vec<u8>, Failure> {
    let length = (end - offset).min(CHUNK_BYTES - offset % CHUNK_BYTES) as u32;
    match source.ask(Request::Read { path: ByteBuf::from(path), version, offset, length }).await? {
        Reply::Bytes(bytes) if bytes.len() == length as usize => Ok(bytes.into_vec()),
        _ => Err(malformed()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::executor::block_on;
    use gaggle_base::served::{decode, encode};
    use std::path::Path;

    /// A source that always sends these bytes.
    struct Sends<'a>(&'a [u8]);

    impl Ask for Sends<'_> {
        async fn ask(&self, _: Request) -> Answer {
            decode(self.0).map_err(|_| malformed())?
        }
    }

    #[test]
    fn fuzz_served_answers() {
        let entry = |name: &str| (ByteBuf::from(name), Attributes::default());
        let seeds: [Answer; 6] = [
            Ok(Reply::Attributes(Attributes { size: u64::MAX, ..Attributes::default() })),
            Ok(Reply::Entries(vec![entry("a"), entry(".b")])),
            Ok(Reply::Entries(vec![entry("a/..")])),
            Ok(Reply::Bytes(ByteBuf::from("abc"))),
            Ok(Reply::Sent(true)),
            Err(Failure::Unavailable("why".into())),
        ];
        gaggle_fuzz::run(seeds.map(|answer| encode(&answer).unwrap()), |bytes| {
            let source = Sends(bytes);
            if let Ok(attributes) = block_on(stat(&source, b"f")) {
                assert!(attributes.size.cast_signed() >= 0);
            }
            for (name, _) in block_on(list(&source, b"")).unwrap_or_default() {
                let path = gaggle_base::platform::to_path(&name);
                assert_eq!(path.file_name().map(Path::new), Some(path.as_path()));
            }
            if let Ok(bytes) = block_on(read(&source, b"f", Version::default(), 0, 3)) {
                assert_eq!(bytes.len(), 3);
            }
        });
    }
}
