//! When the allocator returns freed memory to the system.

// Links the library that has `mi_option_set`.
use mimalloc as _;
use std::ffi::{c_int, c_long};

/// `mi_option_purge_delay` of `mimalloc.h`, in milliseconds.
const PURGE_DELAY: c_int = 15;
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

/// For a process that passes file content on. Otherwise each page of each buffer would cost a page fault.
pub(super) fn keep_buffers() {
    mi_option_set(PURGE_DELAY, TRANSFER_DELAY_MS);
}
