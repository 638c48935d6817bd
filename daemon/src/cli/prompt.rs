//! Asks on the terminal before a step that cannot be undone.

use anyhow::ensure;
use std::io::{IsTerminal, Write};

pub(super) fn confirm(question: &str) -> anyhow::Result<bool> {
    let input = std::io::stdin();
    ensure!(input.is_terminal(), "cannot prompt: stdin is not a terminal. Pass --yes to confirm");
    write!(std::io::stdout(), "{question} Type yes: ")?;
    std::io::stdout().flush()?;
    let mut answer = String::new();
    input.read_line(&mut answer)?;
    Ok(answer.trim() == "yes")
}
