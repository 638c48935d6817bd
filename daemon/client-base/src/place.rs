//! The options that choose a cluster.

use crate::failure::Usage;
use clap::Args;
use gaggle_base::paths::Account;
use std::path::PathBuf;

/// Which daemon is meant.
#[derive(Args, Clone, Debug, Default, PartialEq)]
#[command(next_help_heading = "Which daemon")]
pub struct Place {
    /// Where the node keeps its data [default: /var/lib/gaggle for root, else ~/.local/share/gaggle]
    #[arg(long, global = true, value_name = "DIR", env = "GAGGLE_DATA_DIR")]
    pub data_dir: Option<PathBuf>,
    /// Reach the API by this kubeconfig instead of the one in the data directory [default without --data-dir: $KUBECONFIG]
    #[arg(long, global = true, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
}

impl Place {
    /// The named data directory, or this user's default.
    pub fn data_dir(&self) -> Result<PathBuf, Usage> {
        let dir = self.data_dir.clone().or_else(|| Account::current().data_dir());
        let remedy = "there is no home directory to keep the node's data in: name one with --data-dir DIR";
        dir.ok_or_else(|| Usage(remedy.into()))
    }
}
