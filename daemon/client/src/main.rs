//! The `gaggle-client` binary: the commands of `gaggle` that need only a kubeconfig, for computers that are not nodes.

use clap::{CommandFactory, Parser};
use gaggle_client::{Command, program};
use gaggle_client_base::{Place, failure};
use std::process::ExitCode;

/// As much as Linux gives the main thread. Windows gives it 1 MiB.
const STACK_BYTES: usize = 8 << 20;

/// Use a gaggle cluster from a computer that is not one of its nodes.
#[derive(Parser)]
#[command(name = "gaggle-client", version, after_help = EXAMPLES, arg_required_else_help = true)]
struct Cli {
    #[command(flatten)]
    place: Place,
    #[command(subcommand)]
    command: Command,
}

const EXAMPLES: &str = "\
Examples:
  gaggle-client --kubeconfig ann.kubeconfig get pods
  gaggle-client COMMAND --help     the options of one command; for gaggle in its examples, write gaggle-client

Without --kubeconfig, the first file in KUBECONFIG is used.";

fn main() -> ExitCode {
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(run);
    let ended = thread
        .map_err(Into::into)
        .and_then(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
    ended.map_or_else(|error| failure::report(&error), |()| ExitCode::SUCCESS)
}

fn run() -> anyhow::Result<()> {
    let (place, command) = program::parse(Cli::command())?;
    program::install_crypto();
    program::run_client(gaggle_client::run(&place, command))
}
