//! The command line, as the help texts of `gaggle` and `gaggle-client` show it.

use super::Surface;
use crate::released::require_released_binary;
use anyhow::{Result, ensure};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// Spellings that no help text shows.
const HIDDEN: [&str; 11] = [
    "map --cpus=1",
    "delete --cascade=true",
    "delete --cascade=false",
    "workflow cwftmpl",
    "workflow cwft",
    "volume ls -r",
    "top node",
    "top no",
    "top pod",
    "top po",
    "man-pages",
];

fn help<'a>(program: &Path, words: impl IntoIterator<Item = &'a str>) -> Result<Output> {
    Ok(Command::new(program).args(words).arg("-h").env_clear().stdin(Stdio::null()).output()?)
}

/// The values of a note such as `[possible values: a, b]`.
fn note<'a>(line: &'a str, label: &str) -> Vec<&'a str> {
    let note = line.split_once(&format!("[{label}: ")).and_then(|(_, rest)| rest.split_once(']'));
    note.map(|(values, _)| values.split(", ").collect()).unwrap_or_default()
}

/// Adds a command's flags, values and variables, and then those of its subcommands.
fn add_command(surface: &mut Surface, program: &Path, words: &[&str]) -> Result<()> {
    let name = program.file_name().unwrap_or_default().to_string_lossy();
    let subject = [&[&*name], words].concat().join(" ");
    let output = help(program, words.iter().copied())?;
    ensure!(output.status.success(), "`{subject} -h` failed: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout)?;
    // A long entry has its description on the next line.
    let text = text.replace("\n          ", "  ");
    let mut lists_commands = true;
    let mut position = 0;
    for line in text.lines().take_while(|line| !line.starts_with("Example")) {
        lists_commands &= !matches!(line, "Arguments:" | "Options:");
        let Some(entry) = line.strip_prefix("  ").map(str::trim_start) else { continue };
        let head = entry.split("  ").next().unwrap_or_default();
        let aliases = [note(entry, "alias"), note(entry, "aliases")].concat();
        let values = note(entry, "possible values");
        if lists_commands {
            for command in aliases.into_iter().chain([head]).filter(|command| *command != "help") {
                add_command(surface, program, &[words, &[command]].concat())?;
            }
        } else if head.starts_with('-') {
            let flags = head.split([',', ' ', '[', '.']).filter(|word| word.starts_with('-'));
            // `--flag=` needs a value, and `--flag` needs none.
            let suffix = if head.contains(" <") { "=" } else { "" };
            for flag in flags.chain(aliases) {
                surface.add(&subject, [format!("{flag}{suffix}")]);
                surface.add(&subject, values.iter().map(|value| format!("{flag}={value}")));
            }
            surface.add(&subject, note(entry, "env").iter().map(|name| format!("${name}")));
        } else if head.starts_with(['<', '[']) {
            position += 1;
            surface.add(&subject, [format!("#{position}")]);
            surface.add(&subject, values.iter().map(|value| format!("#{position}={value}")));
        }
    }
    Ok(())
}

fn surface() -> Result<Surface> {
    let built = std::env::current_exe()?.with_file_name("../gaggle");
    let gaggle = std::env::var_os("GAGGLE_BINARY").map_or(built, PathBuf::from);
    let gaggle = std::path::absolute(gaggle)?;
    let mut surface = Surface::default();
    for name in ["gaggle", "gaggle-client"] {
        let program = gaggle.parent().unwrap_or(&gaggle).join(name);
        ensure!(program.exists(), "{} not found: run `cargo build --workspace --bins`", program.display());
        add_command(&mut surface, &program, &[])?;
        // The help no longer shows them.
        for flag in ["--keep-entrypoint", "--prune"] {
            let is_accepted = help(&program, ["map", flag])?.status.success();
            surface.add(&format!("{name} map"), is_accepted.then_some(flag));
        }
    }
    let is_accepted = |line: &str| help(&gaggle, line.split(' ')).map(|output| output.status.success());
    ensure!(!is_accepted("up --unknown")? && !is_accepted("top unknown")?, "-h hides wrong spellings");
    surface.add("gaggle invite", is_accepted("invite --users=1 --isolate")?.then_some("--isolate"));
    surface.add("gaggle invite", is_accepted("invite --ask")?.then_some("--ask"));
    surface.add("gaggle invite", is_accepted("invite --passphrase-file=f")?.then_some("--passphrase-file="));
    for line in HIDDEN {
        surface.add(&format!("gaggle {line}"), is_accepted(line)?.then_some("accepted"));
    }
    Ok(surface)
}

#[test]
fn released_commands_and_flags_remain() -> Result<()> {
    surface()?.includes_snapshot("commands")
}

#[test]
#[ignore = "overwrites the snapshot"]
fn write_fixtures() -> Result<()> {
    require_released_binary();
    surface()?.save("commands")
}
