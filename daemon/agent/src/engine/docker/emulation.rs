//! The architectures for which the kernel has an emulator, such as QEMU or Rosetta.

use std::collections::BTreeSet;
use std::fs;

const HANDLERS: &str = "/proc/sys/fs/binfmt_misc";
const ELF: &str = "7f454c46";
/// An ELF header's `e_machine` in hexadecimal, at [`MACHINE_AT`].
const MACHINES: [(&str, &str); 7] = [
    ("3e00", "amd64"),
    ("b700", "arm64"),
    ("f300", "riscv64"),
    ("1500", "ppc64le"),
    ("0016", "s390x"),
    ("0800", "mips64le"),
    ("0201", "loong64"),
];
const MACHINE_AT: std::ops::Range<usize> = 36..40;

pub(crate) fn architectures() -> BTreeSet<String> {
    // Without the directory there are no handlers, and one of its files is write-only.
    let files = fs::read_dir(HANDLERS).into_iter().flatten().flatten();
    let handlers = files.filter_map(|file| fs::read_to_string(file.path()).ok());
    handlers.filter_map(|handler| emulated_by(&handler)).map(str::to_owned).collect()
}

fn emulated_by(handler: &str) -> Option<&'static str> {
    let magic = handler.strip_prefix("enabled\n")?.lines().find_map(|line| line.strip_prefix("magic "))?;
    let machine = magic.get(MACHINE_AT).filter(|_| magic.starts_with(ELF))?;
    MACHINES.into_iter().find(|(known, _)| *known == machine).map(|(_, architecture)| architecture)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_enabled_elf_handler_counts() {
        let handler =
            |state, magic| format!("{state}\ninterpreter /usr/bin/x\nflags: POF\noffset 0\nmagic {magic}\n");
        let arm64 = "7f454c460201010000000000000000000200b700";
        assert_eq!(emulated_by(&handler("enabled", arm64)), Some("arm64"));
        assert_eq!(emulated_by(&handler("disabled", arm64)), None);
        assert_eq!(emulated_by(&handler("enabled", "a70d0d0a")), None);
        assert_eq!(emulated_by("enabled\n"), None);
    }
}
