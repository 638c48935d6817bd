//! Checks a history that `gaggle lab chaos` recorded.

use anyhow::{Result, ensure};
use clap::Parser;
use gaggle_lab::history::check::{describe, judge};
use gaggle_lab::history::record::History;
use gaggle_lab::history::tally::Tally;
use std::path::PathBuf;

/// Checks a recorded history again. `gaggle lab chaos` records one.
#[derive(Parser)]
struct Arguments {
    /// The history.jsonl in a report's directory.
    #[arg(long)]
    judge: PathBuf,
}

fn main() -> Result<()> {
    let history = History::read(&Arguments::parse().judge)?;
    let violations = judge(&history);
    ensure!(violations.is_empty(), "{}", describe(&history, &violations));
    println!("no violation: {}", Tally::of(&history));
    Ok(())
}
