//! Reading all of one backup.

use super::fault::{Unusable, remedy};
use super::index::{Index, Stored};
use super::manifest::{all_pieces, pieces_of};
use super::pieces::{Pieces, Reading};
use super::repository::Repository;
use crate::say;
use anyhow::{anyhow, ensure};
use gaggle_client_base::failure::{self, Tally};

pub(super) async fn run(repository: &Repository, stored: &Stored<Index>) -> anyhow::Result<()> {
    let index = &stored.content;
    let mut tally = Tally::default();
    let mut is_intact = true;
    let mut report = |what: &str, fault: Option<&Unusable>| {
        if let Some(fault) = fault {
            is_intact = false;
            failure::print(&anyhow!("{what}: {fault}"));
        }
    };
    report("one of the index's two copies", stored.fault.as_ref());
    let mut pieces = Pieces::open(repository, Reading::All).await?;
    for volume in &index.manifest.volumes {
        volume.report_missing(|_| true, &mut tally);
        let name = volume.full_name();
        let listing = index.listing(repository, volume).await?;
        report(&format!("the list of the files of {name}"), listing.as_ref().err());
        let Ok(listing) = listing else { continue };
        report(&format!("one of the two lists of the files of {name}"), listing.fault.as_ref());
        pieces.check(&name, all_pieces(&listing.content)).await?;
        for (entry, _) in &listing.content {
            report(&volume.describe(&entry.path), pieces_of(entry).find_map(|(hash, _)| pieces.fault(hash)));
        }
    }
    if !index.has_checksum {
        eprintln!(
            "Warning: the objects were not checked: the release that made this backup gave them no checksum"
        );
    }
    ensure!(is_intact, "the backup is damaged; {}", remedy(repository));
    tally.finish()?;
    say("all files are intact");
    Ok(())
}
