//! The process's allocator: mimalloc, except for very large blocks.
//!
//! mimalloc clears a block by writing to it, which makes all its pages resident. Each FUSE mount asks for two cleared
//! buffers of 16 MiB and hardly uses them. A new mapping is clear already, and costs only the pages that are touched.

use mimalloc::MiMalloc;
use nix::libc;
use std::alloc::{GlobalAlloc, Layout};
use std::ptr;

const MAPPED_BYTES: usize = 16 << 20;
/// The smallest page, to which every mapping is aligned.
const PAGE_BYTES: usize = 4 << 10;

/// The global allocator of the `gaggle` program.
pub struct Allocator;

fn is_mapped(size: usize, align: usize) -> bool {
    size >= MAPPED_BYTES && align <= PAGE_BYTES
}

fn or_null(mapping: *mut libc::c_void) -> *mut u8 {
    if mapping == libc::MAP_FAILED { ptr::null_mut() } else { mapping.cast() }
}

fn map(size: usize) -> *mut u8 {
    let access = libc::PROT_READ | libc::PROT_WRITE;
    // SAFETY: an anonymous mapping at an address that the kernel chooses affects no existing memory.
    or_null(unsafe {
        libc::mmap(ptr::null_mut(), size, access, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS, -1, 0)
    })
}

// SAFETY: a block's layout alone decides whether it is a mapping or mimalloc's, and callers pass the layout that the block has.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        match is_mapped(layout.size(), layout.align()) {
            true => map(layout.size()),
            // SAFETY: the caller's guarantees are passed on.
            false => unsafe { MiMalloc.alloc(layout) },
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        match is_mapped(layout.size(), layout.align()) {
            true => map(layout.size()),
            // SAFETY: the caller's guarantees are passed on.
            false => unsafe { MiMalloc.alloc_zeroed(layout) },
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the block goes back to where its layout says that it came from.
        unsafe {
            match is_mapped(layout.size(), layout.align()) {
                true => _ = libc::munmap(block.cast(), layout.size()),
                false => MiMalloc.dealloc(block, layout),
            }
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: as for `dealloc`. The caller guarantees that `size` and the alignment are a valid layout.
        unsafe {
            match (is_mapped(layout.size(), layout.align()), is_mapped(size, layout.align())) {
                (false, false) => MiMalloc.realloc(block, layout, size),
                (true, true) => {
                    or_null(libc::mremap(block.cast(), layout.size(), size, libc::MREMAP_MAYMOVE))
                }
                _ => {
                    let moved = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
                    if !moved.is_null() {
                        ptr::copy_nonoverlapping(block, moved, layout.size().min(size));
                        self.dealloc(block, layout);
                    }
                    moved
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator;

    #[test]
    fn a_large_cleared_buffer_is_not_resident_even_after_a_used_one_was_freed() {
        drop(std::hint::black_box(vec![1_u8; MAPPED_BYTES]));
        let buffer = std::hint::black_box(vec![0_u8; MAPPED_BYTES]);
        let mut pages = vec![0_u8; MAPPED_BYTES / PAGE_BYTES];
        // SAFETY: `pages` has a byte for each page of `buffer`.
        let result =
            unsafe { libc::mincore(buffer.as_ptr().cast_mut().cast(), buffer.len(), pages.as_mut_ptr()) };
        assert_eq!(result, 0);
        assert!(pages.iter().filter(|page| **page & 1 == 1).count() < pages.len() / 4);
    }

    #[test]
    fn a_block_keeps_its_content_across_the_threshold() {
        let mut bytes = b"content".to_vec();
        for size in [MAPPED_BYTES - 1, MAPPED_BYTES, 3 * MAPPED_BYTES] {
            bytes.reserve_exact(size - bytes.len());
            assert_eq!((bytes.capacity(), &*bytes), (size, &b"content"[..]));
        }
        for size in [MAPPED_BYTES, 7] {
            bytes.shrink_to(size);
            assert_eq!((bytes.capacity(), &*bytes), (size, &b"content"[..]));
        }
    }
}
