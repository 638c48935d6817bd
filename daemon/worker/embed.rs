//! For the build scripts of this crate and the agent: compiles a program that the daemon embeds and runs in containers.

use std::env;
use std::error::Error;
use std::path::PathBuf;
use std::process::Command;

const FLAGS: &str = "--edition=2024 -Dwarnings -Cpanic=abort -Cstrip=symbols";

/// Writes the program to `OUT_DIR`. The file is empty unless the target's name contains `targets`.
pub(crate) fn compile(name: &str, source: &str, targets: &str, flags: &str) -> Result<(), Box<dyn Error>> {
    let target = env::var("TARGET")?;
    let linker = env::var("RUSTC_LINKER").ok();
    compile_for(
        name,
        source,
        Some(&*target).filter(|target| target.contains(targets)),
        linker.as_deref(),
        flags,
    )
}

/// The same for any target. Without one, the file is empty.
pub(crate) fn compile_for(
    name: &str,
    source: &str,
    target: Option<&str>,
    linker: Option<&str>,
    flags: &str,
) -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={source}");
    let program = PathBuf::from(env::var("OUT_DIR")?).join(name);
    let Some(target) = target else { return Ok(std::fs::write(program, [])?) };
    // Under `cargo clippy` and `scripts/test` the wrapper is clippy.
    let wrapper = env::var("RUSTC_WORKSPACE_WRAPPER").ok().filter(|wrapper| !wrapper.is_empty());
    let mut compiler = Command::new(wrapper.clone().unwrap_or(env::var("RUSTC")?));
    compiler.args(wrapper.and(env::var("RUSTC").ok()));
    // `scripts/test` turns errors into warnings with this, and cargo hides the output of a build script that succeeds.
    compiler.env_remove("CLIPPY_ARGS");
    compiler.args(FLAGS.split_whitespace()).args(flags.split_whitespace());
    compiler.args(["--crate-name", name, "--target", target, source, "-o"]).arg(program);
    compiler.args(linker.map(|linker| format!("-Clinker={linker}")));
    if !compiler.status()?.success() {
        return Err(format!("cannot build {source} for {target}").into());
    }
    Ok(())
}
