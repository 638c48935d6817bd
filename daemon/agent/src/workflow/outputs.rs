//! Reads outputs from a stopped container through the engine. No path is ever opened on the host.

use super::{Stores, about, buckets, logs};
use crate::engine::Engine;
use crate::files::pins::{self, Pin};
use crate::mounts::nfs;
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_base::pods::ByteStream;
use gaggle_base::storage::ArtifactError;
use gaggle_base::web::read_beyond;
use gaggle_workflow::limits::{MAX_OUTPUT_BYTES, MAX_VALUE_BYTES};
use gaggle_workflow::record::{Artifact, Values};
use gaggle_workflow::task::{MAIN, PodTask, artifact_file};
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

const MAX_LINKS: usize = 8;
/// Enough for a tar entry's headers.
const HEADER_BYTES: usize = 32 << 10;

/// Reads and stores what a task asks for. `ids` has the engine's id of each container, by name.
pub(crate) async fn collect(
    engine: &dyn Engine,
    ids: &BTreeMap<String, String>,
    task: &PodTask,
    stores: &Stores,
    agent_dir: &Path,
    pod_dir: &Path,
) -> Result<Values, ArtifactError> {
    let mut outputs = Values::default();
    if task.result || !task.parameters.is_empty() || task.artifacts.len() > task.logs().count() {
        let missing =
            || ArtifactError::Failed(format!("the pod has no container {MAIN} to read outputs from"));
        let main = Container::open(engine, ids.get(MAIN).ok_or_else(missing)?, agent_dir).await?;
        outputs = main.collect(task, stores, pod_dir).await?;
    }
    for (container, artifact) in Vec::from_iter(task.logs()) {
        let Some(id) = ids.get(container) else { continue };
        let archive = logs::archive(engine, id, container, pod_dir).await;
        outputs.artifacts.extend(store(artifact, archive, stores, pod_dir).await?);
    }
    Ok(outputs)
}

/// Stores an output's tar archive. `None` if the output does not exist.
async fn store(
    artifact: &Artifact,
    archive: Result<ByteStream, ArtifactError>,
    stores: &Stores,
    pod_dir: &Path,
) -> Result<Option<Artifact>, ArtifactError> {
    let stored = async {
        match (&artifact.bucket, &artifact.blob) {
            (Some(location), _) => Ok(buckets::upload(artifact, location, stores, archive?, pod_dir).await?),
            (_, Some(blob)) => {
                stores.blobs()?.write_artifact(&artifact_file(&stores.namespace, blob), archive?).await
            }
            _ => Err(ArtifactError::NotFound),
        }
    };
    match stored.await {
        Ok(()) => Ok(Some(artifact.clone())),
        Err(ArtifactError::NotFound) => Ok(None),
        Err(error) => Err(about("outputs.artifacts", &artifact.name, error)),
    }
}

struct Container<'a> {
    engine: &'a dyn Engine,
    id: &'a str,
    working_dir: PathBuf,
    /// The source and target of each NFS mount. The exports were detached from the host after the start, but
    /// the engine needs every source to exist, so empty directories stand in for them.
    detached: Vec<(String, String)>,
    nfs_dir: PathBuf,
    _pins: Vec<Pin>,
}

impl Drop for Container<'_> {
    fn drop(&mut self) {
        for (source, _) in &self.detached {
            Path::new(source)
                .ancestors()
                .take_while(|dir| *dir != self.nfs_dir)
                .for_each(|dir| _ = std::fs::remove_dir(dir));
        }
    }
}

impl<'a> Container<'a> {
    async fn open(engine: &'a dyn Engine, id: &'a str, agent_dir: &Path) -> Result<Self, ArtifactError> {
        let ((working_dir, mut detached), nfs_dir) = (engine.layout(id).await?, agent_dir.join(nfs::DIR));
        let (mounts, dir) = (detached.clone(), agent_dir.to_owned());
        let pin =
            move || mounts.iter().filter_map(|(source, _)| pins::again(&dir, source.as_ref())).collect();
        let _pins = tokio::task::spawn_blocking(pin).await.map_err(io::Error::from)?;
        detached.retain(|(source, _)| Path::new(source).starts_with(&nfs_dir));
        for (source, _) in &detached {
            tokio::fs::create_dir_all(source).await?;
        }
        Ok(Self { engine, id, working_dir: Path::new("/").join(working_dir), detached, nfs_dir, _pins })
    }

    async fn collect(
        &self,
        task: &PodTask,
        stores: &Stores,
        pod_dir: &Path,
    ) -> Result<Values, ArtifactError> {
        let mut outputs = Values::default();
        if task.result {
            let result = logs::result(self.engine, self.id).await;
            outputs.result =
                Some(without_newline(&result.map_err(|error| about("outputs", "result", error))?));
        }
        for parameter in &task.parameters {
            match self.text(&parameter.path).await {
                Ok(text) => _ = outputs.parameters.insert(parameter.name.clone(), text),
                Err(ArtifactError::NotFound) => {}
                Err(error) => return Err(about("outputs.parameters", &parameter.name, error)),
            }
            if outputs.bytes() > MAX_VALUE_BYTES {
                return Err(ArtifactError::Failed(format!(
                    "the outputs exceed the limit of {} MiB: use artifacts",
                    MAX_VALUE_BYTES >> 20
                )));
            }
        }
        for artifact in &task.artifacts {
            let Some(path) = &artifact.path else { continue };
            outputs.artifacts.extend(store(artifact, self.archive(path).await, stores, pod_dir).await?);
        }
        Ok(outputs)
    }

    async fn text(&self, path: &str) -> Result<String, ArtifactError> {
        let bytes = read_beyond(&mut self.archive(path).await?, MAX_OUTPUT_BYTES + HEADER_BYTES).await?;
        let mut archive = tar::Archive::new(&bytes[..]);
        let mut entry = archive.entries()?.next().ok_or(ArtifactError::NotFound)??;
        if !entry.header().entry_type().is_file() || entry.size() > MAX_OUTPUT_BYTES as u64 {
            return Err(ArtifactError::Failed(format!(
                "{path} is not a file of at most {} KiB: use an artifact",
                MAX_OUTPUT_BYTES >> 10
            )));
        }
        let mut content = Vec::new();
        entry.read_to_end(&mut content)?;
        Ok(without_newline(&content))
    }

    /// A tar archive of the path. The engine returns a symbolic link as such, so its target is asked for next.
    async fn archive(&self, path: &str) -> Result<ByteStream, ArtifactError> {
        let mut path = self.working_dir.join(path).components().collect::<PathBuf>();
        for _ in 0..MAX_LINKS {
            if self
                .detached
                .iter()
                .any(|(_, target)| path.starts_with(target) || Path::new(target).starts_with(&path))
            {
                return Err(ArtifactError::Failed(
                    "outputs cannot be read from an NFS volume: write them to /tmp".into(),
                ));
            }
            let (mut rest, mut head) =
                (self.engine.archive(self.id, &path.to_string_lossy()).fuse(), Vec::new());
            while head.len() < HEADER_BYTES
                && let Some(part) = rest.try_next().await?
            {
                head.extend(part);
            }
            match link_target(&head)? {
                Some(target) => path = path.parent().unwrap_or(&path).join(target),
                None => return Ok(stream::iter([Ok(head)]).chain(rest.map_err(io::Error::other)).boxed()),
            }
        }
        Err(ArtifactError::Failed(format!("more than {MAX_LINKS} symbolic links in a row")))
    }
}

fn link_target(head: &[u8]) -> io::Result<Option<PathBuf>> {
    let mut archive = tar::Archive::new(head);
    let Some(first) = archive.entries()?.next().transpose()? else { return Ok(None) };
    Ok(first.link_name()?.map(Into::into))
}

fn without_newline(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes.strip_suffix(b"\n").unwrap_or(bytes)).into_owned()
}
