//! A pod's volumes on this node: directories, files with content, or the engine's memory volumes.

use super::env::{config_map, field_value, secret};
use super::persistent::{self, Backing};
use super::quantity::scaled;
use super::resources::resource_field;
use super::{Context, SpecError, TokenSpec, account};
use crate::engine::Mount;
use gaggle_workflow::task::INPUTS_VOLUME;
use k8s_openapi::api::core::v1::{
    ConfigMapVolumeSource, Container, DownwardAPIVolumeFile, KeyToPath, Pod, ProjectedVolumeSource,
    VolumeMount,
};
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Component, Path, PathBuf};

/// Where a pod's volumes are below its directory.
pub(crate) const VOLUMES: &str = "volumes";
/// The default mode of files in volumes.
const FILE_MODE: u32 = 0o644;

/// The size limit of a volume of files, with room for several objects (Kubernetes limits ConfigMaps and Secrets to 1 MiB).
const FILES_BYTES: usize = 16 << 20;

/// A pod's volume, and what must exist before a container can mount it.
#[derive(Clone, Debug, PartialEq)]
pub struct Volume {
    pub(crate) name: String,
    pub(crate) source: Source,
    /// The group that owns it (`fsGroup`).
    pub(crate) group: Option<u32>,
    /// Missing sources are tolerated (`optional`).
    pub(crate) optional: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Source {
    /// An empty directory for the pod's life.
    Scratch(PathBuf),
    /// A memory-backed volume that the engine makes.
    Memory { engine_name: String, size_bytes: Option<u64> },
    /// A host path; `kind` is Kubernetes' `hostPath.type`.
    Host { path: PathBuf, kind: String },
    /// A directory with these files in it, and no others.
    Files { dir: PathBuf, files: Vec<File> },
}

/// A `subPath` mount. The path may not exist yet, and may contain symlinks that containers wrote, so it must be resolved before
/// the container is created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SubPath {
    /// The volume's name.
    pub volume: String,
    /// Where the volume is on this node.
    pub root: PathBuf,
    /// Relative to `root`, without `..`.
    pub path: PathBuf,
    /// The path in the container, which identifies the mount.
    pub target: String,
    /// The volume is not the pod's to change, so a missing directory is not created.
    pub(crate) must_exist: bool,
}

/// A file that the agent writes into a pod's volume.
#[derive(Clone, PartialEq, Eq)]
pub struct File {
    /// Below the volume's directory.
    pub(crate) path: PathBuf,
    pub(crate) content: Content,
    pub(crate) mode: u32,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Content {
    Bytes(Vec<u8>),
    /// Signed when it is written, and again before it expires.
    Token(TokenSpec),
}

impl Content {
    fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Token(_) => 0,
        }
    }
}

impl From<Vec<u8>> for Content {
    fn from(bytes: Vec<u8>) -> Self {
        Self::Bytes(bytes)
    }
}

impl From<&str> for Content {
    fn from(text: &str) -> Self {
        Self::Bytes(text.as_bytes().to_vec())
    }
}

/// The content may be secret.
impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("File")
            .field("path", &self.path)
            .field("bytes", &self.content.len())
            .finish_non_exhaustive()
    }
}

/// An `emptyDir` with `medium: Memory`.
pub(crate) struct MemoryVolume {
    pub name: String,
    pub engine_name: String,
    pub size_bytes: Option<u64>,
}

pub(crate) fn memory_volumes(pod: &Pod) -> Vec<MemoryVolume> {
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes
        .filter_map(|volume| {
            let empty =
                volume.empty_dir.as_ref().filter(|empty| empty.medium.as_deref() == Some("Memory"))?;
            let size = empty.size_limit.as_ref().and_then(|size| scaled(size, 1));
            Some(MemoryVolume {
                name: volume.name.clone(),
                engine_name: format!("gaggle_{uid}_{}", volume.name),
                size_bytes: size.and_then(|bytes| u64::try_from(bytes).ok()).filter(|bytes| *bytes > 0),
            })
        })
        .collect()
}

/// Names the memory volumes on each container of the pod: the engine removes one only with its last user.
pub(super) fn label_memory_volumes(pod: &Pod, labels: &mut BTreeMap<String, String>) {
    let names: Vec<_> = memory_volumes(pod).into_iter().map(|volume| volume.engine_name).collect();
    if !names.is_empty() {
        labels.insert(crate::identity::VOLUMES.to_owned(), names.join(","));
    }
}

/// A path in a container, from its root and without `.` or `..`.
pub(super) fn absolute(path: &str) -> String {
    let mut clean = PathBuf::from("/");
    for step in Path::new(path).components() {
        match step {
            Component::Normal(name) => clean.push(name),
            Component::ParentDir => _ = clean.pop(),
            _ => {}
        }
    }
    clean.to_string_lossy().into_owned()
}

/// What volumes are filled from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Filling {
    ConfigMap,
    Secret,
}

/// Whether a volume of the pod is filled from the ConfigMap or Secret of this name.
pub(crate) fn is_volume_of(pod: &Pod, filling: Filling, name: &str) -> bool {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.into_iter().any(|volume| {
        let projected = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
        let mut of_projections = projected.map(|source| match filling {
            Filling::ConfigMap => source.config_map.as_ref().map(|source| source.name.as_str()),
            Filling::Secret => source.secret.as_ref().map(|source| source.name.as_str()),
        });
        let own = match filling {
            Filling::ConfigMap => volume.config_map.as_ref().map(|source| source.name.as_str()),
            Filling::Secret => volume.secret.as_ref().and_then(|source| source.secret_name.as_deref()),
        };
        own == Some(name) || of_projections.any(|of| of == Some(name))
    })
}

/// All of a pod's volumes, for a container's start. Fails if any cannot be resolved.
pub(crate) fn volumes(context: &Context) -> Result<Vec<Volume>, SpecError> {
    let named = context.spec()?.volumes.iter().flatten();
    let mut volumes = named.map(|volume| named_volume(context, volume)).collect::<Result<Vec<_>, _>>()?;
    volumes.extend(account::volume(context)?);
    Ok(volumes)
}

/// The volumes that can be resolved now. A source deleted since the pod started must not affect the others, such as its tokens.
pub(crate) fn present_volumes(context: &Context) -> Vec<Volume> {
    let named = context.pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let mut volumes: Vec<_> = named.filter_map(|volume| named_volume(context, volume).ok()).collect();
    volumes.extend(account::volume(context).ok().flatten());
    volumes
}

fn named_volume(context: &Context, volume: &k8s_openapi::api::core::v1::Volume) -> Result<Volume, SpecError> {
    let dir = context.dir.join(VOLUMES).join(&volume.name);
    // Input artifacts, symlinks among them, are unpacked under that name, whatever the volume's type.
    let dir = if volume.name == INPUTS_VOLUME && volume.empty_dir.is_none() {
        dir.with_extension("files")
    } else {
        dir
    };
    let in_memory = memory_volumes(context.pod).into_iter().find(|memory| memory.name == volume.name);
    let source = if let Some(memory) = in_memory {
        Source::Memory { engine_name: memory.engine_name, size_bytes: memory.size_bytes }
    } else if volume.empty_dir.is_some() {
        Source::Scratch(dir)
    } else if let Some(allowed) = persistent::allowed_directory(context.store, context.pod, volume)? {
        Source::Host { path: allowed.root.into(), kind: "Directory".into() }
    } else if let Some(host) = &volume.host_path {
        Source::Host { path: PathBuf::from(&host.path), kind: host.type_.clone().unwrap_or_default() }
    } else if let Some(source) = &volume.config_map {
        Source::Files { dir, files: config_map_files(context, source)? }
    } else if let Some(source) = &volume.secret {
        let name = source.secret_name.as_deref().unwrap_or_default();
        let data = secret_data(context, name, source.optional)?;
        let items = source.items.as_deref();
        let files =
            pick("references non-existent secret key", data, items, source.default_mode, source.optional)?;
        Source::Files { dir, files }
    } else if let Some(source) = &volume.downward_api {
        let files =
            downward_files(context, source.items.as_deref().unwrap_or_default(), source.default_mode)?;
        Source::Files { dir, files }
    } else if let Some(source) = &volume.projected {
        Source::Files { dir, files: projected_files(context, source)? }
    } else if let Some(persistent) = persistent::resolve(context.store, context.pod, volume)? {
        match persistent.backing {
            Backing::HostPath { path, kind } => Source::Host { path, kind },
            // A placeholder: see `crate::mounts`.
            _ => Source::Host { path: dir, kind: "Directory".to_owned() },
        }
    } else {
        return Err(SpecError::Invalid(format!(
            "volume \"{}\" has an unsupported type; use persistentVolumeClaim, ephemeral, nfs, emptyDir, \
             hostPath, configMap, secret, downwardAPI or projected",
            volume.name
        )));
    };
    if let Source::Files { files, .. } = &source
        && files.iter().map(|file| file.content.len()).sum::<usize>() > FILES_BYTES
    {
        return Err(SpecError::Invalid(format!("volume \"{}\" holds more than 16 MiB", volume.name)));
    }
    let security = context.pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref());
    let group = security.and_then(|security| u32::try_from(security.fs_group?).ok());
    Ok(Volume { name: volume.name.clone(), source, group, optional: is_optional(volume) })
}

/// Whether a pod can start although a source of the volume is missing.
fn is_optional(volume: &k8s_openapi::api::core::v1::Volume) -> bool {
    let projected = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
    let mut of_projections = projected.flat_map(|source| {
        let config_map = source.config_map.as_ref().and_then(|source| source.optional);
        config_map.into_iter().chain(source.secret.as_ref().and_then(|source| source.optional))
    });
    volume.config_map.as_ref().is_some_and(|source| source.optional == Some(true))
        || volume.secret.as_ref().is_some_and(|source| source.optional == Some(true))
        || of_projections.any(|optional| optional)
}

/// A container's mount of a volume, or of its sub-path.
pub(super) fn mount(
    volume: &Volume,
    wanted: &VolumeMount,
    sub_path: Option<&str>,
) -> Result<(Mount, Option<SubPath>), SpecError> {
    let (target, read_only) = (absolute(&wanted.mount_path), wanted.read_only == Some(true));
    let (source, read_only) = match &volume.source {
        Source::Memory { engine_name, size_bytes } => {
            if sub_path.is_some() {
                return Err(SpecError::Invalid(format!(
                    "volume \"{}\": a subPath of an emptyDir in memory is not possible on Docker",
                    volume.name
                )));
            }
            let (name, size_bytes) = (engine_name.clone(), *size_bytes);
            return Ok((Mount::Memory { name, target, read_only, size_bytes }, None));
        }
        Source::Scratch(path) | Source::Host { path, .. } => (path, read_only),
        Source::Files { dir, .. } => (dir, true),
    };
    // Only the agent writes there. Kubernetes would create a directory in place of the file, which is no use to its reader.
    if let (Source::Files { files, .. }, Some(path), false) = (&volume.source, sub_path, volume.optional)
        && !holds(files, inside(path)?)
    {
        return Err(SpecError::Invalid(format!(
            "volume \"{}\" holds no \"{path}\" (subPath): the container starts when it does",
            volume.name
        )));
    }
    let sub_path = sub_path.map(|path| {
        let (volume, root) = (volume.name.clone(), source.clone());
        Ok(SubPath {
            volume,
            root,
            path: inside(path)?.to_owned(),
            target: target.clone(),
            must_exist: false,
        })
    });
    let sub_path = sub_path.transpose()?;
    let source = sub_path.as_ref().map_or_else(|| source.clone(), |part| part.root.join(&part.path));
    let propagation = match wanted.mount_propagation.as_deref() {
        Some("HostToContainer") => Some("rslave"),
        Some("Bidirectional") => Some("rshared"),
        _ => None,
    };
    let source = source.to_string_lossy().into_owned();
    Ok((Mount::Bind { source, target, read_only, propagation }, sub_path))
}

/// Whether `path` is a file, or a directory that contains one. The volume's root always exists.
fn holds(files: &[File], path: &Path) -> bool {
    let plain: PathBuf = path.components().filter(|part| matches!(part, Component::Normal(_))).collect();
    plain.as_os_str().is_empty() || files.iter().any(|file| file.path.starts_with(&plain))
}

/// Checks that a path is relative and stays inside its root.
fn inside(path: &str) -> Result<&Path, SpecError> {
    let relative = Path::new(path);
    let plain = |part: Component| matches!(part, Component::Normal(_) | Component::CurDir);
    if path.is_empty() || !relative.components().all(plain) {
        return Err(SpecError::Invalid(format!("path \"{path}\" must be relative and without '..'")));
    }
    Ok(relative)
}

type Data = BTreeMap<String, Vec<u8>>;

fn config_map_data(context: &Context, name: &str, optional: Option<bool>) -> Result<Data, SpecError> {
    let Some(map) = config_map(context, name, optional)? else { return Ok(Data::new()) };
    let text = map.data.iter().flatten().map(|(key, text)| (key.clone(), text.clone().into_bytes()));
    let binary = map.binary_data.iter().flatten().map(|(key, bytes)| (key.clone(), bytes.0.clone()));
    Ok(text.chain(binary).collect())
}

fn secret_data(context: &Context, name: &str, optional: Option<bool>) -> Result<Data, SpecError> {
    let Some(secret) = secret(context, name, optional)? else { return Ok(Data::new()) };
    Ok(secret.data.iter().flatten().map(|(key, bytes)| (key.clone(), bytes.0.clone())).collect())
}

fn config_map_files(context: &Context, source: &ConfigMapVolumeSource) -> Result<Vec<File>, SpecError> {
    let data = config_map_data(context, &source.name, source.optional)?;
    let missing = "references non-existent config key";
    pick(missing, data, source.items.as_deref(), source.default_mode, source.optional)
}

fn mode(own: Option<i32>, default: Option<i32>) -> u32 {
    own.or(default).and_then(|mode| u32::try_from(mode).ok()).map_or(FILE_MODE, |mode| mode & 0o777)
}

/// The keys that become files: those of `items`, or all.
fn pick(
    missing: &str,
    data: Data,
    items: Option<&[KeyToPath]>,
    default_mode: Option<i32>,
    optional: Option<bool>,
) -> Result<Vec<File>, SpecError> {
    let Some(items) = items.filter(|items| !items.is_empty()) else {
        let file = |(key, content): (String, Vec<u8>)| {
            Ok(File {
                path: inside(&key)?.to_owned(),
                content: content.into(),
                mode: mode(None, default_mode),
            })
        };
        return data.into_iter().map(file).collect();
    };
    let mut files = Vec::new();
    for item in items {
        match data.get(&item.key).cloned() {
            Some(content) => {
                let path = inside(&item.path)?.to_owned();
                files.push(File { path, content: content.into(), mode: mode(item.mode, default_mode) });
            }
            None if optional == Some(true) => {}
            None => return Err(SpecError::Invalid(format!("{missing}: {}", item.key))),
        }
    }
    Ok(files)
}

fn downward_files(
    context: &Context,
    items: &[DownwardAPIVolumeFile],
    default_mode: Option<i32>,
) -> Result<Vec<File>, SpecError> {
    let mut files = Vec::new();
    for item in items {
        let content = if let Some(field) = &item.field_ref {
            field_value(context, &field.field_path)?
        } else if let Some(field) = &item.resource_field_ref {
            resource_field(context, &Container::default(), field)?
        } else {
            return Err(SpecError::Invalid(format!("downward API file \"{}\" has no source", item.path)));
        };
        let path = inside(&item.path)?.to_owned();
        files.push(File { path, content: content.into_bytes().into(), mode: mode(item.mode, default_mode) });
    }
    Ok(files)
}

fn projected_files(context: &Context, source: &ProjectedVolumeSource) -> Result<Vec<File>, SpecError> {
    let mut files = Vec::new();
    let default_mode = source.default_mode;
    for part in source.sources.iter().flatten() {
        if let Some(map) = &part.config_map {
            let data = config_map_data(context, &map.name, map.optional)?;
            let missing = "references non-existent config key";
            files.extend(pick(missing, data, map.items.as_deref(), default_mode, map.optional)?);
        } else if let Some(secret) = &part.secret {
            let data = secret_data(context, &secret.name, secret.optional)?;
            let missing = "references non-existent secret key";
            files.extend(pick(missing, data, secret.items.as_deref(), default_mode, secret.optional)?);
        } else if let Some(downward) = &part.downward_api {
            files.extend(downward_files(
                context,
                downward.items.as_deref().unwrap_or_default(),
                default_mode,
            )?);
        } else if let Some(token) = &part.service_account_token {
            let (audience, seconds) = (token.audience.as_deref(), token.expiration_seconds);
            let path = inside(&token.path)?.to_owned();
            files.push(account::token_file(context, path, audience, seconds, mode(None, default_mode))?);
        } else {
            return Err(SpecError::Invalid(
                "projected volumes can hold configMap, secret, downwardAPI and serviceAccountToken sources here"
                    .to_owned(),
            ));
        }
    }
    Ok(files)
}
