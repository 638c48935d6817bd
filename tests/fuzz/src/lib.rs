//! Fuzz targets as ordinary tests, which can reach private parsers.
//!
//! A target is a test whose name begins with `fuzz_` and that calls [`run`]. In the test suite it checks its seeds.
//! `scripts/fuzz` builds it with coverage counters and links libFuzzer, which then mutates them.

pub mod archive;
pub mod imports;
pub mod json;

use nix::sys::signal::{SigSet, Signal};
use std::ffi::{CString, c_char, c_int};
use std::path::Path;
use std::sync::atomic::{AtomicPtr, Ordering};

/// Calls `check`, which panics on a finding, with each seed and, under `scripts/fuzz`, with mutations of them.
pub fn run(seeds: impl IntoIterator<Item = impl AsRef<[u8]>>, mut check: impl FnMut(&[u8])) {
    let seeds: Vec<Vec<u8>> = seeds.into_iter().map(|seed| seed.as_ref().to_vec()).collect();
    assert!(!seeds.is_empty(), "a fuzz target needs seeds");
    if cfg!(fuzzing) {
        drive(&seeds, &mut check);
    }
    seeds.iter().for_each(|seed| check(seed));
}

type Check<'a> = &'a mut dyn FnMut(&[u8]);

/// Points to the [`Check`] of the running target, since libFuzzer's callback has no context argument.
static CHECK: AtomicPtr<()> = AtomicPtr::new(std::ptr::null_mut());

unsafe extern "C" {
    fn LLVMFuzzerRunDriver(
        count: *mut c_int,
        arguments: *mut *const *const c_char,
        callback: unsafe extern "C" fn(*const u8, usize) -> c_int,
    ) -> c_int;
}

unsafe extern "C" fn callback(data: *const u8, size: usize) -> c_int {
    // SAFETY: libFuzzer passes a buffer of that size, on the thread of `drive`, whose `check` is alive and otherwise unused.
    unsafe { (*CHECK.load(Ordering::Relaxed).cast::<Check>())(std::slice::from_raw_parts(data, size)) };
    0
}

/// Writes the seeds to `seeds/` and runs libFuzzer with the lines of `GAGGLE_FUZZ_ARGUMENTS`.
// Inlined, so that only a build that calls it refers to libFuzzer.
#[inline]
fn drive(seeds: &[Vec<u8>], mut check: Check) -> ! {
    for (index, seed) in seeds.iter().enumerate() {
        std::fs::write(Path::new("seeds").join(index.to_string()), seed)
            .expect("scripts/fuzz creates `seeds`");
    }
    // A panic is a finding even where the product would catch it.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));
    // libFuzzer notices a hang only if its alarm reaches this thread. `scripts/fuzz` blocks it for all others.
    SigSet::from(Signal::SIGALRM).thread_unblock().expect("the signal exists");

    let lines = std::env::var("GAGGLE_FUZZ_ARGUMENTS").unwrap_or_default();
    let words = ["fuzz"].into_iter().chain(lines.lines());
    let words: Vec<CString> = words.map(|word| CString::new(word).expect("a variable has no NUL")).collect();
    let pointers: Vec<*const c_char> = words.iter().map(|word| word.as_ptr()).collect();
    let mut count = pointers.len() as c_int;
    CHECK.store((&raw mut check).cast(), Ordering::Relaxed);
    // SAFETY: `count` and `pointers` describe strings that outlive the call.
    std::process::exit(unsafe { LLVMFuzzerRunDriver(&mut count, &mut pointers.as_ptr(), callback) })
}
