//! `gaggle evict`: removes a desktop for good, also one that is dead.

use super::Place;
use super::target::Query;
use gaggle_client_base::connection::Connection;
use gaggle_client_base::failure::{AlreadyReported, Usage};
use serde_json::Value;
use std::io::{BufRead, IsTerminal, Write};

/// Permanently remove a node, whether or not it is running
///
/// Its pods are recreated elsewhere, and its key is refused from now on: if it is still running, its daemon
/// stops. A node that is only switched off for a while needs no eviction.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES)]
pub struct EvictArgs {
    /// The node, as `gaggle status` lists it, or its id
    #[arg(value_name = "NAME")]
    node: String,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

const EXAMPLES: &str = "\
Examples:
  gaggle evict pc7
  gaggle evict pc7 --yes

To come back, the node needs a new key: gaggle up --data-dir NEW-DIRECTORY, or the old one moved away.";

pub(crate) async fn run(place: &Place, args: EvictArgs) -> anyhow::Result<()> {
    if !args.yes && !confirmed(&args.node)? {
        writeln!(std::io::stdout(), "{} stays", args.node)?;
        return Err(AlreadyReported.into());
    }
    let connection = Connection::open(place).await?;
    let path = Query::default().with("node", &args.node).on("/gaggle/v1/evict");
    let answer = connection.post(&path, &Value::Null).await?;
    let told = |field: &str| answer[field].as_str().unwrap_or_default().to_owned();
    writeln!(
        std::io::stdout(),
        "{} evicted; its key {} is refused from now on",
        told("evicted"),
        told("id")
    )?;
    eprintln!(
        "That machine still holds the cluster's key, so whoever has it remains an administrator. Unless it is destroyed or \
         stays in trusted hands, run `sudo gaggle rekey`."
    );
    Ok(())
}

fn confirmed(node: &str) -> anyhow::Result<bool> {
    let input = std::io::stdin();
    anyhow::ensure!(
        input.is_terminal(),
        Usage(format!("cannot prompt: not a terminal. Confirm with `gaggle evict {node} --yes`"))
    );
    let mut out = std::io::stdout().lock();
    write!(out, "Evict {node} permanently? Its pods will move and its key will be refused. [y/N] ")?;
    out.flush()?;
    let mut line = String::new();
    input.lock().read_line(&mut line)?;
    Ok(is_yes(&line))
}

fn is_yes(line: &str) -> bool {
    matches!(line.trim().to_ascii_lowercase().as_str(), "y" | "yes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_yes_evicts() {
        for (line, yes) in
            [("y\n", true), ("Yes\r\n", true), ("\n", false), ("", false), ("no\n", false), ("yep", false)]
        {
            assert_eq!(is_yes(line), yes, "{line:?}");
        }
    }
}
