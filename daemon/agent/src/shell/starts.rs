//! Container start: its prerequisites, then the container itself.

use super::reports::Report;
use super::solo::Namespaces;
use super::work::Executor;
use crate::engine::{ContainerSpec, EngineError, Exit, Found, Mount, Network, RunState};
use crate::files::pins::{self, Pin};
use crate::files::{self, Upkeep};
use crate::hold::May;
use crate::identity::{self, PodId};
use crate::mounts::{PodMounts, propagation};
use crate::planner::PodNote;
use crate::spec::{MessageFile, Needs, Source, SpecError, SubPath, Volume};
use gaggle_base::storage::DrainError;
use k8s_openapi::jiff::Timestamp;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// Kubernetes' reasons for a container with an invalid configuration, and for one that the engine fails to create.
const CONFIG_ERROR: &str = "CreateContainerConfigError";
const CREATE_ERROR: &str = "CreateContainerError";

/// Why a container was not created.
enum NotMade {
    Config(SpecError),
    Engine(EngineError),
}

impl Executor {
    pub(super) async fn start_container(
        &self,
        pod: &PodId,
        name: &str,
        mut spec: ContainerSpec,
        mut volumes: Vec<Volume>,
        needs: Needs,
        (upkeep, mounts): (&Arc<Upkeep>, &PodMounts),
    ) {
        let Needs { mut sub_paths, message, image_user, is_worker } = needs;
        let attached = mounts.attach(pod, &mut spec, &mut volumes, &mut sub_paths);
        let _held = match mounts.cancel.run_until_cancelled(attached).await {
            Some(Ok(held)) => held,
            Some(Err(why)) => {
                self.note(pod, PodNote::warning("FailedMount", why.clone())).await;
                return self.refused(pod, Some(name), "ContainerCreating", why).await;
            }
            None => return,
        };
        let of_files = |volume: &Volume| match &volume.source {
            Source::Files { dir, .. } => Some(dir.clone()),
            _ => None,
        };
        let read_only: Vec<_> = volumes.iter().filter_map(of_files).collect();
        if let Err(why) = self.prepare(volumes, message.clone(), upkeep).await {
            self.note(pod, PodNote::warning("FailedMount", why.clone())).await;
            return self.refused(pod, Some(name), CREATE_ERROR, why).await;
        }
        let placement = mounts.inputs.place(&mut spec, &mut sub_paths);
        let mut pinned = Vec::new();
        for (index, sub_path) in sub_paths.into_iter().enumerate() {
            let volume = sub_path.volume.clone();
            let must_exist = sub_path.must_exist;
            let pin_dir = mounts.pin_dir(pod).filter(|_| !read_only.contains(&sub_path.root));
            let pin_at = pin_dir.map(|dir| dir.join(format!("{name}_{index}")));
            if pin_at.is_some() && !nix::unistd::geteuid().is_root() {
                let why = format!(
                    "volumeMount \"{volume}\": under Pod Security or --confine, or for a user who is no administrator, a subPath needs gaggle to run as root on this node"
                );
                return self.refused(pod, Some(name), CONFIG_ERROR, why).await;
            }
            let Some(entered) = mounts.cancel.run_until_cancelled(enter(&mut spec, sub_path, pin_at)).await
            else {
                return;
            };
            // The cause reveals the owner's files, so it is only logged locally.
            if let Err(error) = entered.map(|pin| pinned.extend(pin)) {
                tracing::warn!(%error, volume, container = %spec.name, "a subPath cannot be mounted");
                let is_full = error.kind() == io::ErrorKind::StorageFull;
                let cause = match (is_full, must_exist) {
                    (true, _) => ": no space left; `gaggle status` names the limit",
                    (_, true) => {
                        ": the path is missing, or a link leads out of the volume or the allowed directory"
                    }
                    _ => "",
                };
                let why = format!(
                    "failed to prepare subPath for volumeMount \"{volume}\" of container \"{name}\"{cause}"
                );
                if is_full && mounts.fails_when_full {
                    let result = Err(DrainError::Failed(why.clone()));
                    self.report(Report::Drained { uid: pod.uid.clone(), result }).await;
                }
                return self.refused(pod, Some(name), CONFIG_ERROR, why).await;
            }
        }
        match mounts.cancel.run_until_cancelled(placement.finish(&mut spec, &self.pod_dir(pod))).await {
            Some(Ok(())) => {}
            Some(Err(why)) => {
                self.note(pod, PodNote::warning("FailedMount", why.clone())).await;
                return self.refused(pod, Some(name), CREATE_ERROR, why).await;
            }
            None => return,
        }
        let all = spec.mounts.clone();
        let nested = tokio::task::spawn_blocking(move || files::nested::create(&all, &read_only)).await;
        if let Err(error) = nested.unwrap_or_else(|error| Err(error.into())) {
            let why = format!("cannot create a mount point inside another volume: {error}");
            return self.refused(pod, Some(name), CREATE_ERROR, why).await;
        }
        // After the inputs are placed, so that none is written into a file that all workers share.
        if is_worker && let Err(why) = self.mount_worker(pod, &mut spec).await {
            self.note(pod, PodNote::warning("FailedMount", why.clone())).await;
            return self.refused(pod, Some(name), CREATE_ERROR, why).await;
        }
        self.settle_propagation(pod, &mut spec).await;
        if spec.network != Network::Host {
            files::network::mount(&self.pod_dir(pod), &mut spec);
        }
        let solo = match self.enter_sandbox(pod, &mut spec, &message.0).await {
            Namespaces::Join => None,
            Namespaces::Solo(unstarted) => Some(unstarted),
            Namespaces::Replan => return,
        };
        let _permit = self.limits.container().await;
        let made = async {
            if let Some(image_user) = &image_user {
                let user = self.engine.image_user(&spec.image).await.map_err(NotMade::Engine)?;
                spec.user = image_user.settle(&user).map_err(NotMade::Config)?;
            }
            let id = self.create(&spec).await.map_err(NotMade::Engine)?;
            if mounts.confinement().is_confined() {
                self.check_labels(&id, &spec).await?;
            }
            Ok(id)
        };
        let id = match made.await {
            Ok(id) => id,
            Err(NotMade::Config(error)) => {
                return self.refused(pod, Some(name), CONFIG_ERROR, error.to_string()).await;
            }
            Err(NotMade::Engine(EngineError::NotFound(message))) => {
                // The image was removed between the check and the start.
                self.report(Report::ImagesChanged).await;
                return self.refused(pod, Some(name), CREATE_ERROR, message).await;
            }
            Err(NotMade::Engine(error)) if error.is_unreachable() => return,
            Err(NotMade::Engine(error)) => {
                self.note(pod, PodNote::warning("Failed", format!("Error: {error}"))).await;
                return self.refused(pod, Some(name), CREATE_ERROR, error.to_string()).await;
            }
        };
        self.note(pod, PodNote::normal("Created", format!("Created container: {name}"))).await;
        // The engine may have been slow: do not start a pod that may already run elsewhere.
        let single = spec.labels.contains_key(identity::SINGLE);
        if single && self.hold.may(true) != May::Run {
            return;
        }
        // Taken first, so that an immediate exit does not precede the start time.
        let at = Timestamp::now();
        let started = match solo {
            Some(unstarted) if self.start_solo(pod, &id, &spec, &unstarted).await => Ok(()),
            Some(_) => return,
            None => self.engine.start(&id).await,
        };
        match started {
            Ok(()) => {
                self.report(Report::Started { id, at }).await;
                self.note(pod, PodNote::normal("Started", format!("Started container {name}"))).await;
            }
            Err(error) => {
                self.note(pod, PodNote::warning("Failed", format!("Error: {error}"))).await;
                self.start_failed(&id, &error).await;
            }
        }
    }

    /// Removes a container that has inherited one of the agent's labels from its image. The agent trusts those, for
    /// example for the address that it probes.
    async fn check_labels(&self, id: &str, spec: &ContainerSpec) -> Result<(), NotMade> {
        let found = self.engine.inspect(id).await.map_err(NotMade::Engine)?;
        let mut inherited = found.labels.keys().filter(|name| !spec.labels.contains_key(*name));
        let Some(name) = inherited.find(|name| name.starts_with("gaggle.dev/")) else { return Ok(()) };
        self.remove(id, &[]).await;
        Err(NotMade::Config(SpecError::Invalid(format!(
            "the node is confined, and the image has the reserved label {name}; build the image without it"
        ))))
    }

    async fn mount_worker(&self, pod: &PodId, spec: &mut ContainerSpec) -> Result<(), String> {
        let agent_dir = self.dir.clone();
        let pod_dir = self.pod_dir(pod);
        let installed = tokio::task::spawn_blocking(move || files::worker::install(&agent_dir, &pod_dir));
        spec.mounts.push(installed.await.map_err(|error| error.to_string())?.map_err(|error| error.full())?);
        Ok(())
    }

    async fn settle_propagation(&self, pod: &PodId, spec: &mut ContainerSpec) {
        if !spec.mounts.iter().any(|mount| matches!(mount, Mount::Bind { propagation: Some(_), .. })) {
            return;
        }
        let mut mounts = spec.mounts.clone();
        let checked =
            tokio::task::spawn_blocking(move || (propagation::drop_impossible(&mut mounts), mounts));
        let Ok((private, mounts)) = checked.await else { return };
        spec.mounts = mounts;
        for source in private {
            let why = format!(
                "{source} is on a private mount, so the container does not see what is mounted below it later. Run \
                 `mount --make-rshared /` on the node"
            );
            self.note(pod, PodNote::warning("MountNotShared", why)).await;
        }
    }

    /// Writes the volumes' files.
    async fn prepare(
        &self,
        volumes: Vec<Volume>,
        message: MessageFile,
        upkeep: &Arc<Upkeep>,
    ) -> Result<(), String> {
        let (tokens, upkeep) = (self.tokens.clone(), upkeep.clone());
        let prepared = tokio::task::spawn_blocking(move || {
            let _writing = upkeep.writing();
            files::prepare(&volumes, &message, &*tokens).map_err(|error| error.full())
        });
        prepared.await.unwrap_or_else(|error| Err(error.to_string()))
    }

    /// A created container that cannot start counts as exited, and its restart policy applies.
    async fn start_failed(&self, id: &str, error: &EngineError) {
        /// Fallback exit code for a command that cannot be executed. Docker usually reports a better one.
        const CANNOT_RUN: i32 = 128;
        let exit = match self.engine.inspect(id).await {
            Ok(Found { state: RunState::Exited(exit), .. }) => exit,
            // It started after all (the reply was lost), or the engine is gone and the next listing will show its state.
            Ok(Found { state: RunState::Running { started_at }, .. }) => {
                return self.report(Report::Started { id: id.to_owned(), at: started_at }).await;
            }
            Err(error) if error.is_unreachable() => return,
            _ => Exit {
                code: CANNOT_RUN,
                oom_killed: false,
                started_at: None,
                finished_at: Timestamp::now(),
                error: error.to_string(),
            },
        };
        let finished_at = if exit.started_at.is_some() { exit.finished_at } else { Timestamp::now() };
        let exit = Exit { finished_at, ..exit };
        self.report(Report::Ended { id: id.to_owned(), exit, message: String::new() }).await;
    }
}

/// Points a container's mount at its resolved sub-path, through `pin_at` if given.
async fn enter(
    spec: &mut ContainerSpec,
    sub_path: SubPath,
    pin_at: Option<PathBuf>,
) -> io::Result<Option<Pin>> {
    let SubPath { root, path, target: wanted, must_exist, .. } = sub_path;
    let found = tokio::task::spawn_blocking(move || -> io::Result<_> {
        let find = if must_exist { files::find_existing_sub_path } else { files::find_sub_path };
        let found = find(&root, &path)?;
        let pin = pin_at.as_ref().map(|place| pins::pin(&found, place)).transpose()?;
        Ok((pin_at.unwrap_or(found), pin))
    });
    let (place, pin) = found.await.map_err(io::Error::other)??;
    for mount in &mut spec.mounts {
        if let Mount::Bind { source, target, .. } = mount
            && *target == wanted
        {
            *source = place.to_string_lossy().into_owned();
        }
    }
    Ok(pin)
}
