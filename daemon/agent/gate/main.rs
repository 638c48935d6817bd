//! `gate MESSAGE_FILE COMMAND [ARGUMENT...]`: waits until the agent has attached the container to the pod network, and
//! then replaces itself with the command.
//!
//! The agent says so by clearing the sticky bit of `/etc/hosts`. A command that cannot be executed is reported in the
//! message file, with Docker's words and exit codes.

#![no_std]
#![no_main]
// Or the compiler would call the C library's `strlen` and `memcpy`.
#![no_builtins]

use core::arch::{asm, naked_asm};
use core::mem::MaybeUninit;
use core::slice;

const WRITE: usize = 1;
const OPEN: usize = 2;
const STAT: usize = 4;
const NANOSLEEP: usize = 35;
const EXECVE: usize = 59;
const EXIT: usize = 60;

const ENOENT: isize = 2;
const ENOEXEC: isize = 8;
const EACCES: isize = 13;
const ENOTDIR: isize = 20;
const O_WRONLY: usize = 1;
const S_ISVTX: u32 = 0o1000;
const PATH_MAX: usize = 4096;

const CANNOT_EXECUTE: usize = 126;
const NOT_FOUND: usize = 127;
const FIRST_PAUSE_NANOS: u64 = 1_000_000;
const LONGEST_PAUSE_NANOS: u64 = 50_000_000;

/// A list of C strings that ends with a null pointer.
type Strings = *const *const u8;

#[repr(C)]
struct Stat {
    before: [u64; 3],
    mode: u32,
    after: [u32; 29],
}

#[unsafe(no_mangle)]
#[unsafe(naked)]
extern "C" fn _start() -> ! {
    naked_asm!("mov rdi, rsp", "call {}", sym main)
}

/// `stack` is as the kernel sets it up: the number of arguments, the arguments, and the environment.
unsafe extern "C" fn main(stack: *const usize) -> ! {
    // SAFETY: the kernel provides both lists, and each index is at most that of a list's null pointer.
    unsafe {
        let arguments: Strings = stack.add(1).cast();
        if *stack < 3 {
            exit(NOT_FOUND);
        }
        let command = arguments.add(2);
        let name = text(*command);
        let is_path = name.split(|byte| *byte == b'/').nth(1).is_some();
        let environment = arguments.add(*stack + 1);
        let error = match wait() {
            Err(()) => 0,
            Ok(()) if is_path => execute(*command, command, environment),
            Ok(()) => search(name, command, environment),
        };
        let (code, why): (usize, &[u8]) = match error {
            0 => (CANNOT_EXECUTE, b"the container's user cannot see /etc/hosts"),
            ENOENT if is_path => (NOT_FOUND, b"no such file or directory"),
            ENOENT => (NOT_FOUND, b"executable file not found in $PATH"),
            EACCES => (CANNOT_EXECUTE, b"permission denied"),
            ENOEXEC => (CANNOT_EXECUTE, b"exec format error"),
            _ => (CANNOT_EXECUTE, b"the kernel cannot execute it"),
        };
        let file = syscall(OPEN, *arguments.add(1) as usize, O_WRONLY, 0) as usize;
        for part in [b"exec: \"", name, b"\": ", why] {
            syscall(WRITE, file, part.as_ptr() as usize, part.len());
        }
        exit(code)
    }
}

fn wait() -> Result<(), ()> {
    let mut pause = [0, FIRST_PAUSE_NANOS];
    loop {
        let mut stat = MaybeUninit::<Stat>::uninit();
        // SAFETY: `stat` has the kernel's layout, and is read only if the kernel has filled it.
        unsafe {
            if syscall(STAT, c"/etc/hosts".as_ptr() as usize, stat.as_mut_ptr() as usize, 0) != 0 {
                return Err(());
            }
            if stat.assume_init_ref().mode & S_ISVTX == 0 {
                return Ok(());
            }
            syscall(NANOSLEEP, pause.as_ptr() as usize, 0, 0);
        }
        pause[1] = (pause[1] + pause[1] / 2).min(LONGEST_PAUSE_NANOS);
    }
}

/// Executes the first `name` in `PATH` that can be. Returns the error number.
unsafe fn search(name: &[u8], command: Strings, environment: Strings) -> isize {
    // SAFETY: the list ends with a null pointer.
    let variables = (0..).map(|index| unsafe { *environment.add(index) }).take_while(|one| !one.is_null());
    // SAFETY: each is a C string.
    let path = variables.filter_map(|variable| match unsafe { text(variable) } {
        [b'P', b'A', b'T', b'H', b'=', path @ ..] => Some(path),
        _ => None,
    });
    for directory in path.last().unwrap_or_default().split(|byte| *byte == b':') {
        if directory.len() + name.len() + 3 > PATH_MAX {
            continue;
        }
        let directory = if directory.is_empty() { b"." } else { directory };
        let mut file = MaybeUninit::<[u8; PATH_MAX]>::uninit();
        let start: *mut u8 = file.as_mut_ptr().cast();
        let mut end = start;
        // SAFETY: the parts fit, as checked above.
        unsafe {
            for part in [directory, b"/", name, b"\0"] {
                for byte in part {
                    end.write_volatile(*byte);
                    end = end.add(1);
                }
            }
            match execute(start, command, environment) {
                ENOENT | ENOTDIR | EACCES => {}
                error => return error,
            }
        }
    }
    ENOENT
}

/// Returns the error number.
unsafe fn execute(file: *const u8, command: Strings, environment: Strings) -> isize {
    // SAFETY: the caller passes a C string and two lists of them.
    -unsafe { syscall(EXECVE, file as usize, command as usize, environment as usize) }
}

unsafe fn text(string: *const u8) -> &'static [u8] {
    // SAFETY: the caller passes a C string from the initial stack.
    unsafe { slice::from_raw_parts(string, (0..).take_while(|index| *string.add(*index) != 0).count()) }
}

fn exit(code: usize) -> ! {
    loop {
        // SAFETY: it takes no pointer.
        unsafe { syscall(EXIT, code, 0, 0) };
    }
}

unsafe fn syscall(number: usize, first: usize, second: usize, third: usize) -> isize {
    let result;
    // SAFETY: the kernel changes only these registers, and the memory that the caller has passed.
    unsafe {
        asm!(
            "syscall",
            inlateout("rax") number => result, in("rdi") first, in("rsi") second, in("rdx") third,
            lateout("rcx") _, lateout("r11") _,
        );
    }
    result
}

#[panic_handler]
fn panic(_: &core::panic::PanicInfo) -> ! {
    exit(CANNOT_EXECUTE)
}
