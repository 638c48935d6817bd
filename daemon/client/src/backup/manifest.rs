//! What one backup consists of.

use super::objects::Saved;
use super::repository::Repository;
use crate::failure::Tally;
use crate::volume::{path_of, printable};
use anyhow::{Context, anyhow, ensure};
use gaggle_base::listing::{Details, Entry, Listed};
use indicatif::HumanBytes;
use serde::{Deserialize, Serialize};

pub const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
pub struct Manifest {
    pub format: u32,
    pub objects: Vec<Saved>,
    pub volumes: Vec<Volume>,
}

#[derive(Serialize, Deserialize)]
pub struct Volume {
    pub namespace: String,
    pub name: String,
    /// The hash of its list of files: a JSON array of [`Listed`], parents first.
    pub listing: String,
    pub bytes: u64,
    /// The escaped paths of the files that could not be read, and are not in that list.
    pub missing: Vec<String>,
}

impl Manifest {
    pub async fn read(repository: &Repository, name: &str) -> anyhow::Result<Self> {
        #[derive(Deserialize)]
        struct Header {
            format: u32,
        }
        let bytes = repository.read_backup(name).await?;
        let damaged =
            || format!("the backup {name} in {repository} is damaged; choose another with --backup");
        let Header { format } = serde_json::from_slice(&bytes).with_context(damaged)?;
        ensure!(
            format == FORMAT,
            "the backup {name} has format {format}, and this release reads {FORMAT}; upgrade gaggle"
        );
        serde_json::from_slice(&bytes).with_context(damaged)
    }

    pub fn summary(&self) -> String {
        let bytes = HumanBytes(self.volumes.iter().map(|volume| volume.bytes).sum());
        let missing: usize = self.volumes.iter().map(|volume| volume.missing.len()).sum();
        let incomplete =
            if missing > 0 { format!(", INCOMPLETE: files missing: {missing}") } else { String::new() };
        format!("objects: {}, volumes: {} ({bytes}){incomplete}", self.objects.len(), self.volumes.len())
    }
}

impl Volume {
    pub async fn files(&self, repository: &Repository) -> anyhow::Result<Vec<(Entry, Details)>> {
        let listed: Vec<Listed> = serde_json::from_slice(&repository.read_piece(&self.listing).await?)?;
        Ok(listed.into_iter().map(|listed| (listed.entry, listed.details.unwrap_or_default())).collect())
    }

    /// A file of the volume, for messages.
    pub fn describe(&self, path: &str) -> String {
        format!("{}/{}:{}", self.namespace, self.name, printable(&path_of(path)))
    }

    /// Reports the wanted files that the backup lacks.
    pub fn report_missing(&self, is_wanted: impl Fn(&str) -> bool, tally: &mut Tally) {
        for path in self.missing.iter().filter(|path| is_wanted(path)) {
            let file = self.describe(path);
            tally.note::<()>(Err(anyhow!(
                "{file} was unreadable when this backup was made; an older one may have it"
            )));
        }
    }
}
