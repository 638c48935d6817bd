//! The local paths on a command line, which decide as whom a command under `sudo` uses files.

use clap::{ArgMatches, ValueHint};
use gaggle_client_base::platform::Need;
use std::path::PathBuf;

/// The arguments that name where a command writes: the command's last word, and the argument's ID.
const WRITTEN: [(&str, &str); 10] = [
    ("map", "output"),
    ("map", "lock"),
    ("map", "logs"),
    ("map", "report"),
    ("backup", "location"),
    ("backup", "key_file"),
    ("restore", "to"),
    ("get", "target"),
    ("cp", "destination"),
    ("cp", "directory"),
];

/// The values of all arguments that are a `PathBuf` or have a path as their `value_hint`.
pub(crate) fn of(command: &clap::Command, matches: &ArgMatches) -> Vec<(PathBuf, Need)> {
    if let Some((name, matches)) = matches.subcommand() {
        return command.find_subcommand(name).map(|command| of(command, matches)).unwrap_or_default();
    }
    let mut paths = Vec::new();
    for argument in command.get_arguments() {
        let need = match argument.get_id().as_str() {
            _ if argument.get_value_hint() != ValueHint::AnyPath => continue,
            "data_dir" => continue,
            "kubeconfig" => Need::Kubeconfig,
            id if WRITTEN.contains(&(command.get_name(), id)) => Need::Write,
            _ => Need::Read,
        };
        let values = matches.get_raw(argument.get_id().as_str()).into_iter().flatten();
        paths.extend(
            values.filter(|value| is_local(&value.to_string_lossy())).map(|value| (value.into(), need)),
        );
    }
    paths
}

/// Not standard input or output, a URL, or a path in a pod or volume.
fn is_local(value: &str) -> bool {
    value != "-" && (value.starts_with(['/', '.']) || !value.contains(':'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Args, Subcommand};

    fn paths(line: &str) -> String {
        let cli = gaggle_client_base::Place::augment_args(clap::Command::new("gaggle"));
        let mut cli = crate::Command::augment_subcommands(cli);
        let matches = cli.try_get_matches_from_mut(["gaggle"].into_iter().chain(line.split(' '))).unwrap();
        let paths = of(&cli, &matches).into_iter().map(|(path, need)| format!("{need:?} {}", path.display()));
        let mut paths: Vec<_> = paths.collect();
        paths.sort();
        paths.join(", ")
    }

    #[test]
    fn each_command_names_what_it_reads_and_writes() {
        for (line, expected) in [
            (
                "map --image i -o out --logs l --report r --lock k --include s a data:b -- cat x",
                "Read a, Read s, Write k, Write l, Write out, Write r",
            ),
            ("--data-dir d --kubeconfig k status", "Kubeconfig k"),
            ("apply -f a -f - -f ./b:c", "Read ./b:c, Read a"),
            ("backup b", "Write b"),
            ("backup s3://bucket/b", ""),
            ("restore b --to t", "Read b, Write t"),
            ("cp ns/pod:/a b", "Write b"),
            ("cp a pod:/b", "Read a"),
            ("volume put a data", "Read a"),
            ("volume get data", "Write ."),
            ("volume serve d raw", "Read d"),
            ("image load i.tar", "Read i.tar"),
            ("workflow submit w.yaml", "Read w.yaml"),
            ("workflow lint w.yaml", "Read w.yaml"),
            ("workflow cp name d", "Write d"),
        ] {
            assert_eq!(paths(line), expected, "{line}");
        }
    }
}
