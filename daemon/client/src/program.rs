//! What the programs `gaggle` and `gaggle-client` share: parsing the command line, logging, and the runtime.

use crate::{Command, kubectl, local_paths, workflow};
use anyhow::Context;
use clap::{ArgMatches, FromArgMatches, Subcommand};
use gaggle_base::LOG_VARIABLE;
use gaggle_client_base::{Place, platform};
use std::io::IsTerminal;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;

/// Parses the command line by `cli`, which has a [`Place`] and the subcommands `C`, or as `argo` if the program has that
/// name. Exits after printing the help, the version or a usage error.
///
/// Call it before starting threads: under `sudo`, it chooses as whom a client command uses local files.
///
/// # Errors
/// For a verb that is left to kubectl.
pub fn parse<C: FromArgMatches + From<Command>>(mut cli: clap::Command) -> anyhow::Result<(Place, C)> {
    if let Some((place, args)) = workflow::parse_as_argo()? {
        return Ok((place, Command::Workflow(args.into()).into()));
    }
    let parsed = cli.try_get_matches_from_mut(std::env::args_os()).and_then(|matches| {
        Ok((Place::from_arg_matches(&matches)?, C::from_arg_matches(&matches)?, matches))
    });
    let (place, command, matches) =
        parsed.map_err(|error| kubectl::advice(&error).unwrap_or_else(|| error.exit()))?;
    if matches.subcommand_name().is_some_and(Command::has_subcommand) {
        choose_file_user(&cli, &matches)?;
    }
    Ok((place, command))
}

pub(crate) fn choose_file_user(cli: &clap::Command, matches: &ArgMatches) -> anyhow::Result<()> {
    platform::choose_file_user(&local_paths::of(cli, matches))
        .context("cannot take the groups of the user who typed sudo; run the command without sudo")
}

/// Chooses the TLS library's cryptography, once for the process.
pub fn install_crypto() {
    // Fails only when a provider is there already, which serves as well.
    let _ = rustls::crypto::ring::default_provider().install_default();
}

/// Runs a command that calls a daemon.
pub fn run_client(command: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    log_to(std::io::stderr, "warn");
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(command)
}

/// Sends the process's log to `writer`. A valid filter in the environment replaces `default_filter`.
pub fn log_to(writer: impl for<'a> MakeWriter<'a> + Send + Sync + 'static, default_filter: &str) {
    let filter = EnvFilter::try_from_env(LOG_VARIABLE).unwrap_or_else(|_| EnvFilter::new(default_filter));
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(writer)
        // No colours in a file or a journal.
        .with_ansi(std::io::stderr().is_terminal())
        .with_target(false)
        // Nobody may be reading any more: a guard whose daemon died with its terminal still has to do its work.
        .log_internal_errors(false)
        .init();
}
