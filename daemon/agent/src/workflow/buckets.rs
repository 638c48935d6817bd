//! Artifacts in buckets, in Argo's layout: one `.tar.gz` object, or with `archive: none` one object per file.

use super::{Stores, save};
use flate2::Compression;
use flate2::write::GzEncoder;
use gaggle_base::pods::ByteStream;
use gaggle_base::unpack::room;
use gaggle_base::web::{self, through_outages};
use gaggle_workflow::record::Artifact;
use gaggle_workflow::spec::Location;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, SeekFrom};
use std::path::{Path, PathBuf};
use tar::EntryType;
use tokio::io::AsyncSeekExt;

/// Files of one output that is not archived.
const MAX_FILES: usize = 100_000;

/// Saves the object at the location's key as the file `to`, or the objects under that key as the directory `to`.
pub(super) async fn download(location: &Location, stores: &Stores, to: &Path) -> io::Result<()> {
    let work = async {
        let bucket = stores.bucket(location)?;
        let key = location.key().trim_matches('/');
        let mut left = room(to.parent().unwrap_or(to))?;
        let object_or_listing = || async {
            let object = bucket.get(key).await?;
            let files = match object {
                Some((1.., _)) => Vec::new(),
                // Some servers answer for a directory with an empty object. Reading a file needs no right to list.
                Some(_) => match bucket.list(key).await {
                    Err(error) if web::Error::is_outage(&error) => return Err(error),
                    listed => listed.unwrap_or_default(),
                },
                None => bucket.list(key).await?,
            };
            if files.is_empty() {
                save(object.ok_or(io::ErrorKind::NotFound)?.1, to, left).await?;
            }
            Ok(files)
        };
        for file in through_outages(&stores.waiting, object_or_listing).await? {
            let below =
                Path::new(file.trim_start_matches('/')).strip_prefix(key).map_err(io::Error::other)?;
            let target = to.join(below);
            tokio::fs::create_dir_all(target.parent().unwrap_or(to)).await?;
            let fetch = || async {
                let vanished = || io::Error::other(format!("{file} has vanished"));
                save(bucket.get(&file).await?.ok_or_else(vanished)?.1, &target, left).await
            };
            left = through_outages(&stores.waiting, fetch).await?;
        }
        io::Result::Ok(())
    };
    work.await.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => error,
        _ => io::Error::other(format!("{location}: {error}")),
    })
}

/// Uploads the tar archive of an output. It is saved in `pod_dir` first, so that every size is known.
pub(crate) async fn upload(
    output: &Artifact,
    location: &Location,
    stores: &Stores,
    archive: ByteStream,
    pod_dir: &Path,
) -> io::Result<()> {
    let (tar, gzip) = (pod_dir.join("output.tar"), pod_dir.join("output.tgz"));
    let work = async {
        let bucket = stores.bucket(location)?;
        save(archive, &tar, room(pod_dir)?).await?;
        let (from, to, key) = (tar.clone(), gzip.clone(), location.key().to_owned());
        let (is_plain, level) = (output.plain, output.compression);
        let objects = tokio::task::spawn_blocking(move || match is_plain {
            true => members(&from, &key),
            false => Ok(BTreeMap::from([(key, (0, compress(&from, &to, level)?))])),
        });
        let objects = objects.await??;
        for (key, (start, size)) in objects {
            let put = || async {
                let mut file = tokio::fs::File::open(if is_plain { &tar } else { &gzip }).await?;
                file.seek(SeekFrom::Start(start)).await?;
                bucket.put(&key, size, file).await
            };
            through_outages(&stores.waiting, put).await?;
        }
        io::Result::Ok(())
    };
    let uploaded = work.await;
    for file in [tar, gzip] {
        _ = tokio::fs::remove_file(file).await;
    }
    uploaded.map_err(|error| io::Error::other(format!("{location}: {error}")))
}

/// Returns the size of the new file.
fn compress(from: &Path, to: &Path, level: Option<u32>) -> io::Result<u64> {
    if from.metadata()?.len() > room(from)? {
        return Err(gaggle_base::unpack::too_large());
    }
    let level = level.map_or_else(Compression::default, |level| Compression::new(level.min(9)));
    let mut encoder = GzEncoder::new(File::create(to)?, level);
    io::copy(&mut BufReader::new(File::open(from)?), &mut encoder)?;
    Ok(encoder.finish()?.metadata()?.len())
}

/// The key of each file in an archive, with its offset and size there. As in Argo, symbolic links are left out.
fn members(tar: &Path, key: &str) -> io::Result<BTreeMap<String, (u64, u64)>> {
    let key_of = |path: &Path| {
        // The archive's root is the output itself. A single file goes into a key that names a directory.
        let below: PathBuf = path.iter().skip(1).collect();
        let below = if below.as_os_str().is_empty() && key.ends_with('/') { path } else { &below };
        let below =
            below.to_str().ok_or_else(|| io::Error::other(format!("the name {path:?} is not UTF-8")))?;
        io::Result::Ok(format!("{}/{below}", key.trim_end_matches('/')))
    };
    let (mut archive, mut objects) = (tar::Archive::new(File::open(tar)?), BTreeMap::new());
    for entry in archive.entries_with_seek()? {
        let entry = entry?;
        let range = match (entry.header().entry_type(), entry.link_name()?) {
            (EntryType::Regular, _) => Some((entry.raw_file_position(), entry.size())),
            (EntryType::Link, Some(target)) => objects.get(&key_of(&target)?).copied(),
            _ => None,
        };
        if let Some(range) = range {
            objects.insert(key_of(&entry.path()?)?, range);
        }
        if objects.len() > MAX_FILES {
            return Err(io::Error::other(format!(
                "it has more than {MAX_FILES} files: remove `archive: none`"
            )));
        }
    }
    Ok(objects)
}
