//! Shell completions and man pages, generated from the command line's definition.

use super::Cli;
use anyhow::Context;
use clap::CommandFactory;
use std::io::Write;
use std::path::Path;

/// Print the completion script for a shell
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  source <(gaggle completion bash)")]
pub(super) struct CompletionArgs {
    shell: clap_complete::Shell,
}

pub(super) fn run(args: &CompletionArgs) -> anyhow::Result<()> {
    // The generator panics if it cannot write.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "gaggle", &mut script);
    Ok(std::io::stdout().write_all(&script)?)
}

pub(crate) fn write_man_pages(dir: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), dir))
        .with_context(|| format!("cannot write the man pages to {}", dir.display()))
}
