//! The only process of a sandbox container. It holds the pod's namespaces until it is killed.
//!
//! It ignores SIGCHLD, so that the kernel reaps the orphans of a pod that shares its process namespace.

#![no_std]
#![no_main]

use core::arch::{asm, naked_asm};

const RT_SIGACTION: usize = 13;
const PAUSE: usize = 34;

const SIGCHLD: usize = 17;
const SIG_IGN: usize = 1;

/// The kernel's `struct sigaction`.
#[repr(C)]
struct Action {
    handler: usize,
    flags: u64,
    restorer: usize,
    mask: u64,
}

static IGNORE: Action = Action { handler: SIG_IGN, flags: 0, restorer: 0, mask: 0 };

#[unsafe(no_mangle)]
#[unsafe(naked)]
extern "C" fn _start() -> ! {
    // The call aligns the stack as a function expects it.
    naked_asm!("call {}", sym main)
}

extern "C" fn main() -> ! {
    // SAFETY: the kernel only reads `IGNORE`, and changes only these registers.
    unsafe {
        asm!(
            "syscall",
            inlateout("rax") RT_SIGACTION => _,
            in("rdi") SIGCHLD, in("rsi") &raw const IGNORE, in("rdx") 0_usize, in("r10") size_of_val(&IGNORE.mask),
            lateout("rcx") _, lateout("r11") _,
        );
    }
    wait()
}

fn wait() -> ! {
    loop {
        // SAFETY: the call takes no argument, and the kernel changes only these registers.
        unsafe { asm!("syscall", inlateout("rax") PAUSE => _, lateout("rcx") _, lateout("r11") _) };
    }
}

#[panic_handler]
fn panic(_: &core::panic::PanicInfo) -> ! {
    wait()
}
