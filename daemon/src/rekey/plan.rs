//! The file in which `gaggle rekey` tells its node what to do. It stays until the command has finished.

use crate::node::datadir::{read_if_present, remove_if_present, write_atomically};
use anyhow::Context;
use serde::{Deserialize, Serialize};
use std::path::Path;

const FILE: &str = "rekey.json";

#[derive(Serialize, Deserialize)]
pub(crate) struct Plan {
    pub key: [u8; 32],
    /// Those that the administrator has confirmed.
    pub recipients: Vec<Recipient>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Recipient {
    pub name: String,
    /// The peer ID.
    pub id: String,
}

impl Plan {
    pub(crate) fn read(dir: &Path) -> anyhow::Result<Option<Self>> {
        let file = dir.join(FILE);
        let plan = read_if_present(&file)?.map(|bytes| serde_json::from_slice(&bytes)).transpose();
        plan.with_context(|| {
            format!("{} is damaged: remove it, and run `gaggle rekey` again", file.display())
        })
    }

    pub(crate) fn write(&self, dir: &Path) -> anyhow::Result<()> {
        write_atomically(&dir.join(FILE), &serde_json::to_vec(self)?)
    }

    pub(crate) fn remove(dir: &Path) -> anyhow::Result<()> {
        remove_if_present(&dir.join(FILE))
    }
}
