//! Mounting of persistent volumes before a container starts.
//!
//! The planner is pure and cannot know where such a volume will be, so it names a placeholder in the pod's
//! directory that never exists. [`PodMounts::attach`] mounts the volume and replaces the placeholder.

mod fs_group;
pub(crate) mod local;
pub(crate) mod nfs;
pub(crate) mod propagation;

use crate::engine::{ContainerSpec, Mount};
use crate::files::pins;
use crate::identity::PodId;
use crate::spec::persistent::{Backing, Persistent};
use crate::spec::{Source, SubPath, Volume};
use crate::workflow::placement::Inputs;
use fs_group::ChangePolicy;
use gaggle_base::pods::PodRef;
use gaggle_base::storage::PodStorage;
use gaggle_sched::admission::security::Policy;
use gaggle_sched::confinement::{Confinement, check_claims};
use gaggle_sched::state::Store;
use gaggle_sched::storage::FAIL_WHEN_FULL;
use k8s_openapi::api::core::v1::Pod;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The storage of this node.
pub(crate) struct Mounter {
    pub node: String,
    /// The agent's directory.
    pub dir: PathBuf,
    pub shared: Option<Arc<dyn PodStorage>>,
    pub confinement: Confinement,
}

impl Mounter {
    pub(crate) fn pod_ref(&self, pod: &PodId) -> PodRef {
        let PodId { namespace, name, uid } = pod.clone();
        PodRef { namespace, name, uid, node: self.node.clone() }
    }
}

/// The persistent volumes of one pod.
pub(crate) struct PodMounts {
    mounter: Arc<Mounter>,
    volumes: Result<Vec<Persistent>, String>,
    policy: ChangePolicy,
    /// The node is confined, the pod's namespace enforces Pod Security, or its author is unprivileged.
    is_confined: bool,
    /// See [`FAIL_WHEN_FULL`].
    pub(crate) fails_when_full: bool,
    /// Its input artifacts, if it is a workflow's.
    pub inputs: Inputs,
    /// Cancelled when the pod no longer needs its mounts.
    pub cancel: CancellationToken,
}

impl PodMounts {
    pub(crate) fn new(
        mounter: Arc<Mounter>,
        store: &Store,
        pod: Option<&Pod>,
        cancel: CancellationToken,
    ) -> Self {
        let volumes = pod.map_or(Ok(Vec::new()), |pod| crate::spec::persistent::all(store, pod));
        // A claim may have changed since the plan was made.
        let confined = pod.filter(|_| mounter.confinement.is_confined());
        let allowed = confined.map_or(Ok(()), |pod| check_claims(store, pod).map_err(|why| why.to_string()));
        let security = pod.and_then(|pod| pod.spec.as_ref()?.security_context.as_ref());
        let policy = match security.and_then(|security| security.fs_group_change_policy.as_deref()) {
            Some("OnRootMismatch") => ChangePolicy::OnRootMismatch,
            _ => ChangePolicy::Always,
        };
        let is_confined =
            confined.is_some() || pod.is_some_and(|pod| Policy::of(store, &pod.metadata).is_some());
        let inputs = pod.map(Inputs::of).unwrap_or_default();
        let annotations = pod.and_then(|pod| pod.metadata.annotations.as_ref());
        let fails_when_full =
            annotations.and_then(|all| all.get(FAIL_WHEN_FULL)).is_some_and(|it| it == "true");
        Self {
            mounter,
            volumes: allowed.and(volumes.map_err(|error| error.to_string())),
            policy,
            is_confined,
            fails_when_full,
            inputs,
            cancel,
        }
    }

    pub(crate) fn confinement(&self) -> Confinement {
        self.mounter.confinement
    }

    /// Where the pod's sub-paths are [pinned](pins); `None` if it could mount any host path anyway.
    pub(crate) fn pin_dir(&self, pod: &PodId) -> Option<PathBuf> {
        self.is_confined.then(|| self.mounter.dir.join("pods").join(&pod.uid).join(pins::DIR))
    }

    /// Mounts the volumes, points `spec` and `sub_paths` at them, and takes them out of `volumes`. The
    /// returned mounts must be kept until the container has started.
    pub(crate) async fn attach(
        &self,
        pod: &PodId,
        spec: &mut ContainerSpec,
        volumes: &mut Vec<Volume>,
        sub_paths: &mut [SubPath],
    ) -> Result<Vec<nfs::Mounted>, String> {
        let mut held = Vec::new();
        for persistent in self.volumes.as_ref().map_err(|why| format!("MountVolume.SetUp failed: {why}"))? {
            let name = &persistent.name;
            let failed = |why| format!("MountVolume.SetUp failed for volume \"{name}\": {why}");
            let Some(root) = self.mount(pod, &persistent.backing, &mut held).await.map_err(failed)? else {
                continue;
            };
            let planned = volumes.extract_if(.., |volume| volume.name == *name).next();
            let Some(Volume { source: Source::Host { path: placeholder, .. }, group, .. }) = planned else {
                continue;
            };
            // As in Kubernetes, fsGroup leaves NFS exports and read-only volumes alone.
            let is_managed = !persistent.read_only && !matches!(persistent.backing, Backing::Nfs { .. });
            if let Some(group) = group.filter(|_| is_managed) {
                let (root, marker, policy) =
                    (root.clone(), placeholder.with_extension("fs-group"), self.policy);
                let applied = blocking(move || fs_group::apply_once(&root, group, policy, &marker)).await;
                let remedy = if nix::unistd::geteuid().is_root() {
                    ""
                } else {
                    ". Run gaggle as root, or remove fsGroup"
                };
                applied.map_err(|error| failed(format!("cannot apply fsGroup {group}: {error}{remedy}")))?;
            }
            for sub_path in sub_paths.iter_mut().filter(|sub_path| sub_path.volume == *name) {
                sub_path.root.clone_from(&root);
            }
            for mount in &mut spec.mounts {
                if let Mount::Bind { source, .. } = mount
                    && Path::new(source) == placeholder
                {
                    *source = root.to_string_lossy().into_owned();
                }
            }
        }
        Ok(held)
    }

    /// The volume's directory on this node; `None` for a hostPath, which has no placeholder.
    async fn mount(
        &self,
        pod: &PodId,
        backing: &Backing,
        held: &mut Vec<nfs::Mounted>,
    ) -> Result<Option<PathBuf>, String> {
        let Mounter { dir, shared, node, .. } = &*self.mounter;
        let root = match backing {
            Backing::HostPath { .. } => return Ok(None),
            Backing::Directory(path) if tokio::fs::metadata(path).await.is_ok_and(|found| found.is_dir()) => {
                path.clone()
            }
            Backing::Directory(path) => {
                return Err(format!("{} is not a directory on node {node}; create it", path.display()));
            }
            Backing::Local(handle) => local::create(dir, handle).await?,
            Backing::Shared(handle) => {
                let unavailable = || {
                    format!("node {node} cannot mount shared volumes; use another node or the class local")
                };
                shared.as_ref().ok_or_else(unavailable)?.mount(&self.mounter.pod_ref(pod), handle).await?
            }
            Backing::Nfs { source, options } => {
                let mounted = nfs::mount(dir, source, options).await?;
                let root = mounted.path().to_owned();
                held.push(mounted);
                root
            }
        };
        Ok(Some(root))
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}
