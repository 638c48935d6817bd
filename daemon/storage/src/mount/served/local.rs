//! A served file on this machine, which its source has opened and handed over. Reads then skip the daemon and the source.

use crate::mount::content::read_at;
use crate::served::{self, Ask};
use gaggle_base::served::{Attributes, Mailbox, Reply, Request};
use rustix::fs::{OFlags, fcntl_getfl, fstatfs};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use serde_bytes::ByteBuf;
use std::fs::File;
use std::io::IoSliceMut;
use std::mem::MaybeUninit;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// The magic numbers of ext4, XFS, Btrfs, F2FS, ZFS and tmpfs. Their times are exact, and what a read gives does not depend
/// on who reads: passthrough reads with root's rights.
const FILE_SYSTEMS: [u32; 6] = [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010, 0x2fc1_2fc1, 0x0102_1994];

pub(super) struct LocalFile {
    pub file: File,
    stamp: Stamp,
}

#[derive(PartialEq)]
struct Stamp {
    size: u64,
    times: [i64; 4],
}

impl Stamp {
    fn of(file: &File) -> Option<Self> {
        let file = file.metadata().ok().filter(std::fs::Metadata::is_file)?;
        Some(Self {
            size: file.len(),
            times: [file.mtime(), file.mtime_nsec(), file.ctime(), file.ctime_nsec()],
        })
    }
}

impl LocalFile {
    /// `None` if the file must be read through its source, which then also reports any error.
    pub(super) async fn request(source: &impl Ask, path: &[u8], attributes: &Attributes) -> Option<Self> {
        let to = Mailbox { id: rand::random(), secret: rand::random() };
        let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(to.name()).ok()?).ok()?;
        let version = attributes.version;
        if source.ask(Request::Send { path: ByteBuf::from(path), version, to }).await != Ok(Reply::Sent(true))
        {
            return None;
        }
        let local = tokio::task::spawn_blocking(move || Self::admit(receive(&socket, &to)?)).await.ok()??;
        // Shows that the stamp is that of the version.
        served::read(source, path, version, 0, 0).await.ok()?;
        Some(local)
    }

    /// Blocks. A source is a user's program, and anyone can open a file with `O_PATH`, or for writing only.
    fn admit(file: File) -> Option<Self> {
        let is_readable = !fcntl_getfl(&file).ok()?.intersects(OFlags::PATH | OFlags::WRONLY | OFlags::RDWR);
        let kind = fstatfs(&file).ok()?.f_type as u32;
        let is_local = FILE_SYSTEMS.contains(&kind);
        (is_readable && is_local).then_some(Self { stamp: Stamp::of(&file)?, file })
    }

    pub(super) fn has_changed(&self) -> bool {
        Stamp::of(&self.file).is_none_or(|now| now != self.stamp)
    }

    /// `None` if the file has changed or cannot be read.
    pub(super) fn read(&self, offset: u64, size: u32) -> Option<Vec<u8>> {
        let mut bytes = vec![0; self.stamp.size.saturating_sub(offset).min(size.into()) as usize];
        (read_at(&self.file, &mut bytes, offset).ok()? == bytes.len() && !self.has_changed()).then_some(bytes)
    }
}

/// The descriptor that has come with the secret. Does not wait.
fn receive(socket: &UnixDatagram, mailbox: &Mailbox) -> Option<File> {
    let mut secret = [0; 16];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let flags = RecvFlags::DONTWAIT | RecvFlags::CMSG_CLOEXEC;
    recvmsg(socket, &mut [IoSliceMut::new(&mut secret)], &mut control, flags).ok()?;
    match control.drain().next()? {
        RecvAncillaryMessage::ScmRights(mut files) if secret == mailbox.secret => {
            files.next().map(File::from)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{FileExt, OpenOptionsExt};

    fn new_file() -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new_in("/dev/shm").unwrap();
        std::fs::write(&file, "first").unwrap();
        file
    }

    #[test]
    fn only_a_regular_file_that_its_sender_can_read_is_taken() {
        let path = new_file();
        assert!(LocalFile::admit(File::open(&path).unwrap()).is_some());
        for refused in [
            File::options().read(true).custom_flags(nix::libc::O_PATH).open(&path),
            File::options().write(true).open(&path),
            File::open("/dev/shm"),
            File::open("/dev/zero"),
            File::open("/proc/self/status"),
        ] {
            assert!(LocalFile::admit(refused.unwrap()).is_none());
        }
    }

    #[test]
    fn nothing_is_read_after_a_change_that_keeps_the_size_and_time() {
        let path = new_file();
        let local = LocalFile::admit(File::open(&path).unwrap()).unwrap();
        assert_eq!(local.read(1, 100), Some(b"irst".into()));
        let modified = local.file.metadata().unwrap().modified().unwrap();
        // Until the kernel's clock has moved.
        while !local.has_changed() {
            path.as_file().write_all_at(b"other", 0).unwrap();
            path.as_file().set_modified(modified).unwrap();
        }
        assert_eq!(local.read(1, 100), None);
    }
}
