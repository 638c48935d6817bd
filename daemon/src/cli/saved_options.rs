//! The options of `gaggle up` that carry over to the next start, stored as `--name=value` arguments.

use super::up::UpArgs;
use super::{Cli, Command, Place};
use crate::app::NAME_FILE;
use crate::node::datadir::{remove_if_present, write_atomically};
use crate::node::options::UpOptions;
use anyhow::{Context, bail};
use clap::Parser;
use std::ffi::OsString;
use std::path::Path;

const FILE: &str = "options.json";
const SAVED: &[&str] = &[
    "--name",
    "--docker-host",
    "--listen",
    "--api-listen",
    "--data-port",
    "--peer",
    "--label",
    "--cpu",
    "--memory",
    "--max-pods",
    "--guest",
    "--confine",
    "--cap-processes",
    "--workflow-loopback",
    "--share",
    "--sleep-after",
    "--voters",
    "--autonomy",
];

fn option_of(argument: &str) -> &str {
    argument.split_once('=').map_or(argument, |(option, _)| option)
}

fn to_save(args: &UpArgs) -> Vec<String> {
    let line =
        args.without_passphrase(&Place::default()).into_iter().filter_map(|word| word.into_string().ok());
    line.filter(|argument| SAVED.contains(&option_of(argument))).collect()
}

/// Adds the saved options that `args` does not give. Also returns what was added.
pub(crate) fn restore(args: UpArgs, dir: &Path) -> anyhow::Result<(UpArgs, Vec<String>)> {
    let path = dir.join(FILE);
    if args.reset_options {
        return remove_if_present(&dir.join(NAME_FILE)).map(|()| (args, Vec::new()));
    }
    if !path.exists() {
        return Ok((args, Vec::new()));
    }
    let read = || {
        let mut saved: Vec<String> = serde_json::from_slice(&std::fs::read(&path)?)?;
        let given = to_save(&args);
        saved.retain(|old| given.iter().all(|new| option_of(new) != option_of(old)));
        let line = [OsString::from("gaggle")].into_iter().chain(args.without_passphrase(&Place::default()));
        match Cli::try_parse_from(line.chain(saved.iter().map(OsString::from)))?.command {
            Command::Up(merged) => Ok((merged, saved)),
            _ => bail!("they are not options of `gaggle up`"),
        }
    };
    read().with_context(|| {
        format!("cannot use the saved options in {} (--reset-options discards them)", path.display())
    })
}

/// The options that a plain `gaggle up` would run with.
pub(crate) fn effective(place: &Place) -> anyhow::Result<UpOptions> {
    let Command::Up(args) = Cli::try_parse_from(["gaggle", "up"])?.command else {
        bail!("`up` is not a command")
    };
    restore(args, &place.data_dir()?)?.0.into_options(place, None)
}

pub(crate) fn discard(dir: &Path) -> anyhow::Result<()> {
    remove_if_present(&dir.join(FILE))
}

pub(crate) fn save(args: &UpArgs, dir: &Path) -> anyhow::Result<()> {
    write_atomically(&dir.join(FILE), &serde_json::to_vec_pretty(&to_save(args))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(line: &str) -> UpArgs {
        let Command::Up(args) = Cli::parse_from(format!("gaggle up {line}").split_whitespace()).command
        else {
            unreachable!()
        };
        args
    }

    #[test]
    fn an_option_lasts_until_it_is_given_again_or_reset() {
        let dir = tempfile::tempdir().unwrap();
        let restored = |line: &str| restore(args(line), dir.path()).map(|(args, _)| args);
        save(&args("secret words -v --cpu 1 --max-pods 5 --label a=b --label c=d"), dir.path()).unwrap();
        assert_eq!(restored("").unwrap(), args("--cpu 1 --max-pods 5 --label a=b --label c=d"));
        assert_eq!(
            restored("--label e=f --max-pods 110").unwrap(),
            args("--cpu 1 --max-pods 110 --label e=f")
        );
        save(&args("--workflow-loopback"), dir.path()).unwrap();
        assert_eq!(restored("").unwrap(), args("--workflow-loopback"));
        assert_eq!(restored("--workflow-loopback=false").unwrap(), args("--workflow-loopback=false"));
        std::fs::write(dir.path().join(FILE), "[").unwrap();
        assert!(restored("").unwrap_err().to_string().contains("--reset-options"));
        assert_eq!(restored("--reset-options").unwrap(), args("--reset-options"));
    }
}
