//! The pause program for arm64, as machine code.
//!
//! `pause_image` returns it on every host, and rustc can compile for arm64 only where that target is installed.

const EM_AARCH64: u16 = 0xb7;
const LOAD_ADDRESS: u64 = 0x40_0000;
const ELF_HEADER_BYTES: usize = 64;
const PROGRAM_HEADER_BYTES: usize = 56;
const CODE_OFFSET: usize = ELF_HEADER_BYTES + PROGRAM_HEADER_BYTES;

fn code() -> Vec<u8> {
    const SVC: u32 = 0xd400_0001;
    const NOP: u32 = 0xd503_201f;
    /// movz xREGISTER, #value
    const fn mov(register: u32, value: u32) -> u32 {
        0xd280_0000 | value << 5 | register
    }
    const INSTRUCTIONS: u32 = 14;
    let words: [u32; INSTRUCTIONS as usize] = [
        mov(0, 17),                                // SIGCHLD
        0x1000_0000 | (INSTRUCTIONS - 1) << 5 | 1, // adr x1, action (so many words on)
        mov(2, 0),
        mov(3, 8),
        mov(8, 134), // rt_sigaction
        SVC,
        mov(0, 0), // wait:
        mov(1, 0),
        mov(2, 0),
        mov(3, 0),
        mov(8, 73), // ppoll
        SVC,
        0x1400_0000 | (0x03ff_ffff & (-6i32 as u32)), // b wait
        NOP,                                          // the action is aligned
    ];
    let mut code: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
    // `struct sigaction`: handler (SIG_IGN), flags, restorer, mask.
    code.extend([1_u64, 0, 0, 0].into_iter().flat_map(u64::to_le_bytes));
    code
}

/// A 64-bit little-endian executable with one segment that can be read and executed.
pub(super) fn program() -> Vec<u8> {
    let code = code();
    let size = (CODE_OFFSET + code.len()) as u64;
    let mut file = Vec::with_capacity(size as usize);
    file.extend(b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0"); // 64 bits, little endian, System V
    file.extend(2u16.to_le_bytes()); // executable
    file.extend(EM_AARCH64.to_le_bytes());
    file.extend(1u32.to_le_bytes()); // version
    file.extend((LOAD_ADDRESS + CODE_OFFSET as u64).to_le_bytes()); // entry
    file.extend((ELF_HEADER_BYTES as u64).to_le_bytes()); // program headers at
    file.extend(0u64.to_le_bytes()); // no section headers
    file.extend(0u32.to_le_bytes()); // flags
    for half in [ELF_HEADER_BYTES as u16, PROGRAM_HEADER_BYTES as u16, 1, 0, 0, 0] {
        file.extend(half.to_le_bytes());
    }
    file.extend(1u32.to_le_bytes()); // PT_LOAD
    file.extend(5u32.to_le_bytes()); // read, execute
    for word in [0, LOAD_ADDRESS, LOAD_ADDRESS, size, size, 0x1_0000] {
        file.extend(word.to_le_bytes()); // offset, addresses, sizes, alignment
    }
    file.extend(code);
    file
}
