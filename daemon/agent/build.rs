//! Builds `gate/main.rs` and `pause/main.rs`, which run inside containers and so can use no C library.

use std::env;
use std::error::Error;
use std::path::PathBuf;
use std::process::Command;

// For rustfmt.
#[cfg(false)]
#[path = "gate/main.rs"]
mod gate;
#[cfg(false)]
#[path = "pause/main.rs"]
mod pause;

const FLAGS: &str = "--edition=2024 -Dwarnings -Copt-level=s -Cpanic=abort -Cstrip=symbols \
                     -Crelocation-model=static -Clink-arg=-nostdlib -Clink-arg=-static";

fn main() -> Result<(), Box<dyn Error>> {
    build("gate")?;
    build("pause")
}

/// Writes the program to `OUT_DIR`. The file is empty unless the target is x86-64 Linux.
fn build(name: &str) -> Result<(), Box<dyn Error>> {
    let source = format!("{name}/main.rs");
    println!("cargo::rerun-if-changed={source}");
    let program = PathBuf::from(env::var("OUT_DIR")?).join(name);
    let target = env::var("TARGET")?;
    if !target.starts_with("x86_64-unknown-linux") {
        // Without a gate, every pod gets a sandbox container.
        return Ok(std::fs::write(program, [])?);
    }
    // Under `cargo clippy` and `scripts/test` the wrapper is clippy.
    let wrapper = env::var("RUSTC_WORKSPACE_WRAPPER").ok().filter(|wrapper| !wrapper.is_empty());
    let mut compiler = Command::new(wrapper.clone().unwrap_or(env::var("RUSTC")?));
    compiler.args(wrapper.and(env::var("RUSTC").ok()));
    // `scripts/test` turns errors into warnings with this, and cargo hides the output of a build script that succeeds.
    compiler.env_remove("CLIPPY_ARGS");
    compiler.args(FLAGS.split_whitespace());
    compiler.args(["--crate-name", name, "--target", &target, &source, "-o"]).arg(program);
    compiler.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    if !compiler.status()?.success() {
        return Err(format!("cannot build {source}").into());
    }
    Ok(())
}
