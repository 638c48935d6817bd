//! Builds `program/main.rs`. It runs in any image, so it is linked statically.

mod embed;
// For rustfmt.
#[cfg(false)]
#[path = "program/main.rs"]
mod program;

/// What the program includes from `src`.
const SHARED: [&str; 9] = [
    "facts",
    "journal",
    "list",
    "overlay/mounts",
    "overlay/version",
    "paths",
    "protocol",
    "settings",
    "wire",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=program");
    SHARED.iter().for_each(|name| println!("cargo::rerun-if-changed=src/{name}.rs"));
    embed::compile("worker", "program/main.rs", "-linux-", "-Copt-level=2 -Ctarget-feature=+crt-static")
}
