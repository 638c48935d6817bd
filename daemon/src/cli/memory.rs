//! When the allocator returns freed memory to the system.

// Links the library that has `mi_option_set`.
use mimalloc as _;
use std::ffi::{c_int, c_long};

/// `mi_option_purge_delay` of `mimalloc.h`, in milliseconds.
const PURGE_DELAY: c_int = 15;
/// `mi_option_generic_collect`: after how many slow allocations a thread takes in what others have freed of its blocks.
const GENERIC_COLLECT: c_int = 34;
/// `mi_option_page_reclaim_on_free`: whether a thread takes back a page when it frees a block in it; -1 for never.
const PAGE_RECLAIM_ON_FREE: c_int = 35;
/// `mi_option_page_full_retain`: how many full pages of each size a thread keeps to itself.
const PAGE_FULL_RETAIN: c_int = 36;
/// Long enough for the next request of a transfer to reuse a buffer.
const TRANSFER_DELAY_MS: c_long = 20;

// SAFETY: this is how `mimalloc.h` declares it. It takes two numbers, and ignores an option that it does not know.
unsafe extern "C" {
    safe fn mi_option_set(option: c_int, value: c_long);
}

/// What is freed goes back to the system at once, and is taken in small pages: a daemon that idles on somebody's desktop takes
/// a third less memory so. Writes are as fast; a list of ten thousand objects takes a fifth longer.
pub(super) fn give_back_at_once() {
    mi_option_set(PURGE_DELAY, 0);
    // A kernel that cannot goes on as before; there is no log yet that could tell.
    _ = nix::sys::prctl::set_thp_disable(true);
}

/// For the daemon, where one thread often frees what another has allocated. Pages then go to whichever thread needs them,
/// instead of staying half empty with their first. Call it before the threads start.
pub(super) fn share_pages() {
    mi_option_set(GENERIC_COLLECT, 1000);
    mi_option_set(PAGE_RECLAIM_ON_FREE, -1);
    mi_option_set(PAGE_FULL_RETAIN, 0);
}

/// For a process that passes file content on. Otherwise each page of each buffer would cost a page fault.
pub(super) fn keep_buffers() {
    mi_option_set(PURGE_DELAY, TRANSFER_DELAY_MS);
}

#[cfg(test)]
mod tests {
    use super::*;

    // SAFETY: this is how `mimalloc.h` declares it.
    unsafe extern "C" {
        safe fn mi_option_get(option: c_int) -> c_long;
    }

    /// An update of mimalloc may renumber its options.
    #[test]
    fn the_numbers_name_options_with_the_documented_defaults() {
        let options = [PURGE_DELAY, GENERIC_COLLECT, PAGE_RECLAIM_ON_FREE, PAGE_FULL_RETAIN];
        assert_eq!(options.map(|option| mi_option_get(option)), [1000, 10_000, 0, 2]);
    }
}
