//! The store on Kubernetes: claims. Uploads and downloads are verified by SHA-256, and continue where a lost connection left them.

use super::interface::{Deferred, Gate, Location, Store, Trees};
use crate::cluster::{Error, Helper, Request};
use crate::event::{Activity, Event};
use crate::manifest::script::VOLUMES_DIRECTORY;
use crate::plan::digest;
use anyhow::{Context, Result, anyhow, ensure};
use async_trait::async_trait;
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_base::listing::{Entry, Kind, escape};
use gaggle_base::platform::to_bytes;
use gaggle_client_base::platform::is_executable;
use gaggle_client_base::volume::content::{set_sha256, sha256, sha256_of};
use gaggle_client_base::volume::{Local, PARALLEL, Progress, below, is_unchanged, path_of, printable};
use indicatif::ProgressBar;
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Cursor, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::rc::Rc;
use std::time::{SystemTime, UNIX_EPOCH};

const FILES_PER_REQUEST: usize = 100;
/// A listing fails if a task removes a directory meanwhile, and an upload if it continued a damaged one.
const ATTEMPTS: usize = 3;
const NANOSECONDS: i64 = 1_000_000_000;

pub(crate) struct Claims<'a>(pub &'a Helper<'a>);

/// What an uploaded file must be like.
struct Expected {
    size: u64,
    sha256: String,
    mode: u16,
    mtime: i64,
}

#[async_trait(?Send)]
impl Store for Claims<'_> {
    async fn mount(&self, volumes: BTreeSet<&str>) -> Result<()> {
        self.0.start(volumes).await.map(drop)
    }

    async fn is_writable(&self) -> Result<bool> {
        Ok(true)
    }

    async fn list(&self, at: &Location, depth: u32) -> Result<Vec<Entry>> {
        let list = || self.ask(at, self.request("list", at).number(depth.min(u16::MAX.into())));
        let mut listing = list().await;
        for _ in 1..ATTEMPTS {
            if listing.as_ref().is_err_and(|error| matches!(error.downcast_ref(), Some(Error::Failed(_)))) {
                listing = list().await;
            }
        }
        let entries = parse_listing(&listing?, &self.path(at));
        entries.with_context(|| format!("the image's `stat` gave an unexpected listing of {at}"))
    }

    async fn complete(&self, at: &Location, entries: &mut [Entry]) -> Result<()> {
        let events = self.0.api.events;
        let mut open: Vec<_> =
            entries.iter_mut().filter(|entry| matches!(entry.kind, Kind::File | Kind::Symlink)).collect();
        let counting = Activity::Counting { verb: "checking", noun: "stored files", total: open.len() };
        let shown = (open.len() > FILES_PER_REQUEST).then(|| events.begin(counting));
        for entries in open.chunks_mut(FILES_PER_REQUEST) {
            let answer = self.ask(at, self.about("complete_all", at, entries.iter().map(|it| &**it))).await?;
            let lines: Vec<_> =
                answer.split(|byte| *byte == 0).filter_map(|line| line.strip_suffix(b"\n")).collect();
            ensure!(lines.len() == entries.len(), "the helper pod gave an unexpected answer for {at}");
            for (entry, line) in entries.iter_mut().zip(lines) {
                set_sha256(entry, escape(line).trim_end_matches("  -"));
                entry.target = (entry.kind == Kind::Symlink).then(|| escape(line));
            }
            shown.iter().for_each(|_| events.send(Event::Counted(entries.len())));
        }
        Ok(())
    }

    /// Hashes of size, modification time and change time. Reading a whole dataset at each run would take too long.
    async fn versions(&self, at: &Location, entries: &[Entry]) -> Result<Vec<String>> {
        let mut versions = Vec::new();
        for entries in entries.chunks(FILES_PER_REQUEST) {
            let answer = self.ask(at, self.about("stamp_all", at, entries.iter())).await?;
            versions.extend(answer.split_inclusive(|byte| *byte == b'\n').map(|line| digest([line])));
        }
        ensure!(versions.len() == entries.len(), "the helper pod gave an unexpected answer for {at}");
        Ok(versions)
    }

    async fn read(&self, at: &Location, part: Option<Range<u64>>) -> Result<Vec<u8>> {
        let numbers = part.map_or(vec![0], |part| vec![part.start, part.end - part.start]);
        self.ask(at, numbers.into_iter().fold(self.request("get", at), Request::number)).await
    }

    async fn download(&self, at: &Location, entry: &Entry, to: &mut dyn Write) -> Result<()> {
        let mut to = Hashing { to, hasher: Sha256::new(), written: 0 };
        let received = self.0.with_shell(async |shell| {
            shell.call(&self.request("get", at).number(to.written), &mut io::empty(), &mut to).await
        });
        received.await?;
        let is_same = sha256_of(entry) == Some(&format!("{:x}", to.hasher.finalize()));
        ensure!(is_same, "it changed while it was read; repeat the command");
        Ok(to.to.flush()?)
    }

    async fn write(&self, at: &Location, content: Vec<u8>) -> Result<()> {
        let sha256 = format!("{:x}", Sha256::digest(&content));
        let expected =
            Expected { size: content.len() as u64, sha256, mode: 0o666, mtime: seconds(SystemTime::now()) };
        let written = self.put(at, &expected, &mut Cursor::new(content), &ProgressBar::hidden()).await;
        written.map(drop).with_context(|| format!("cannot write {at}"))
    }

    async fn link(&self, at: &Location, target: &[u8]) -> Result<()> {
        self.ask(at, Request::new("link").arg(target).arg(self.path(at))).await.map(drop)
    }

    async fn remove(&self, at: &Location) -> Result<()> {
        self.ask(at, self.request("remove", at)).await.map(drop)
    }

    async fn upload<'s>(
        &'s self,
        trees: Trees,
        progress: Rc<Progress>,
        _: Rc<dyn Gate + 's>,
    ) -> Result<Deferred<'s>> {
        let trees = trees.others.iter().chain(&trees.inputs);
        let files = trees.flat_map(|(top, files)| files.iter().map(move |file| (top, file)));
        let sizes = files.clone().map(|(_, file)| &file.metadata).filter(|file| file.is_file());
        progress.bar.inc_length(sizes.map(|file| file.len()).sum());
        let uploads = stream::iter(files).map(Ok).try_for_each_concurrent(PARALLEL, async |(top, file)| {
            let sent = self.upload_one(&top.join(&file.relative), file, &progress).await;
            sent.with_context(|| format!("cannot copy {}", printable(&file.source)))
        });
        uploads.await.map(|()| (Vec::new(), stream::empty().boxed_local()))
    }
}

impl Claims<'_> {
    /// Absolute in a claim of inputs. Otherwise it begins with a dot, so that no program takes it for an option.
    fn path(&self, Location { volume, path }: &Location) -> Vec<u8> {
        let root =
            if volume == self.0.volume() { ".".into() } else { format!("{VOLUMES_DIRECTORY}/{volume}") };
        to_bytes(&below(root.as_ref(), path)).into_owned()
    }

    fn request(&self, command: &str, at: &Location) -> Request {
        Request::new(command).arg(self.path(at))
    }

    async fn ask(&self, at: &Location, request: Request) -> Result<Vec<u8>> {
        self.0.ask(&request).await.with_context(|| format!("cannot access {at}"))
    }

    fn about<'e>(&self, command: &str, at: &Location, all: impl Iterator<Item = &'e Entry>) -> Request {
        all.map(|entry| self.path(&at.join(path_of(&entry.path)))).fold(Request::new(command), Request::arg)
    }

    async fn upload_one(&self, at: &Location, local: &Local, progress: &Progress) -> Result<()> {
        let Local { source, metadata, .. } = local;
        progress.bar.set_message(printable(source));
        if metadata.is_dir() {
            return self.ask(at, self.request("mkdir -p", at)).await.map(drop);
        } else if metadata.is_symlink() {
            return self.link(at, &to_bytes(&fs::read_link(source)?)).await;
        } else if !metadata.is_file() {
            progress.unsupported(&printable(source));
            return Ok(());
        }
        let size = metadata.len();
        let mode = if is_executable(metadata) { 0o777 } else { 0o666 };
        let mtime = seconds(metadata.modified()?);
        let mut present = self.list(at, 0).await?;
        present.retain(|it| it.kind == Kind::File && it.size == size && it.mode & 0o100 == mode & 0o100);
        // The path has the hash of the content, so only an edit in the claim could make the two differ.
        if present.iter().any(|entry| entry.mtime_ns / NANOSECONDS == mtime) {
            progress.skipped(size);
            return Ok(());
        }
        let file = File::open(source)?;
        let sha256 = tokio::task::spawn_blocking(|| sha256(file)).await??;
        ensure!(is_unchanged(source, metadata), "it changed while it was read; repeat the command");
        self.complete(at, &mut present).await?;
        if present.iter().any(|entry| sha256_of(entry) == Some(&sha256)) {
            progress.skipped(size);
        } else {
            let expected = Expected { size, sha256, mode, mtime };
            progress.copied(self.put(at, &expected, &mut File::open(source)?, &progress.bar).await?);
        }
        Ok(())
    }

    /// Continues a partial file, and renames it into place. Returns how many bytes that lacked.
    async fn put(
        &self,
        at: &Location,
        expected: &Expected,
        content: &mut (impl Read + Seek),
        bar: &ProgressBar,
    ) -> Result<u64> {
        let Expected { size, sha256, mode, mtime } = expected;
        let path = self.path(at);
        let partial = format!("./partial/{}", digest([&path[..], sha256.as_bytes()]));
        let mut first_offset = *size;
        let mut shown = 0;
        let mut failure = None;
        for _ in 0..ATTEMPTS {
            let sent = self.0.with_shell(async |shell| {
                let mut answer = Vec::new();
                let list = Request::new("list").arg(&partial).number(0);
                shell.call(&list, &mut io::empty(), &mut answer).await?;
                let begun = parse_listing(&answer, partial.as_bytes()).and_then(|mut entries| entries.pop());
                let offset = begun.map_or(0, |entry| entry.size.min(*size));
                first_offset = first_offset.min(offset);
                content.seek(SeekFrom::Start(offset))?;
                let request =
                    Request::new("put").arg(&partial).number(offset).number(size - offset).arg(sha256);
                let request = request.arg(format!("{mode:o}")).number(mtime).arg(&path);
                let mut body = Body { content: &mut *content, offset, size: *size, bar, shown: &mut shown };
                answer.clear();
                shell.call(&request, &mut body, &mut answer).await?;
                Ok(answer.is_empty())
            });
            match sent.await {
                Ok(true) => return Ok(size - first_offset),
                Ok(false) => failure = None,
                // Another command may have finished the same file, and renamed it.
                Err(error) if matches!(error.downcast_ref(), Some(Error::Failed(_))) => failure = Some(error),
                Err(error) => return Err(error),
            }
        }
        let differs = "its copy has another hash; if it changed while it was read, repeat the command";
        Err(failure.unwrap_or_else(|| anyhow!(differs)))
    }
}

fn seconds(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |span| span.as_secs().cast_signed())
}

/// Exactly the bytes from `offset` to `size`: the helper would take any more for a request.
struct Body<'a> {
    content: &'a mut dyn Read,
    offset: u64,
    size: u64,
    bar: &'a ProgressBar,
    /// How far the bar has moved for this file, over all attempts.
    shown: &'a mut u64,
}

impl Read for Body<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = (&mut self.content).take(self.size - self.offset).read(buffer)?;
        if count == 0 && !buffer.is_empty() && self.offset < self.size {
            return Err(io::Error::other("it changed while it was read; repeat the command"));
        }
        self.offset += count as u64;
        self.bar.inc(self.offset.saturating_sub(*self.shown));
        *self.shown = self.offset.max(*self.shown);
        Ok(count)
    }
}

struct Hashing<'a> {
    to: &'a mut dyn Write,
    hasher: Sha256,
    written: u64,
}

impl Write for Hashing<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.to.write(bytes)?;
        self.hasher.update(&bytes[..count]);
        self.written += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

/// Reads records of the form `PATH//MODE SIZE MTIME\n`, where a path may have line breaks.
fn parse_listing(mut listing: &[u8], top: &[u8]) -> Option<Vec<Entry>> {
    let mut entries = Vec::new();
    while !listing.is_empty() {
        let (path, rest) = listing.split_at(listing.windows(2).position(|pair| pair == b"//")?);
        let (fields, rest) = rest.split_at(rest.iter().position(|byte| *byte == b'\n')?);
        listing = &rest[1..];
        let [mode, size, mtime] =
            str::from_utf8(&fields[2..]).ok()?.split(' ').collect::<Vec<_>>().try_into().ok()?;
        let mode = u16::from_str_radix(mode, 16).ok()?;
        let path = path.strip_prefix(top)?;
        let kind = match mode >> 12 {
            0o04 => Kind::Directory,
            0o10 => Kind::File,
            0o12 => Kind::Symlink,
            _ => Kind::Fifo,
        };
        entries.push(Entry {
            path: escape(path.strip_prefix(b"/").unwrap_or(path)),
            kind,
            size: if kind == Kind::Directory { 0 } else { size.parse().ok()? },
            mode: mode & 0o777,
            mtime_ns: mtime.parse::<i64>().ok()?.saturating_mul(NANOSECONDS),
            target: None,
            parts: Vec::new(),
        });
    }
    Some(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_pass_for_another_record() {
        let listing = b"./t//41ed 4096 1\n./t/a\n81a4 9 9//81ed 3 2\n./t/l//a1ff 1 3\n";
        let entries = parse_listing(listing, b"./t").unwrap();
        let seen: Vec<_> = entries.iter().map(|it| (it.path.as_str(), it.kind, it.size, it.mode)).collect();
        let expected = [
            ("", Kind::Directory, 0, 0o755),
            ("a%0A81a4 9 9", Kind::File, 3, 0o755),
            ("l", Kind::Symlink, 1, 0o777),
        ];
        assert_eq!(seen, expected);
        assert!(parse_listing(&listing[..listing.len() - 1], b"./t").is_none());
    }
}
