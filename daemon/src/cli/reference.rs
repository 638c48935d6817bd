//! Keeps docs/reference.md equal to the text of `--help`. Run with `GAGGLE_PIN=1` to write it.

use super::Cli;
use clap::{Arg, Command, CommandFactory};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference.md");
const HEAD: &str = "# All commands and options

<!-- Generated from --help by `GAGGLE_PIN=1 scripts/test --unit reference::`. Do not edit. -->

`gaggle COMMAND --help` prints the same text. These options go with every command:
";

/// Text that Markdown shows as it is. Code spans stay.
fn literal(text: &str) -> String {
    let escaped = text.split('`').enumerate().map(|(index, part)| {
        let special = if index % 2 == 0 { "\\*_<[$|" } else { "|" };
        special.chars().fold(part.to_owned(), |text, c| text.replace(c, &format!("\\{c}")))
    });
    escaped.collect::<Vec<_>>().join("`")
}

fn row(arg: &Arg) -> String {
    let short = arg.get_short().filter(|_| arg.get_long().is_some());
    let short = short.map(|short| format!("-{short}, ")).unwrap_or_default();
    let help = arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default();
    let mut text = help.split_whitespace().collect::<Vec<_>>().join(" ");
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values();
        let values: Vec<_> = values.iter().filter(|it| !it.is_hide_set()).map(|it| it.get_name()).collect();
        let defaults: Vec<_> = arg.get_default_values().iter().map(|it| it.to_string_lossy()).collect();
        let variable = arg.get_env().unwrap_or_default().to_string_lossy().into_owned();
        for (label, value) in
            [("values", values.join(", ")), ("default", defaults.join(", ")), ("env", variable)]
        {
            if !value.is_empty() {
                text += &format!(" [{label}: {value}]");
            }
        }
    }
    format!("| {} | {} |\n", literal(&format!("`{short}{arg}`")), literal(text.trim()))
}

/// A table for each heading.
fn tables<'a>(args: impl Iterator<Item = &'a Arg>) -> String {
    let mut groups: Vec<(&str, String)> = Vec::new();
    for arg in args.filter(|arg| !arg.is_hide_set() && !["help", "version"].contains(&arg.get_id().as_str()))
    {
        let heading = arg.get_help_heading().unwrap_or("Option");
        match groups.iter_mut().find(|(known, _)| *known == heading) {
            Some((_, rows)) => *rows += &row(arg),
            None => groups.push((heading, row(arg))),
        }
    }
    groups.iter().map(|(heading, rows)| format!("\n| {heading} | Meaning |\n|---|---|\n{rows}")).collect()
}

/// The subcommands of `parent`, without the options that they inherit.
fn sections(parent: &Command, level: usize) -> String {
    let visible = parent.get_subcommands().filter(|it| !it.is_hide_set() && it.get_name() != "help");
    let mut commands: Vec<_> = visible.collect();
    commands.sort_by_key(|command| command.get_name());
    let section = |command: &Command| {
        let is_own =
            |arg: &&Arg| !parent.get_arguments().any(|it| it.is_global_set() && it.get_id() == arg.get_id());
        let about = command.get_long_about().or(command.get_about()).map(ToString::to_string);
        let after = command.get_after_help().map(|text| format!("\n\n{text}"));
        format!(
            "\n{} {}\n\n{}\n\n```text\n{}{}\n```\n{}{}",
            "#".repeat(level),
            command.get_bin_name().unwrap_or_default(),
            literal(&about.unwrap_or_default()),
            command.clone().render_usage(),
            after.unwrap_or_default(),
            tables(command.get_arguments().filter(is_own)),
            sections(command, level + 1),
        )
    };
    commands.into_iter().map(section).collect()
}

#[test]
fn the_page_has_the_text_of_help() {
    let mut cli = Cli::command();
    cli.build();
    let page = format!("{HEAD}{}{}", tables(cli.get_arguments()), sections(&cli, 2));
    if std::env::var_os("GAGGLE_PIN").is_some() {
        std::fs::write(PAGE, &page).unwrap();
    }
    let is_current = std::fs::read_to_string(PAGE).unwrap() == page;
    assert!(is_current, "docs/reference.md is outdated; run GAGGLE_PIN=1 scripts/test --unit reference::");
}

#[test]
fn help_text_stays_text() {
    assert_eq!(literal(r"a|b *.root <x> `*|_`"), r"a\|b \*.root \<x> `*\|_`");
}
