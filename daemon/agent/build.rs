//! Builds `gate/main.rs`, which runs inside containers and so can use no C library.

use std::env;
use std::path::PathBuf;
use std::process::Command;

// For rustfmt.
#[cfg(false)]
#[path = "gate/main.rs"]
mod gate;

const SOURCE: &str = "gate/main.rs";
const FLAGS: &str = "--edition=2024 --crate-name=gate -Dwarnings -Copt-level=s -Cpanic=abort -Cstrip=symbols \
                     -Crelocation-model=static -Clink-arg=-nostdlib -Clink-arg=-static";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed={SOURCE}");
    let program = PathBuf::from(env::var("OUT_DIR")?).join("gate");
    let target = env::var("TARGET")?;
    if !target.starts_with("x86_64-unknown-linux") {
        // Every pod gets a sandbox container there.
        return Ok(std::fs::write(program, [])?);
    }
    // Under `cargo clippy` the wrapper is clippy.
    let wrapper = env::var("RUSTC_WORKSPACE_WRAPPER").ok().filter(|wrapper| !wrapper.is_empty());
    let mut compiler = Command::new(wrapper.clone().unwrap_or(env::var("RUSTC")?));
    compiler.args(wrapper.and(env::var("RUSTC").ok()));
    compiler.args(FLAGS.split_whitespace()).args(["--target", &target, SOURCE, "-o"]).arg(program);
    compiler.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    if !compiler.status()?.success() {
        return Err(format!("cannot build {SOURCE}").into());
    }
    Ok(())
}
