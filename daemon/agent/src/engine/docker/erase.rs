//! Deleting directories with Docker's privileges. It needs no program in an image: when Docker unpacks a file at the path of a
//! directory, it first removes that with all its content.

use super::{Docker, translate};
use crate::engine::{ContainerSpec, Engine, EngineError, Mount, PAUSE_IMAGE};
use bollard::query_parameters::UploadToContainerOptions;
use sha2::{Digest, Sha256};
use std::io;
use std::path::Path;

const TARGET: &str = "/erased";

impl Docker {
    /// The container is never started.
    pub(super) async fn erase(&self, dir: &Path) -> Result<(), EngineError> {
        let listed = dir.to_owned();
        let archive = tokio::task::spawn_blocking(move || empty_files(&listed)).await;
        let archive = archive.map_err(io::Error::from).flatten();
        let archive = archive.map_err(|error| EngineError::Refused(format!("cannot list it: {error}")))?;
        let source = dir.to_string_lossy().into_owned();
        let name = format!("gaggle_erase_{:.12x}", Sha256::digest(&source));
        let mount = Mount::Bind { source, target: TARGET.to_owned(), read_only: false, propagation: None };
        let spec =
            ContainerSpec { image: PAUSE_IMAGE.to_owned(), mounts: vec![mount], ..ContainerSpec::default() };
        // A daemon that was killed may have left one.
        self.remove(&name).await?;
        let id = self.create_from(&name, translate::create_body(&spec)).await?;
        let options = UploadToContainerOptions { path: TARGET.to_owned(), ..Default::default() };
        let uploaded =
            self.client.upload_to_container(&id, Some(options), bollard::body_full(archive.into())).await;
        let removed = self.remove(&id).await;
        uploaded.map_err(self.error_of()).and(removed)
    }
}

/// An archive with an empty file in place of each subdirectory.
fn empty_files(dir: &Path) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(tar::EntryType::Regular);
            header.set_size(0);
            header.set_mode(0o600);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(0);
            archive.append_data(&mut header, entry.file_name(), io::empty())?;
        }
    }
    archive.into_inner()
}
