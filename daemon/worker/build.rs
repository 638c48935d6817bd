//! Builds `program/main.rs`. It runs in any image, so it is linked statically.
//!
//! It is also built for the other architectures of Linux whose musl target is installed. Those need no C toolchain.

mod embed;
// For rustfmt.
#[cfg(false)]
#[path = "program/main.rs"]
mod program;

use std::env;
use std::error::Error;
use std::path::PathBuf;
use std::process::Command;

const SOURCE: &str = "program/main.rs";
const FLAGS: &str = "-Copt-level=2 -Ctarget-feature=+crt-static";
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

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=program");
    SHARED.iter().for_each(|name| println!("cargo::rerun-if-changed=src/{name}.rs"));
    embed::compile("worker", SOURCE, "-linux-", FLAGS)?;
    let sysroot = Command::new(env::var("RUSTC")?).args(["--print", "sysroot"]).output()?.stdout;
    let targets = PathBuf::from(String::from_utf8(sysroot)?.trim_end()).join("lib/rustlib");
    // `rustup target add` changes it.
    if let Some(components) = Some(targets.join("components")).filter(|file| file.exists()) {
        println!("cargo::rerun-if-changed={}", components.display());
    }
    let own = env::var("TARGET")?;
    for machine in ["x86_64", "aarch64"] {
        let is_own = own.starts_with(machine) && own.contains("-linux-");
        let target = format!("{machine}-unknown-linux-musl");
        let target = Some(&*target).filter(|target| !is_own && targets.join(target).is_dir());
        let flags = format!("{FLAGS} -Clink-self-contained=yes");
        embed::compile_for(&format!("worker_{machine}"), SOURCE, target, Some("rust-lld"), &flags)?;
    }
    Ok(())
}
