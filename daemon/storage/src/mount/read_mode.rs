//! Whether a file is read through the page cache.
//!
//! Linux takes a read above 124 KiB for the start of a sequential run, and fetches up to 256 KiB more. Python adds to that by
//! rounding each read up to the file's block size. An analysis reads scattered baskets of a ROOT file, so most of what crossed
//! the network would never be used. Other files need the page cache: without it, each small read is a FUSE request.

use fuser::{FopenFlags, InitFlags, KernelConfig};
use std::sync::atomic::{AtomicBool, Ordering};

/// Up to this size, saving round trips matters more than saving bytes.
const SMALL_FILE_BYTES: u64 = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadMode {
    Cached,
    /// The mount gets each read as the program makes it.
    Direct,
}

impl ReadMode {
    /// The file's `st_blksize`.
    pub(crate) fn block_bytes(self) -> u32 {
        match self {
            Self::Cached => 128 << 10,
            Self::Direct => 4 << 10,
        }
    }

    pub(crate) fn open_flags(self) -> FopenFlags {
        match self {
            Self::Cached => FopenFlags::empty(),
            Self::Direct => FopenFlags::FOPEN_DIRECT_IO,
        }
    }
}

pub(crate) fn is_root_file(name: &[u8]) -> bool {
    name.ends_with(b".root")
}

/// What a mount's kernel allows.
#[derive(Default)]
pub(crate) struct ReadModes {
    can_map_direct: AtomicBool,
}

impl ReadModes {
    /// Asks the kernel to allow memory maps of files that bypass the page cache. Linux can from 6.6 on.
    pub(super) fn negotiate(&self, config: &mut KernelConfig) {
        let is_allowed = config.add_capabilities(InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP).is_ok();
        self.can_map_direct.store(is_allowed, Ordering::Relaxed);
    }

    pub(super) fn choose(&self, is_root_file: bool, size: u64) -> ReadMode {
        let is_direct =
            is_root_file && size > SMALL_FILE_BYTES && self.can_map_direct.load(Ordering::Relaxed);
        if is_direct { ReadMode::Direct } else { ReadMode::Cached }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_root_files_are_read_directly_and_only_where_they_can_still_be_mapped() {
        for (name, size, can_map, mode) in [
            ("2012/a.root", SMALL_FILE_BYTES + 1, true, ReadMode::Direct),
            ("2012/a.root", SMALL_FILE_BYTES + 1, false, ReadMode::Cached),
            ("2012/a.root", SMALL_FILE_BYTES, true, ReadMode::Cached),
            ("a.root/list.csv", SMALL_FILE_BYTES + 1, true, ReadMode::Cached),
        ] {
            let modes = ReadModes { can_map_direct: can_map.into() };
            assert_eq!(modes.choose(is_root_file(name.as_bytes()), size), mode, "{name}, {size}, {can_map}");
        }
    }
}
