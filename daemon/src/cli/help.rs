//! The text of `gaggle --help`, which lists the commands by task.

use clap::Command;
use std::fmt::Write;

const TASKS: [(&str, &[&str]); 6] = [
    ("Get started", &["up", "map", "status", "dashboard"]),
    ("Run other work", &["run", "workflow", "apply", "scale", "wait", "delete"]),
    ("Move data and images", &["volume", "image", "cp", "backup", "restore"]),
    ("Inspect and debug", &["get", "describe", "logs", "exec", "port-forward", "top", "usage", "lab"]),
    ("Look after this node", &["doctor", "pause", "resume", "down", "reset"]),
    (
        "Administer the cluster",
        &["kubeconfig", "allow-mount", "invite", "evict", "rekey", "recover", "completion", "version"],
    ),
];

pub(crate) const EXAMPLES: &str = "\
Examples:
  gaggle up                   on the first node; prints a passphrase
  gaggle up --ask             on every other node; asks for it
  gaggle map --image analysis:1 --include skim.py --output results/ data/*.root -- python skim.py {input} {output}
  sudo gaggle kubeconfig --login ben     lets Ben use gaggle without sudo
  gaggle COMMAND --help       the options of one command

kubectl works too: gaggle kubeconfig > config && kubectl --kubeconfig config get nodes

Exit codes: 0 success, 1 failure, 2 usage error. exec returns its command's exit code.";

/// clap has no headings for subcommands, so they are listed in the template.
pub(crate) fn by_task(cli: Command) -> Command {
    let styles = cli.get_styles();
    let header = styles.get_header();
    let literal = styles.get_literal();
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (task, names) in TASKS {
        // Writing to a string cannot fail.
        _ = writeln!(template, "\n{header}{task}:{header:#}");
        for command in names.iter().filter_map(|name| cli.find_subcommand(name)) {
            let about = command.get_about().cloned().unwrap_or_default();
            _ = writeln!(template, "  {literal}{:<14}{literal:#}{about}", command.get_name());
        }
    }
    _ = write!(template, "\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    cli.help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn every_command_is_listed_once_and_map_is_second() {
        let cli = crate::cli::Cli::command();
        let visible = cli.get_subcommands().filter(|command| !command.is_hide_set());
        let mut expected: Vec<String> = visible.map(|command| command.get_name().to_owned()).collect();
        let help = by_task(cli).render_help().to_string();
        let (commands, options) = help.split_once("Options:").unwrap();
        let rows = commands.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        let mut listed: Vec<&str> = rows.collect();
        assert_eq!(listed[..2], ["up", "map"]);
        listed.sort_unstable();
        expected.sort_unstable();
        assert_eq!(listed, expected);
        assert!(options.contains("--kubeconfig <FILE>"), "{options}");
    }
}
