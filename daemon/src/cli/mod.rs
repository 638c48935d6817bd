//! The command line, and the commands that run or maintain this node: one file per command, each with its `Args` and
//! one `run`. The commands that only call the API are in `gaggle_client`.

mod allocator;
mod completion;
mod doctor;
mod down;
mod guard;
mod hand_over;
mod help;
mod invite;
mod local;
mod log;
mod memory;
#[cfg(test)]
mod reference;
mod rekey;
mod reset;
mod saved_options;
mod service;
mod up;

use crate::node::left;
use crate::node::options::OptionError;
use anyhow::Context;
use clap::{CommandFactory, Parser, Subcommand};
use gaggle_client::program::{self, log_to, run_client};
use gaggle_client_base::{Place, failure};
use log::Lines;
use std::path::PathBuf;
use std::process::ExitCode;

pub use allocator::Allocator;
pub use gaggle_base::LOG_VARIABLE;
pub use gaggle_client::say;

/// Threads of the daemon: a desktop's owner is using the other cores.
const DAEMON_THREADS: usize = 2;

/// A masterless cluster of ordinary desktops.
#[derive(Debug, Parser)]
#[command(name = "gaggle", version, after_help = help::EXAMPLES, arg_required_else_help = true)]
struct Cli {
    #[command(flatten)]
    place: Place,
    #[command(subcommand)]
    command: Command,
}

/// Which versions of the wire and disk formats this process pretends to know, for rehearsing an upgrade.
const FORMATS_VARIABLE: &str = "GAGGLE_FORMATS";

#[derive(Debug, Subcommand)]
enum Command {
    Up(up::UpArgs),
    Lab(gaggle_lab::cli::LabArgs),
    Completion(completion::CompletionArgs),
    /// Write the man pages into a directory; used for packaging
    #[command(hide = true)]
    ManPages {
        dir: PathBuf,
    },
    #[command(hide = true)]
    Guard(guard::GuardArgs),
    /// Serves the mounts of shared volumes; started by the daemon
    #[command(hide = true)]
    Mounts {
        dir: PathBuf,
    },
    /// The node of `map --local`; started by that command
    #[command(hide = true)]
    PrivateNode {
        dir: PathBuf,
    },
    #[command(flatten)]
    Node(NodeCommand),
    #[command(flatten)]
    Client(gaggle_client::Command),
}

impl From<gaggle_client::Command> for Command {
    fn from(command: gaggle_client::Command) -> Self {
        Self::Client(command)
    }
}

/// The commands that call this node's daemon and also examine or change the machine.
#[derive(Debug, Subcommand)]
enum NodeCommand {
    Down(down::DownArgs),
    Reset(reset::ResetArgs),
    Doctor(doctor::DoctorArgs),
    Invite(invite::InviteArgs),
    Rekey(rekey::RekeyArgs),
}

/// The whole process, from arguments to exit code.
pub fn main() -> ExitCode {
    memory::give_back_at_once();
    match program::parse(help::by_task(Cli::command())).and_then(|(place, command)| run(place, command)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => report(&error),
    }
}

/// Prints an error and chooses the exit code.
fn report(error: &anyhow::Error) -> ExitCode {
    let code = failure::report(error);
    let misused = error.is::<OptionError>().then_some(failure::MISUSED);
    service::exit_code(error).or(misused).map_or(code, ExitCode::from)
}

fn run(place: Place, command: Command) -> anyhow::Result<()> {
    program::install_crypto();
    rehearse_upgrade()?;
    match command {
        Command::Up(args) => {
            let secret = hand_over::take_passphrase(&place, &args)?;
            memory::share_pages();
            let lines = Lines::to(std::io::stderr())?;
            log_to(said_by(&lines), args.log_filter());
            let runtime = daemon_runtime()?;
            let ended = runtime.block_on(up::run(&place, args.clone(), secret));
            lines.finish();
            ended.map_err(|error| up::restart_if_asked(error, &place, args))?;
            drop(runtime);
            left::finish(&place.data_dir()?)
        }
        Command::PrivateNode { dir } => {
            log_to(std::io::stderr, "warn,gaggle::cli=info,openraft=off");
            daemon_runtime()?.block_on(local::node::run(&dir))
        }
        Command::Lab(args) => gaggle_lab::cli::run(&place, args),
        Command::Completion(args) => completion::run(&args),
        Command::ManPages { dir } => completion::write_man_pages(&dir),
        Command::Guard(args) => {
            let lines = Lines::to(std::io::stderr())?;
            log_to(said_by(&lines), "info");
            service::leave_unit("guard");
            let ended = guard::run(place, args);
            lines.finish();
            ended
        }
        Command::Mounts { dir } => {
            log_to(std::io::stderr, "warn,fuser=error");
            service::leave_unit("mounts");
            memory::keep_buffers();
            Ok(gaggle_storage::mount::run(&dir)?)
        }
        Command::Node(command) => run_on_node(&place, command),
        Command::Client(command) => {
            memory::keep_buffers();
            match command {
                gaggle_client::Command::Map(args) if args.is_local() => local::run(&place, *args),
                command => run_client(gaggle_client::run(&place, command)),
            }
        }
    }
}

fn run_on_node(place: &Place, command: NodeCommand) -> anyhow::Result<()> {
    // It changes nothing, and is needed most where the set-up is in doubt.
    if !matches!(command, NodeCommand::Doctor(_)) {
        gaggle_client_base::choice::check_for_node(place)?;
    }
    match command {
        NodeCommand::Down(args) => run_client(down::run(place, args)),
        NodeCommand::Reset(args) => run_client(reset::run(place, args)),
        NodeCommand::Doctor(args) => run_client(doctor::run(place, args)),
        NodeCommand::Invite(args) => run_client(invite::run(place, args)),
        NodeCommand::Rekey(args) => {
            // It prints the new passphrase.
            gaggle_client_base::platform::make_stdout_private()?;
            run_client(rekey::run(place, args))
        }
    }
}

fn daemon_runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread().worker_threads(DAEMON_THREADS).enable_all().build()
}

/// Lets this process pretend to be the build before or after this one. The only place that reads the variable.
fn rehearse_upgrade() -> anyhow::Result<()> {
    let Ok(text) = std::env::var(FORMATS_VARIABLE) else { return Ok(()) };
    text.parse::<gaggle_gossip::Formats>().with_context(|| format!("{FORMATS_VARIABLE}={text}"))?.rehearse();
    Ok(())
}

/// Makes a writer for each line.
fn said_by(lines: &Lines) -> impl Fn() -> Lines + Send + Sync + 'static {
    let lines = lines.clone();
    move || lines.clone()
}
