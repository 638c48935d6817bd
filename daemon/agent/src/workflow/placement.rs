//! Where a container gets its input artifacts.
//!
//! The pod names each as a mount. A mount point cannot be replaced or moved, and inside a volume it would leave an empty
//! file behind. So an input is copied into the writable volume around it, or else into the container if nothing shares it.

use crate::engine::{ContainerSpec, Mount};
use crate::files::tree;
use crate::spec::{SubPath, is_workflow_step};
use gaggle_workflow::task::{GIT_VOLUME, INPUTS_VOLUME};
use k8s_openapi::api::core::v1::Pod;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The engine mounts something there when the container starts.
const MOUNTED_LATER: [&str; 6] = ["/dev", "/proc", "/sys", "/etc/hosts", "/etc/hostname", "/etc/resolv.conf"];
/// Below the pod's directory: a file for each copy into a volume, so that a later container does not undo edits.
const COPIED: &str = "copied-inputs";

/// How many mounts each input of a pod has, by its volume and sub-path.
#[derive(Default)]
pub(crate) struct Inputs(BTreeMap<(String, PathBuf), usize>);

/// An input that is to be copied into a volume. The first two fields are the targets of mounts.
#[derive(Debug, PartialEq)]
struct IntoVolume {
    input: PathBuf,
    volume: PathBuf,
    name: String,
}

/// What is left to do when a container's sub-paths are resolved.
pub(crate) struct Placement(Vec<IntoVolume>);

impl Inputs {
    pub(crate) fn of(pod: &Pod) -> Self {
        let spec = pod.spec.iter().filter(|_| is_workflow_step(pod));
        let containers =
            spec.flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
        let mut inputs = Self::default();
        for mount in containers.flat_map(|container| container.volume_mounts.iter().flatten()) {
            if let Some(path) =
                mount.sub_path.as_ref().filter(|_| [INPUTS_VOLUME, GIT_VOLUME].contains(&&*mount.name))
            {
                *inputs.0.entry((mount.name.clone(), path.into())).or_default() += 1;
            }
        }
        inputs
    }

    /// Decides where each input goes. Call it before the sub-paths are resolved, which creates the missing ones.
    pub(crate) fn place(&self, spec: &mut ContainerSpec, sub_paths: &mut Vec<SubPath>) -> Placement {
        let counted =
            |part: &SubPath| Some((part.clone(), *self.0.get(&(part.volume.clone(), part.path.clone()))?));
        let mut inputs: Vec<_> = sub_paths.iter().filter_map(counted).collect();
        inputs.sort_by_key(|(input, _)| PathBuf::from(&input.target));
        let mut into_volumes = Vec::<IntoVolume>::new();
        let mut copies = Vec::new();
        for (input, mounts) in inputs {
            let target = Path::new(&input.target);
            let others = spec.mounts.iter().filter(|mount| {
                mount.target() != target && into_volumes.iter().all(|copied| copied.input != mount.target())
            });
            let around = others.clone().filter(|mount| target.starts_with(mount.target()));
            match around.max_by_key(|mount| mount.target().iter().count()) {
                Some(Mount::Bind { read_only: false, .. }) if is_absent(&input) => {
                    spec.mounts.retain(|mount| mount.target() != target);
                    sub_paths.retain(|part| *part != input);
                }
                Some(volume @ Mount::Bind { read_only: false, .. }) => {
                    let name = input.path.iter().next().unwrap_or_default().to_string_lossy().into_owned();
                    let volume = volume.target().to_owned();
                    into_volumes.push(IntoVolume { input: target.to_owned(), volume, name });
                }
                None if mounts == 1 && !spec.read_only_root => {
                    let mut needed = others.map(Mount::target).chain(spec.working_dir.iter().map(Path::new));
                    if !needed.any(|path| path.starts_with(target))
                        && !MOUNTED_LATER.iter().any(|path| target.starts_with(path))
                    {
                        copies.push(input.target);
                    }
                }
                _ => {}
            }
        }
        spec.options.copies.extend(copies);
        Placement(into_volumes)
    }
}

/// Whether it is an optional input that was not found.
fn is_absent(input: &SubPath) -> bool {
    input.volume == INPUTS_VOLUME && input.path.iter().count() == 1 && !input.root.join(&input.path).exists()
}

impl Placement {
    /// Copies the inputs into their volumes, and takes their mounts away. The error is for the pod's user.
    pub(crate) async fn finish(self, spec: &mut ContainerSpec, pod_dir: &Path) -> Result<(), String> {
        let owner = spec.user.as_deref().and_then(|user| user.split(':').next()?.parse().ok());
        for IntoVolume { input, volume, name } in self.0 {
            let source = |wanted: &Path| {
                spec.mounts.iter().find_map(|mount| match mount {
                    Mount::Bind { source, .. } if mount.target() == wanted => Some(PathBuf::from(source)),
                    _ => None,
                })
            };
            let Some((from, to)) = source(&input).zip(source(&volume)) else { continue };
            let why =
                format!("inputs.artifacts.{name}: cannot copy it into the volume at {}", volume.display());
            let below = input.strip_prefix(&volume).unwrap_or(&input).to_owned();
            let pod_dir = pod_dir.to_owned();
            let copied = tokio::task::spawn_blocking(move || {
                let place = fs::metadata(&to)?;
                let marker = pod_dir.join(COPIED).join(format!("{name}.{}.{}", place.dev(), place.ino()));
                if marker.exists() {
                    return Ok(());
                }
                // Other pods may copy to the same path.
                let temporary = format!(".gaggle-{}", pod_dir.file_name().unwrap_or_default().display());
                tree::copy(&from, &to, &below, &temporary, owner)?;
                fs::create_dir_all(pod_dir.join(COPIED))?;
                fs::write(marker, "")
            });
            copied.await.map_err(io::Error::from).flatten().map_err(|error| format!("{why}: {error}"))?;
            spec.mounts.retain(|mount| mount.target() != input);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_input_is_copied_unless_something_needs_its_mount() {
        let dir = tempfile::tempdir().unwrap();
        let bind = |target: &str, read_only| Mount::Bind {
            source: String::new(),
            target: target.into(),
            read_only,
            propagation: None,
        };
        let mounts = vec![bind("/work", false), bind("/config", true), bind("/holds/volume", false)];
        let mut spec =
            ContainerSpec { mounts, working_dir: Some("/src/a".into()), ..ContainerSpec::default() };
        let mut inputs = Inputs::default();
        let mut sub_paths = Vec::new();
        let targets = "/work/d/f /work/d /work/absent /config/f /holds /src /src/f /dev/f /shared /own";
        for (index, target) in targets.split(' ').enumerate() {
            let path = PathBuf::from(index.to_string());
            if !target.ends_with("absent") {
                fs::write(dir.path().join(&path), "").unwrap();
            }
            inputs.0.insert((INPUTS_VOLUME.into(), path.clone()), if target == "/shared" { 2 } else { 1 });
            spec.mounts.push(bind(target, false));
            let root = dir.path().into();
            sub_paths.push(SubPath {
                volume: INPUTS_VOLUME.into(),
                root,
                path,
                target: target.into(),
                must_exist: false,
            });
        }
        let Placement(copied) = inputs.place(&mut spec, &mut sub_paths);
        let copied = Vec::from_iter(
            copied.iter().map(|copy| [&copy.input, &copy.volume].map(|path| path.to_str().unwrap())),
        );
        assert_eq!(copied, [["/src/f", "/src"], ["/work/d", "/work"], ["/work/d/f", "/work"]]);
        assert_eq!(spec.options.copies, ["/own"]);
        assert_eq!((spec.mounts.len(), sub_paths.len()), (12, 9), "the absent input has no mount");
    }
}
