//! Puts together an input whose key has no bucket, from the blobs that were saved at, above and below that key.

use super::{Stores, resolve};
use flate2::Compression;
use flate2::write::GzEncoder;
use gaggle_base::storage::ArtifactError;
use gaggle_base::unpack::unpack;
use gaggle_workflow::keys::{self, Part, Place};
use gaggle_workflow::record::{Artifact, NODES};
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Component, Path};

/// Makes `to` the input's file or directory.
pub(crate) async fn assemble(input: &Artifact, stores: &Stores, to: &Path) -> Result<(), ArtifactError> {
    let nodes: Vec<_> = stores
        .view
        .read(|store| store.list(&NODES, Some(&stores.namespace)).map(|(_, node)| node.clone()).collect());
    let input = input.clone();
    let parts =
        tokio::task::spawn_blocking(move || keys::parts(&input, &nodes)).await.map_err(io::Error::from)?;
    let work = to.with_extension("part");
    let mut found = Err(ArtifactError::NotFound);
    for Part { blob, place } in parts {
        tokio::fs::create_dir(&work).await?;
        let added = async {
            let archive = work.join("blob");
            stores.save_blob(&blob, &archive).await?;
            let to = to.to_owned();
            let added = tokio::task::spawn_blocking(move || add(&archive, &place, &to));
            Ok(added.await.map_err(io::Error::from)??)
        };
        match added.await {
            Ok(()) => found = Ok(()),
            Err(ArtifactError::NotFound) => {}
            Err(error) => return Err(error),
        }
        tokio::fs::remove_dir_all(&work).await?;
    }
    found
}

/// Lays a blob's share of the input over `to`. It works in the archive's directory.
fn add(archive: &Path, place: &Place, to: &Path) -> io::Result<()> {
    let archive = archive.canonicalize()?;
    let dir = archive.with_file_name("unpacked");
    let unpacked = |below: &str| resolve(&unpack(BufReader::new(File::open(&archive)?), &dir)?, below, &dir);
    let (content, path) = match place {
        Place::Holds(below) => return merge(&unpacked(below)?, to),
        Place::Unpacked(path) => (unpacked("")?, path),
        Place::Packed(path) => {
            let packed = archive.with_extension("tgz");
            let mut encoder = GzEncoder::new(File::create(&packed)?, Compression::fast());
            io::copy(&mut File::open(&archive)?, &mut encoder)?;
            encoder.finish()?;
            (packed, path)
        }
    };
    if !Path::new(path).components().all(|part| matches!(part, Component::Normal(_))) {
        return Err(io::Error::other(format!(
            "the key of {path} below it is not a path: save it without '..'"
        )));
    }
    // A new tree, since `to` may have a link on the way.
    let tree = archive.with_file_name("tree");
    let target = tree.join(path);
    fs::create_dir_all(target.parent().unwrap_or(&tree))?;
    fs::rename(content, target)?;
    merge(&tree, to)
}

/// Moves `from` to `to`. Directories are merged, anything else is replaced, and no link is followed.
fn merge(from: &Path, to: &Path) -> io::Result<()> {
    let mut moves = vec![(from.to_owned(), to.to_owned())];
    while let Some((from, to)) = moves.pop() {
        match to.symlink_metadata() {
            Ok(old) if old.is_dir() && from.symlink_metadata()?.is_dir() => {
                for entry in fs::read_dir(&from)? {
                    let name = entry?.file_name();
                    moves.push((from.join(&name), to.join(&name)));
                }
                continue;
            }
            Ok(old) if old.is_dir() => fs::remove_dir_all(&to)?,
            Ok(_) => fs::remove_file(&to)?,
            Err(_) => {}
        }
        fs::rename(from, to)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blobs_are_laid_over_each_other_and_no_link_leads_outside() {
        let dir = tempfile::tempdir().unwrap();
        let [saved, outside, to] = ["saved", "outside", "to"].map(|name| dir.path().join(name));
        [&saved, &outside].iter().for_each(|dir| fs::create_dir(dir).unwrap());
        fs::write(saved.join("file"), "text").unwrap();
        std::os::unix::fs::symlink(&outside, saved.join("link")).unwrap();
        let add = |place: Place| {
            let work = tempfile::tempdir_in(&dir).unwrap();
            let mut archive = tar::Builder::new(File::create(work.path().join("blob")).unwrap());
            archive.follow_symlinks(false);
            archive.append_dir_all("saved", &saved).and_then(|()| archive.finish()).unwrap();
            add(&work.path().join("blob"), &place, &to).map_err(|error| error.kind())
        };
        for below in ["link", "absent", "file/absent", "../../blob"] {
            assert_eq!(add(Place::Holds(below.into())), Err(io::ErrorKind::NotFound), "{below}");
        }
        assert!(add(Place::Unpacked("../up".into())).is_err());
        for place in
            [Place::Holds(String::new()), Place::Unpacked("link/in".into()), Place::Packed("a.tgz".into())]
        {
            add(place).unwrap();
        }
        assert!(["file", "link/in/file", "a.tgz"].iter().all(|file| to.join(file).is_file()));
        assert_eq!(fs::read_dir(outside).unwrap().count(), 0);
    }
}
