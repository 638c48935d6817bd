//! Builds `gate/main.rs` and `pause/main.rs`, which run inside containers and so can use no C library.

#[path = "../worker/embed.rs"]
mod embed;
// For rustfmt.
#[cfg(false)]
#[path = "gate/main.rs"]
mod gate;
#[cfg(false)]
#[path = "pause/main.rs"]
mod pause;

/// Others have no gate, so every pod gets a sandbox container.
const TARGETS: &str = "x86_64-unknown-linux";
const FLAGS: &str = "-Copt-level=s -Crelocation-model=static -Clink-arg=-nostdlib -Clink-arg=-static";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    embed::compile("gate", "gate/main.rs", TARGETS, FLAGS)?;
    embed::compile("pause", "pause/main.rs", TARGETS, FLAGS)
}
