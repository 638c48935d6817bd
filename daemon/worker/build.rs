//! Builds `program/main.rs`. It runs in any image, so it is linked statically.

use std::env;
use std::error::Error;
use std::path::PathBuf;
use std::process::Command;

// For rustfmt.
#[cfg(false)]
#[path = "program/main.rs"]
mod program;

const SOURCE: &str = "program/main.rs";
/// What the program includes from `src`.
const SHARED: [&str; 8] =
    ["facts", "journal", "list", "overlay/mounts", "paths", "protocol", "settings", "wire"];
const FLAGS: &str =
    "--edition=2024 -Dwarnings -Copt-level=2 -Cpanic=abort -Cstrip=symbols -Ctarget-feature=+crt-static";

/// Writes the program to `OUT_DIR`. The file is empty unless the target is Linux.
fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=program");
    SHARED.iter().for_each(|name| println!("cargo::rerun-if-changed=src/{name}.rs"));
    let program = PathBuf::from(env::var("OUT_DIR")?).join("worker");
    let target = env::var("TARGET")?;
    if !target.contains("-linux-") {
        return Ok(std::fs::write(program, [])?);
    }
    // Under `cargo clippy` and `scripts/test` the wrapper is clippy.
    let wrapper = env::var("RUSTC_WORKSPACE_WRAPPER").ok().filter(|wrapper| !wrapper.is_empty());
    let mut compiler = Command::new(wrapper.clone().unwrap_or(env::var("RUSTC")?));
    compiler.args(wrapper.and(env::var("RUSTC").ok()));
    // `scripts/test` turns errors into warnings with this, and cargo hides the output of a build script that succeeds.
    compiler.env_remove("CLIPPY_ARGS");
    compiler.args(FLAGS.split_whitespace());
    compiler.args(["--crate-name", "worker", "--target", &target, SOURCE, "-o"]).arg(program);
    compiler.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    if !compiler.status()?.success() {
        return Err(format!("cannot build {SOURCE}").into());
    }
    Ok(())
}
