//! `gaggle volume put` and `gaggle volume get`.

use gaggle_base::listing::Kind;
use gaggle_client_base::failure::Usage;
use gaggle_client_base::volume::{
    Progress, Remote, Source, Sources, Upload, below, download_into, list_uploads, own_name, path_of,
    send_all, walk,
};
use std::path::{Path, PathBuf};

pub(super) async fn put(sources: &[PathBuf], target: &Remote<'_>) -> anyhow::Result<()> {
    anyhow::ensure!(target.snapshot.is_none(), Usage("the files of a snapshot cannot be changed".into()));
    let into_directory = sources.len() > 1
        || own_name(&target.path).is_none()
        || target.list_if_present(0).await?.iter().any(|entry| entry.kind == Kind::Directory);
    let trees = sources.iter().map(|source| {
        let name = own_name(source).filter(|_| into_directory || source.is_dir());
        Ok((target.join(name.unwrap_or_default()), walk(source)?))
    });
    let uploads = list_uploads(&trees.collect::<anyhow::Result<Vec<_>>>()?, Sources::Current).await?;
    let progress = Progress::new(uploads.iter().map(Upload::bytes).sum());
    send_all(&uploads, &progress).await?;
    Ok(progress.finish()?)
}

pub(super) async fn get(source: &Remote<'_>, target: &Path) -> anyhow::Result<()> {
    if target == Path::new("-") {
        return source.copy_to(&mut std::io::stdout()).await;
    }
    let entries = source.list(u32::MAX).await?;
    let is_directory = entries.first().is_some_and(|top| top.kind == Kind::Directory);
    let (root, top) = match own_name(target) {
        _ if is_directory => (target, own_name(&source.path)),
        Some(name) if !target.is_dir() => (target.parent().unwrap_or(target), Some(name)),
        _ => (target, source.path.file_name()),
    };
    let top = Path::new(top.unwrap_or(".".as_ref()));
    let copies = entries.iter().map(|entry| {
        let relative = path_of(&entry.path);
        (source.join(&relative), entry, below(top, &relative))
    });
    let progress = Progress::new(0);
    download_into(root, &copies.collect::<Vec<_>>(), &progress).await?;
    Ok(progress.finish()?)
}
