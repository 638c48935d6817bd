//! The `gaggle` binary: parse, set the process up, run one command, turn its end into an exit code.

use gaggle::cli::{self, Allocator};
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    cli::main()
}
