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

pub use follow::lines;
pub use gaggle_client_base::logins::Logins;
pub use gaggle_client_base::{Place, connection, duration, failure};
pub use gaggle_map::{Janitor, MapArgs, Runs};
pub use platform::{as_process_user, create_dir_all, give_to_invoker};

use clap::Subcommand;
use gaggle_base::paths::admin_kubeconfig;
use gaggle_client_base::{follow, platform};
use std::path::{Path, PathBuf};

#[derive(Debug, Subcommand)]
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

/// The kubeconfig that a guest's daemon writes if it has joined by invitation.
pub fn account_kubeconfig(data_dir: &Path) -> PathBuf {
    data_dir.join("account.kubeconfig")
}

/// The place with the first file in `$KUBECONFIG`, unless it names a kubeconfig already.
fn with_kubeconfig_variable(mut place: Place) -> Place {
    let listed = || std::env::split_paths(&std::env::var_os("KUBECONFIG")?).find(|file| file.is_file());
    place.kubeconfig = place.kubeconfig.or_else(listed);
    place
}

/// Whether the place names no data directory, and this user has never run a daemon here.
fn has_no_daemon(place: &Place) -> bool {
    let has_run = |dir: PathBuf| admin_kubeconfig(&dir).try_exists().unwrap_or(true);
    place.data_dir.is_none() && !place.data_dir().is_ok_and(has_run)
}

/// The place with the kubeconfig of a user who has no daemon: the first file in `$KUBECONFIG`, or else the login's.
fn with_users_kubeconfig(place: Place) -> Place {
    if has_no_daemon(&place) { with_login(with_kubeconfig_variable(place)) } else { with_login(place) }
}

/// On a guest that has an account, the place with `$KUBECONFIG` or that account. Elsewhere it warns if that variable is ignored.
fn with_account(place: Place) -> Place {
    let (None, Ok(dir)) = (&place.kubeconfig, place.data_dir()) else { return place };
    let named = with_kubeconfig_variable(place.clone()).kubeconfig.filter(|_| place.data_dir.is_none());
    if let Some(account) = Some(account_kubeconfig(&dir)).filter(|file| file.is_file()) {
        return Place { kubeconfig: named.or(Some(account)), ..place };
    }
    if let Some(file) = named.filter(|file| kubeconfig::is_another_users(file, &admin_kubeconfig(&dir))) {
        eprintln!(
            "Warning: acting as the administrator of this computer's daemon, although KUBECONFIG is set. To use that, pass \
             --kubeconfig {}",
            file.display()
        );
    }
    place
}

/// The place with the kubeconfig from `gaggle kubeconfig --login`, unless the user has chosen another cluster.
fn with_login(mut place: Place) -> Place {
    let has_variable = std::env::var_os("KUBECONFIG").is_some_and(|list| !list.is_empty());
    let is_meant = match &place.data_dir {
        Some(dir) => admin_kubeconfig(dir).try_exists().is_err(),
        None => has_no_daemon(&place) && !has_variable,
    };
    if is_meant && place.kubeconfig.is_none() {
        place.kubeconfig = Logins::here().own(place.data_dir.as_deref());
    }
    place
}

pub async fn run(place: &Place, command: Command) -> anyhow::Result<()> {
    // These two act on the node that answers, which must not be someone else's by accident.
    let is_local = matches!(command, Command::Pause(_) | Command::Resume(_));
    // A context is looked for in all files of the variable.
    let has_context = matches!(&command, Command::Map(args) if args.has_context());
    let place = &match is_local || has_context {
        true => place.clone(),
        // The owner of a guest decides on its images.
        false if matches!(&command, Command::Image(args) if args.is_load()) => {
            with_users_kubeconfig(place.clone())
        }
        false => with_account(with_users_kubeconfig(place.clone())),
    };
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
    use std::io::Write;
    let mut out = std::io::stdout().lock();
    let _ = writeln!(out, "{line}").and_then(|()| out.flush());
}
