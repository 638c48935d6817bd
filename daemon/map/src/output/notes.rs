//! What the volume remembers about the runs into one output directory. No result depends on it.

use crate::cluster::is_full;
use crate::plan::digest;
use crate::plan::layout::ORIGINS;
use crate::run::Run;
use crate::store::Location;
use anyhow::Result;
use gaggle_client_base::platform;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::timeout;

/// A node that is off must not hold the run up.
const READ_WITHIN: Duration = Duration::from_secs(5);

/// The suffix of the note with the size that `--memory auto` has learnt.
pub(crate) const MEMORY: &str = ".memory";

/// What identifies a local directory. It is made again if somebody has removed it during the run.
pub(super) fn real_path(directory: &Path) -> Result<PathBuf> {
    platform::create_dir_all(directory)?;
    Ok(directory.canonicalize()?)
}

/// The note with this suffix.
pub(crate) fn of_output(Run { spec, volume, .. }: &Run<'_>, suffix: &str) -> Result<Location> {
    let place = [spec.host.name.clone(), real_path(&spec.output)?.into()];
    Ok(volume.root.join(ORIGINS).join(digest(place.iter().map(|part| part.as_encoded_bytes())) + suffix))
}

pub(crate) async fn read<T: DeserializeOwned>(run: &Run<'_>, note: &Location) -> Option<T> {
    serde_json::from_slice(&timeout(READ_WITHIN, run.volume.store.read(note, None)).await.ok()?.ok()?).ok()
}

/// Does nothing if the volume cannot be changed, and only warns if it is full.
pub(crate) async fn write(run: &Run<'_>, note: &Location, value: &impl Serialize) -> Result<()> {
    let store = run.volume.store;
    if !store.is_writable().await? {
        return Ok(());
    }
    let written = store.try_write(note, serde_json::to_vec(value)?).await;
    if let Err(error) = &written
        && is_full(&written)
    {
        run.events.warn(format!("later runs into this --output will not know of this one: {error:#}"));
        return Ok(());
    }
    written
}
