//! Fills the volume of a pod's input artifacts. The volume appears only when it is complete.

use super::{Stores, about, buckets, keyed, resolve, save};
use crate::spec::VOLUMES;
use flate2::read::MultiGzDecoder;
use futures::{StreamExt, stream};
use gaggle_base::storage::ArtifactError;
use gaggle_base::unpack::{room, unpack};
use gaggle_base::web::through_outages;
use gaggle_workflow::keys::key_of;
use gaggle_workflow::record::Artifact;
use gaggle_workflow::task::INPUTS_VOLUME;
use std::fs::{self, File, Permissions};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

pub(crate) async fn stage(inputs: &[Artifact], stores: &Stores, pod_dir: &Path) -> Result<(), ArtifactError> {
    let (volume, work) = (pod_dir.join(VOLUMES).join(INPUTS_VOLUME), pod_dir.join("staging"));
    if tokio::fs::try_exists(&volume).await? {
        return Ok(());
    }
    // Left by an attempt that was interrupted.
    _ = tokio::fs::remove_dir_all(&work).await;
    let ready = work.join("ready");
    for dir in [&ready, &pod_dir.join(VOLUMES)] {
        tokio::fs::DirBuilder::new().recursive(true).mode(0o711).create(dir).await?;
    }
    tokio::fs::set_permissions(&work, Permissions::from_mode(0o700)).await?;
    for (index, input) in inputs.iter().enumerate() {
        let placed = async {
            let (file, input, ready) = (work.join(index.to_string()), input.clone(), ready.clone());
            fetch(&input, stores, &file).await?;
            Ok(tokio::task::spawn_blocking(move || place(&input, &file, &ready))
                .await
                .map_err(io::Error::from)??)
        };
        match placed.await {
            Err(ArtifactError::NotFound) if input.optional => {}
            other => other.map_err(|error| about("inputs.artifacts", &input.name, error))?,
        }
    }
    tokio::fs::rename(ready, volume).await?;
    Ok(tokio::fs::remove_dir_all(work).await?)
}

async fn fetch(input: &Artifact, stores: &Stores, to: &Path) -> Result<(), ArtifactError> {
    let left = room(to.parent().unwrap_or(to))?;
    let saved = match input {
        _ if key_of(input).is_some() => return keyed::assemble(input, stores, to).await,
        Artifact { blob: Some(blob), .. } => return stores.save_blob(blob, to).await,
        Artifact { bucket: Some(location), .. } => return Ok(buckets::download(location, stores, to).await?),
        Artifact { data: Some(data), .. } => {
            save(stream::iter([Ok(data.clone().into_bytes())]).boxed(), to, left).await
        }
        Artifact { url: Some(url), .. } => {
            let download = || async { save(stores.web.download(url, &input.headers).await?, to, left).await };
            through_outages(&stores.waiting, download).await
        }
        _ => return Err(ArtifactError::NotFound),
    };
    Ok(saved.map(drop)?)
}

/// Unpacks what was fetched if it is an archive, and moves the wanted part into `ready`.
fn place(input: &Artifact, file: &Path, ready: &Path) -> io::Result<()> {
    // The annotation is the pod author's, who may not be the engine.
    if Path::new(&input.name).file_name().is_none_or(|name| *name != *input.name) {
        return Err(io::Error::other("the name is not a file name"));
    }
    let file = file.canonicalize()?;
    let (dir, mut header) = (file.with_extension("d"), [0; 512]);
    let root = if key_of(input).is_some() {
        file.clone()
    } else if input.blob.is_some() {
        unpack(BufReader::new(File::open(&file)?), &dir)?
    } else if !input.plain
        && file.is_file()
        && MultiGzDecoder::new(File::open(&file)?).read_exact(&mut header).is_ok()
        && header[257..].starts_with(b"ustar")
    {
        unpack(MultiGzDecoder::new(File::open(&file)?), &dir)?
    } else {
        file.clone()
    };
    let bound = if root == file { &file } else { &dir };
    let wanted = resolve(&root, input.sub_path.as_deref().unwrap_or_default(), bound)?;
    let target = ready.join(&input.name);
    fs::rename(wanted, &target)?;
    set_modes(input, &target)
}

/// The container may run as any user, so all users get the owner's permissions unless `mode` says otherwise.
fn set_modes(input: &Artifact, root: &Path) -> io::Result<()> {
    let mut next = vec![root.to_owned()];
    while let Some(path) = next.pop() {
        let metadata = path.symlink_metadata()?;
        let given = input.mode.filter(|_| input.recurse_mode || path == root);
        let mut mode = given.unwrap_or((metadata.permissions().mode() >> 6 & 0o7) * 0o111) & 0o777;
        if metadata.is_dir() {
            // The agent must be able to remove it.
            mode |= 0o700;
            next.extend(fs::read_dir(&path)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?);
        }
        if !metadata.is_symlink() {
            fs::set_permissions(&path, Permissions::from_mode(mode))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_base::web::{Client, Origin};

    #[tokio::test]
    async fn raw_inputs_are_staged_under_their_names_and_nowhere_else() {
        let dir = tempfile::tempdir().unwrap();
        let raw =
            |name: &str| [Artifact { name: name.into(), data: Some("text".into()), ..Artifact::default() }];
        let stores = Stores {
            namespace: "a".into(),
            blobs: None,
            view: gaggle_sched::state::View::default(),
            web: Client::new(Origin::Workflow(None)),
            waiting: Default::default(),
        };
        let error = stage(&raw("../../out"), &stores, dir.path()).await.unwrap_err();
        assert!(error.to_string().contains("not a file name"), "{error}");
        stage(&raw("in"), &stores, dir.path()).await.unwrap();
        assert_eq!(
            fs::read_to_string(dir.path().join(VOLUMES).join(INPUTS_VOLUME).join("in")).unwrap(),
            "text"
        );
    }
}
