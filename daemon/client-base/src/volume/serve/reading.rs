//! Versions of local files, and reads that give the bytes of one version or none.

use crate::platform;
use gaggle_base::platform::{to_bytes, to_path};
use gaggle_base::served::{Answer, Attributes, CHUNK_BYTES, Failure, Mailbox, Reply, Request, Version};
use gaggle_sched::storage::Name;
use k8s_openapi::jiff::Timestamp;
use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::path::{Component, Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

/// Until then, another write could leave a file's times as they are. FAT keeps them in steps of two seconds.
const SETTLED_AFTER: Duration = Duration::from_secs(3);
const MAX_FRESH_VERSIONS: usize = 200_000;

/// What a source serves. The methods block, and their paths stay below the root.
pub trait Files: Send + Sync + 'static {
    /// Describes a file or directory.
    fn stat(&self, path: &Path) -> Result<Attributes, Failure>;

    /// A page of a directory's entries after this name, sorted.
    fn list(&self, path: &Path, after: &[u8]) -> Result<Vec<(Name, Attributes)>, Failure>;

    /// Opens the file anew, and returns it with its absolute path.
    fn open(&self, path: &Path) -> io::Result<(File, PathBuf)>;
}

/// A regular file's attributes now. It is opened, which makes an NFS client ask its server.
pub fn attributes_of(host: &OsStr, absolute: &Path) -> io::Result<Attributes> {
    Ok(stamp(host, absolute, &platform::open_without_waiting(absolute)?)?.attributes)
}

pub(super) struct Stamp {
    pub attributes: Attributes,
    /// The second of the last change, since 1970.
    changed: i64,
}

/// The version covers the change time, which no program can set. Equal times on two machines mean nothing, so it also
/// covers the host and the path.
pub(super) fn stamp(host: &OsStr, absolute: &Path, file: &File) -> io::Result<Stamp> {
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::new(ErrorKind::NotFound, "it is not a regular file"));
    }
    let (changed, state) = platform::lasting_change(file, &metadata)?.ok_or_else(|| {
        let why = "this system keeps no change times, so it cannot serve files in place; upload them instead";
        io::Error::new(ErrorKind::Unsupported, why)
    })?;
    let mut version = Version::default();
    let parts = [host.as_encoded_bytes(), &to_bytes(absolute), state.as_bytes()].join(&0);
    blake3::Hasher::new().update(&parts).finalize_xof().fill(&mut version.0);

    let attributes = Attributes {
        is_directory: false,
        is_executable: platform::is_executable(&metadata),
        size: metadata.len(),
        mtime_ns: nanoseconds(metadata.modified()?),
        version,
        is_fixed: false,
    };
    Ok(Stamp { attributes, changed })
}

/// Since 1970. Zero for a time that is centuries away.
pub(super) fn nanoseconds(time: SystemTime) -> i64 {
    Timestamp::try_from(time).ok().and_then(|time| time.as_nanosecond().try_into().ok()).unwrap_or_default()
}

/// An error that is not known to last makes the pod wait, since its program could take it for the end of the file.
pub(super) fn failure_of(error: io::Error) -> Failure {
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::InvalidFilename => Failure::NotFound,
        _ => Failure::Unavailable(format!("its source cannot read it: {error}")),
    }
}

#[cfg(target_os = "linux")]
fn send_descriptor(file: &File, to: &Mailbox) -> io::Result<()> {
    use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketAddrUnix, sendmsg_addr};
    let descriptors = [std::os::fd::AsFd::as_fd(file)];
    let mut space = [std::mem::MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));
    let address = SocketAddrUnix::new_abstract_name(to.name().as_bytes())?;
    let socket = std::os::unix::net::UnixDatagram::unbound()?;
    sendmsg_addr(socket, &address, &[io::IoSlice::new(&to.secret)], &mut control, SendFlags::DONTWAIT)?;
    Ok(())
}

/// Nodes run only on Linux.
#[cfg(not(target_os = "linux"))]
fn send_descriptor(_: &File, _: &Mailbox) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Answers requests for some files.
pub(super) struct Server<F> {
    files: F,
    host: std::ffi::OsString,
    /// When each version with a recent time was first asked for.
    fresh: Mutex<HashMap<Version, Instant>>,
}

fn relative(path: &[u8]) -> Result<PathBuf, Failure> {
    let path = to_path(path);
    let stays_inside = path.components().all(|part| matches!(part, Component::Normal(_)));
    if stays_inside { Ok(path) } else { Err(Failure::Denied) }
}

impl<F: Files> Server<F> {
    pub(super) fn new(files: F, host: &OsStr) -> Self {
        Self { files, host: host.into(), fresh: Mutex::default() }
    }

    /// Blocks.
    pub(super) fn answer(&self, request: Request) -> Answer {
        match request {
            Request::Stat { path } => self.files.stat(&relative(&path)?).map(Reply::Attributes),
            Request::List { path, after } => self.files.list(&relative(&path)?, &after).map(Reply::Entries),
            Request::Read { path, version, offset, length } if u64::from(length) <= CHUNK_BYTES => {
                self.read(&relative(&path)?, version, offset, length).map(|bytes| Reply::Bytes(bytes.into()))
            }
            Request::Send { path, version, to } => {
                Ok(Reply::Sent(send_descriptor(&self.open_settled(&relative(&path)?, version)?, &to).is_ok()))
            }
            _ => {
                Err(Failure::Unavailable("its source does not know this request; upgrade the client".into()))
            }
        }
    }

    fn read(&self, path: &Path, version: Version, offset: u64, length: u32) -> Result<Vec<u8>, Failure> {
        let mut file = self.open_settled(path, version)?;
        let mut bytes = vec![0; length as usize];
        let read = file.seek(SeekFrom::Start(offset)).and_then(|_| file.read_exact(&mut bytes));
        self.open_version(path, version)?;
        read.map(|()| bytes).map_err(failure_of)
    }

    fn open_settled(&self, path: &Path, version: Version) -> Result<File, Failure> {
        let (file, stamp) = self.open_version(path, version)?;
        if self.is_settled(&stamp) {
            Ok(file)
        } else {
            Err(Failure::Unavailable("it has just been written".into()))
        }
    }

    fn open_version(&self, path: &Path, version: Version) -> Result<(File, Stamp), Failure> {
        let opened = self.files.open(path).and_then(|(file, at)| Ok((stamp(&self.host, &at, &file)?, file)));
        match opened.map_err(failure_of) {
            Ok((stamp, file)) if stamp.attributes.version == version => Ok((file, stamp)),
            Ok(_) | Err(Failure::NotFound) => Err(Failure::Changed),
            Err(failure) => Err(failure),
        }
    }

    /// Whether any further write must give another version. A time in the future settles too, once it has been seen
    /// for long enough.
    fn is_settled(&self, stamp: &Stamp) -> bool {
        if Timestamp::now().as_second().saturating_sub(stamp.changed) > SETTLED_AFTER.as_secs().cast_signed()
        {
            return true;
        }
        let mut fresh = self.fresh.lock().unwrap_or_else(PoisonError::into_inner);
        if fresh.len() >= MAX_FRESH_VERSIONS {
            fresh.clear();
        }
        fresh.entry(stamp.attributes.version).or_insert_with(Instant::now).elapsed() >= SETTLED_AFTER
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::super::{Directory, NamedFile, NamedFiles};
    use super::*;
    use std::fs;
    use std::os::unix::fs::symlink;

    const HOST: &str = "pc";

    impl<F: Files> Server<F> {
        /// As if the file had been seen some seconds ago.
        fn settled_version(&self, path: &str) -> Version {
            let version = self.files.stat(path.as_ref()).unwrap().version;
            self.fresh.lock().unwrap().insert(version, Instant::now() - SETTLED_AFTER);
            version
        }

        fn names(&self, path: &str, after: &str) -> Vec<String> {
            let entries = self.files.list(path.as_ref(), after.as_bytes()).unwrap().into_iter();
            entries.map(|(name, _)| String::from_utf8_lossy(&name).into()).collect()
        }

        fn stat(&self, path: &str) -> Answer {
            self.answer(Request::Stat { path: Name::from(path) })
        }
    }

    fn server_of(dir: &Path) -> Server<Directory> {
        Server::new(Directory::open(HOST.as_ref(), dir, drop).unwrap(), HOST.as_ref())
    }

    /// Rewrites a file with its size and modification time. Returns once the kernel's clock has moved.
    fn forge(path: &Path, content: &str) {
        let version = || attributes_of(HOST.as_ref(), path).unwrap().version;
        let before = version();
        let modified = path.metadata().unwrap().modified().unwrap();
        while version() == before {
            fs::write(path, content).unwrap();
            File::open(path).unwrap().set_modified(modified).unwrap();
        }
    }

    #[test]
    fn a_version_is_read_only_while_it_exists() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("f");
        fs::write(&file, "first").unwrap();
        let server = server_of(dir.path());
        let read = |version| server.read("f".as_ref(), version, 1, 3);
        let first = server.settled_version("f");
        assert_eq!(read(first), Ok(b"irs".into()));
        forge(&file, "other");
        assert_eq!(read(first), Err(Failure::Changed));
        let second = server.settled_version("f");
        assert_eq!(read(second), Ok(b"the".into()));
        assert_ne!(attributes_of("laptop".as_ref(), &file).unwrap().version, second);
        fs::remove_file(&file).unwrap();
        assert_eq!(read(second), Err(Failure::Changed));
    }

    #[test]
    fn a_change_during_a_read_is_noticed() {
        struct Changing(Directory, PathBuf, Mutex<u32>);
        impl Files for Changing {
            fn stat(&self, path: &Path) -> Result<Attributes, Failure> {
                self.0.stat(path)
            }
            fn list(&self, path: &Path, after: &[u8]) -> Result<Vec<(Name, Attributes)>, Failure> {
                self.0.list(path, after)
            }
            fn open(&self, path: &Path) -> io::Result<(File, PathBuf)> {
                let mut opens = self.2.lock().unwrap();
                *opens += 1;
                if *opens == 2 {
                    forge(&self.1, "other");
                }
                Files::open(&self.0, path)
            }
        }
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("f");
        fs::write(&file, "first").unwrap();
        let server =
            Server::new(Changing(server_of(dir.path()).files, file, Mutex::default()), HOST.as_ref());
        assert_eq!(server.read("f".as_ref(), server.settled_version("f"), 0, 5), Err(Failure::Changed));
    }

    #[test]
    fn a_fresh_file_is_read_only_once_it_has_settled() {
        let dir = tempfile::tempdir().unwrap();
        let file = File::create(dir.path().join("f")).unwrap();
        file.set_modified(SystemTime::now() + Duration::from_secs(86_400)).unwrap();
        let server = server_of(dir.path());
        let version = server.files.stat("f".as_ref()).unwrap().version;
        assert!(matches!(server.read("f".as_ref(), version, 0, 0), Err(Failure::Unavailable(_))));
        assert_eq!(server.read("f".as_ref(), server.settled_version("f"), 0, 0), Ok(Vec::new()));
    }

    #[test]
    fn a_directory_serves_only_regular_files_below_it() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        fs::create_dir_all(at("data/sub")).unwrap();
        ["data/a", "data/sub/b", "other"].iter().for_each(|path| fs::write(at(path), path).unwrap());
        for (link, target) in
            [("inside", "sub/b"), ("outside", "../other"), ("loop", "."), ("up", ".."), ("gone", "x")]
        {
            symlink(target, at("data").join(link)).unwrap();
        }
        symlink(at("other"), at("data/absolute")).unwrap();
        nix::unistd::mkfifo(&at("data/pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        let (warn, warnings) = std::sync::mpsc::channel();
        let warn = move |warning| warn.send(warning).unwrap();
        let server = Server::new(Directory::open(HOST.as_ref(), &at("data"), warn).unwrap(), HOST.as_ref());
        assert_eq!(server.names("", ""), ["a", "inside", "sub"]);
        assert_eq!(server.names("", "a"), ["inside", "sub"]);
        assert_eq!(warnings.try_iter().count(), 6, "each is named once");
        for path in ["outside", "absolute", "pipe", "up/other", "../other", at("other").to_str().unwrap()] {
            assert_eq!(server.stat(path), Err(Failure::Denied), "{path}");
        }
        assert_eq!(server.stat("absent"), Err(Failure::NotFound));
        assert_eq!(
            server.read("inside".as_ref(), server.settled_version("inside"), 0, 4),
            Ok(b"data".into())
        );
    }

    #[test]
    fn the_files_of_an_unmounted_disk_are_awaited_and_not_absent() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        fs::create_dir(at("data")).unwrap();
        fs::write(at("data/f"), "").unwrap();
        let server = server_of(&at("data"));
        fs::rename(at("data"), at("disk")).unwrap();
        fs::create_dir(at("data")).unwrap();
        assert!(matches!(server.stat("f"), Err(Failure::Unavailable(_))));
        fs::rename(at("disk"), at("data")).unwrap();
        assert!(server.stat("f").is_ok());
        fs::remove_file(at("data/f")).unwrap();
        assert_eq!(server.stat("f"), Err(Failure::NotFound));
    }

    #[test]
    fn named_files_show_no_others() {
        let dir = tempfile::tempdir().unwrap();
        ["a", "b"].iter().for_each(|name| fs::write(dir.path().join(name), name).unwrap());
        let source = dir.path().join("a");
        let attributes = attributes_of(HOST.as_ref(), &source).unwrap();
        let named = |path: &str| NamedFile { path: path.into(), source: source.clone(), attributes };
        let files = NamedFiles::new(["1/x/a", "1.5/a", "2/a"].map(named).into());
        let server = Server::new(files, HOST.as_ref());
        assert_eq!(server.names("", ""), ["1", "1.5", "2"]);
        assert_eq!(server.names("", "1"), ["1.5", "2"]);
        assert_eq!(server.names("1", ""), ["x"]);
        assert_eq!(server.stat("2/b"), Err(Failure::NotFound));
        assert_eq!(server.stat("2/a"), Ok(Reply::Attributes(Attributes { is_fixed: true, ..attributes })));
        assert_eq!(server.read("2/a".as_ref(), server.settled_version("2/a"), 0, 1), Ok(b"a".into()));
    }

    #[test]
    fn fuzz_served_requests() {
        use gaggle_base::served::{decode, encode};
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        fs::create_dir_all(at("data/sub")).unwrap();
        fs::write(at("data/sub/f"), "in").unwrap();
        fs::write(at("x"), "outside").unwrap();
        symlink("../x", at("data/l")).unwrap();
        symlink("..", at("data/u")).unwrap();
        let server = server_of(&at("data"));
        let version = server.settled_version("sub/f");
        let seeds = [
            Request::Stat { path: Name::from("l") },
            Request::Stat { path: Name::from("sub/../../x") },
            Request::List { path: Name::from("u"), after: Name::from("a") },
            Request::List { path: Name::from("sub"), after: Name::from("a") },
            Request::Read { path: Name::from("sub/f"), version, offset: 1, length: 1 },
            Request::Send {
                path: Name::from("sub/f"),
                version,
                to: Mailbox { id: [1; 16], secret: [2; 16] },
            },
        ];
        gaggle_fuzz::run(seeds.map(|request| encode(&request).unwrap()), |bytes| {
            match decode(bytes).map(|request| server.answer(request)) {
                Ok(Ok(Reply::Attributes(attributes))) => assert!(attributes.size <= 2),
                Ok(Ok(Reply::Entries(entries))) => {
                    assert!(entries.iter().all(|(name, _)| **name == *b"sub" || **name == *b"f"))
                }
                Ok(Ok(Reply::Bytes(bytes))) => assert!(b"in".starts_with(&bytes) || *bytes == *b"n"),
                _ => {}
            }
        });
    }
}
