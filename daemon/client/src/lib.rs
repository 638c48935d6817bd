//! The commands that only call a node's API: one module per command, each with its `Args` and one `run`.
//!
//! This crate knows nothing of the daemon's inside. It must not depend on the agent, libp2p, FUSE or netlink.

mod allow_mount;
mod apply;
pub mod attendees;
mod backup;
mod cp;
mod dashboard;
mod delete;
mod describe;
mod discovery;
mod evict;
mod exec;
mod get;
mod image;
mod kubeconfig;
mod kubectl;
mod local_paths;
mod logs;
mod manifests;
mod output;
mod pause;
mod port_forward;
pub mod program;
mod recover;
mod run;
mod scale;
mod status;
mod table;
mod target;
mod top;
mod usage;
mod version;
mod volume;
mod wait;
mod workflow;

use clap::Subcommand;
use gaggle_client_base::{Place, choice, failure};
use std::io::{IsTerminal, Write};

#[derive(Debug, Subcommand)]
#[expect(missing_docs, reason = "doc comments here are help text")]
pub enum Command {
    Pause(pause::PauseArgs),
    Resume(pause::ResumeArgs),
    Evict(evict::EvictArgs),
    Status(status::StatusArgs),
    Dashboard(dashboard::DashboardArgs),
    Recover(recover::RecoverArgs),
    Kubeconfig(kubeconfig::KubeconfigArgs),
    AllowMount(allow_mount::AllowMountArgs),
    Image(image::ImageArgs),
    Volume(volume::VolumeArgs),
    Backup(backup::BackupArgs),
    Restore(backup::RestoreArgs),
    Map(Box<gaggle_map::MapArgs>),
    Run(Box<run::RunArgs>),
    Apply(apply::ApplyArgs),
    Get(get::GetArgs),
    Describe(describe::DescribeArgs),
    Logs(logs::LogsArgs),
    Exec(exec::ExecArgs),
    Cp(cp::CpArgs),
    PortForward(port_forward::PortForwardArgs),
    Delete(delete::DeleteArgs),
    Scale(scale::ScaleArgs),
    Top(top::TopArgs),
    Usage(usage::UsageArgs),
    Wait(wait::WaitArgs),
    Workflow(Box<workflow::WorkflowArgs>),
    Version(version::VersionArgs),
}

/// The place with the kubeconfig that the command is to use.
fn place_of(command: &Command, place: &Place) -> Result<Place, failure::Usage> {
    match command {
        // These two act on the node that answers, which must not be someone else's by accident.
        Command::Pause(_) | Command::Resume(_) => choice::check_for_node(place).map(|()| place.clone()),
        // A context is looked for in all files of the variable.
        Command::Map(args) if args.has_context() => Ok(place.clone()),
        Command::Kubeconfig(_) if choice::is_listed_file_empty(place) => Ok(choice::default_place(place)),
        _ => choice::for_cluster(place),
    }
}

/// Runs a command that only calls the API.
pub async fn run(place: &Place, command: Command) -> anyhow::Result<()> {
    let place = &place_of(&command, place)?;
    match command {
        Command::Pause(args) => pause::pause(place, args).await,
        Command::Resume(args) => pause::resume(place, args).await,
        Command::Evict(args) => evict::run(place, args).await,
        Command::Status(args) => status::run(place, args).await,
        Command::Dashboard(args) => dashboard::run(place, args).await,
        Command::Recover(args) => recover::run(place, args).await,
        Command::Kubeconfig(args) => kubeconfig::run(place, args).await,
        Command::AllowMount(args) => allow_mount::run(place, args).await,
        Command::Image(args) => image::run(place, args).await,
        Command::Volume(args) => volume::run(place, args).await,
        Command::Backup(args) => backup::backup(place, args).await,
        Command::Restore(args) => backup::restore(place, args).await,
        Command::Map(args) => gaggle_map::run(place, *args).await,
        Command::Run(args) => run::run(place, *args).await,
        Command::Apply(args) => apply::run(place, args).await,
        Command::Get(args) => get::run(place, args).await,
        Command::Describe(args) => describe::run(place, args).await,
        Command::Logs(args) => logs::run(place, args).await,
        Command::Exec(args) => exec::run(place, args).await,
        Command::Cp(args) => cp::run(place, args).await,
        Command::PortForward(args) => port_forward::run(place, args).await,
        Command::Delete(args) => delete::run(place, args).await,
        Command::Scale(args) => scale::run(place, args).await,
        Command::Top(args) => top::run(place, args).await,
        Command::Usage(args) => usage::run(place, args).await,
        Command::Wait(args) => wait::run(place, args).await,
        Command::Workflow(args) => workflow::run(place, *args).await,
        Command::Version(args) => version::run(place, args).await,
    }
}

/// Prints a line. A closed standard output is no reason to stop.
pub fn say(line: &str) {
    let mut out = std::io::stdout().lock();
    let _ = writeln!(out, "{line}").and_then(|()| out.flush());
}

/// Asks on the terminal before a step that cannot be undone.
pub fn confirm(question: &str) -> anyhow::Result<bool> {
    let input = std::io::stdin();
    anyhow::ensure!(input.is_terminal(), "cannot prompt: stdin is not a terminal. Pass --yes to confirm");
    write!(std::io::stdout(), "{question} Type yes: ")?;
    std::io::stdout().flush()?;
    let mut answer = String::new();
    input.read_line(&mut answer)?;
    Ok(answer.trim() == "yes")
}
