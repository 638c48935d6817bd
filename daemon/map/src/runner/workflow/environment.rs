//! The image for `--packages`: found by its lock, or else installed.
//!
//! Each user has locks and images of their own, so that one's mirrors and `--update-lock` never affect another.

use super::image;
use super::install::{Installer, Order};
use crate::cluster::Api;
use crate::output::receipts::give_to_invoker;
use crate::plan::packages::{Lock, image_path, list_digest, lock_path};
use crate::plan::{Environment, Identity, Image, digest};
use crate::spec::Packages;
use crate::store::{Location, SharedVolumes, Store};
use anyhow::{Context, Result, bail};
use gaggle_client_base::file::read_file;
use gaggle_client_base::volume::printable;
use gaggle_model::format::document::decode;
use gaggle_sched::environments::{BASE_IMAGE, BUILDER_LABEL};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use std::path::Path;
use std::time::Instant;

/// Of an installation whose pod is lost.
const MAX_ATTEMPTS: usize = 3;

pub(crate) struct Environments<'a> {
    api: Api<'a>,
    packages: &'a Packages,
    base: Image,
    user: String,
    /// `--update-lock`, until that is done.
    pub updates_lock: bool,
}

impl<'a> Environments<'a> {
    /// `base` is the build of `--image`, if there is one.
    pub(crate) async fn open(api: Api<'a>, packages: &'a Packages, base: Option<Image>) -> Result<Self> {
        let base = base.unwrap_or_else(|| Image { id: BASE_IMAGE.into(), ..Image::default() });
        let (name, login) = api.ride_out(async || api.user().await).await?;
        let user = format!("{name}/{}", login.unwrap_or_default());
        Ok(Self { api, packages, base, user, updates_lock: api.spec.software.updates_lock })
    }

    /// The image that a run would use, if it exists. Changes nothing.
    pub(crate) async fn peek(&self) -> Result<Option<Image>> {
        if self.updates_lock || self.api.get::<PersistentVolumeClaim>(&self.api.spec.volume).await?.is_none()
        {
            return Ok(None);
        }
        let Some(lock) = self.lock().await? else { return Ok(None) };
        self.find(&lock).await
    }

    /// Installs the packages unless a node that is on has them.
    pub(super) async fn provide(&self, installer: &Installer<'_>) -> Result<Image> {
        let file = printable(&self.packages.file);
        for attempt in 0..MAX_ATTEMPTS {
            let lock = self.lock().await?.filter(|_| !self.updates_lock);
            if let Some(lock) = &lock
                && let Some(image) = self.find(lock).await?
            {
                return self.save_lock(lock).map(|()| image);
            }
            self.api.events.note(match (attempt, &lock) {
                (1.., _) => "that installation did not finish; beginning again".to_owned(),
                (_, Some(lock)) if !lock.has_hashes() => {
                    format!("the lock of {file} lacks hashes; installing its versions again to add them")
                }
                (_, Some(_)) => {
                    format!("no node that is on has the packages of {file}; installing their locked versions")
                }
                (_, None) => format!("installing the packages of {file}, once for all runs"),
            });
            let installed = self.install(installer, lock.as_ref()).await;
            let cleaned = installer.clean_up().await;
            if let Some(image) =
                installed.with_context(|| format!("cannot install the packages of {file}"))?
            {
                return cleaned.map(|()| image);
            }
            cleaned?;
        }
        bail!(
            "cannot install the packages of {file}: the pod was lost {MAX_ATTEMPTS} times; see `gaggle get events`"
        )
    }

    async fn install(&self, installer: &Installer<'_>, lock: Option<&Lock>) -> Result<Option<Image>> {
        let began = Instant::now();
        self.api.require_quorum().await?;
        let architecture = self.architecture(lock).await?;
        let wanted = lock.map_or_else(|| list_digest(self.packages), |lock| lock.digest(self.packages));
        let pod =
            format!("map-install-{}", digest([&self.user, &self.api.spec.volume, &self.base.id, &wanted]));
        let order = Order { packages: self.packages, lock, pod: &pod, architecture, base: &self.base.builds };
        let Some((installed, name)) = installer.run(&order).await? else { return Ok(None) };
        let store = SharedVolumes(self.api);
        store.write(&self.at(&image_path(&self.user, &self.id(&installed))), name.into()).await?;
        if lock.is_none() || lock != Some(&installed) && lock == self.stored().await?.as_ref() {
            store.write(&self.stored_lock(), installed.to_text().into()).await?;
        }
        self.save_lock(&installed)?;
        self.api.events.note(format!(
            "installed {} packages in {} s",
            installed.count(),
            began.elapsed().as_secs()
        ));
        self.find(&installed).await
    }

    /// That of the lock, or else the first that the base, a node for the tasks and a node with the installers share.
    async fn architecture(&self, lock: Option<&Lock>) -> Result<&'static str> {
        let mut has_builder = false;
        for architecture in ["amd64", "arm64"] {
            let label = format!("kubernetes.io/arch={architecture}");
            let builders = self.api.nodes_with(format!("{label},{BUILDER_LABEL}=true")).await?;
            let workers = self.api.nodes(Some(label)).await?;
            let [builds, works] =
                [builders, workers].map(|nodes| nodes.iter().flatten().any(|node| node.selected));
            has_builder |= builds;
            let has_base = self.base.builds.is_empty() || self.base.builds.contains_key(architecture);
            if builds && works && has_base && lock.is_none_or(|lock| lock.architecture == architecture) {
                return Ok(architecture);
            }
        }
        match lock {
            _ if !has_builder => bail!(
                "no node can install packages. An administrator must put uv and micromamba on the PATH of a node that is \
                 no guest, and restart gaggle there"
            ),
            Some(Lock { architecture, .. }) => {
                bail!(
                    "the lock is for {architecture}, and no such node can install it and run the tasks; pass --update-lock"
                )
            }
            None => bail!(
                "no node that can install packages has the architecture of --image and of the nodes of --on"
            ),
        }
    }

    fn at(&self, path: &str) -> Location {
        Location::root(&self.api.spec.volume).join(path)
    }

    fn stored_lock(&self) -> Location {
        self.at(&lock_path(&self.user, &self.api.spec.program.image, self.packages))
    }

    async fn read(&self, at: &Location) -> Result<Option<String>> {
        let store = SharedVolumes(self.api);
        if store.list(at, 0).await?.is_empty() {
            return Ok(None);
        }
        Ok(Some(String::from_utf8_lossy(&store.read(at, None).await?).into()))
    }

    /// The lock of `--lock` if it is for this list, or else the user's in the volume.
    async fn lock(&self) -> Result<Option<Lock>> {
        let software = &self.api.spec.software;
        if let Some(lock) = software.lock.as_deref().map(read_lock).transpose()?.flatten()
            && lock.list == list_digest(self.packages)
        {
            return Ok(Some(lock));
        }
        self.stored().await
    }

    /// The user's lock in the volume, unless it is to be replaced.
    async fn stored(&self) -> Result<Option<Lock>> {
        let at = self.stored_lock();
        let stored = if self.updates_lock { None } else { self.read(&at).await? };
        let lock = stored.map(|text| Lock::parse(&text)).transpose();
        lock.with_context(|| format!("cannot read {at}; --update-lock replaces it"))
    }

    /// Writes the file of `--lock`, unless it says the same.
    fn save_lock(&self, lock: &Lock) -> Result<()> {
        let Some(file) = &self.api.spec.software.lock else { return Ok(()) };
        if read_lock(file)?.as_ref() != Some(lock) {
            let written = std::fs::write(file, lock.to_text())
                .and_then(|()| give_to_invoker(&std::path::absolute(file)?));
            written.with_context(|| format!("cannot write {}", printable(file)))?;
            self.api.events.note(format!("saved the versions in {}", printable(file)));
        }
        Ok(())
    }

    /// What stands for the image in keys. Installing a lock again does not change it.
    fn id(&self, lock: &Lock) -> String {
        format!("packages:{}", digest([&self.base.id, &lock.digest(self.packages)]))
    }

    /// `None` unless a node that answers has it, and the lock says exactly what is in it.
    async fn find(&self, lock: &Lock) -> Result<Option<Image>> {
        if !lock.has_hashes() {
            return Ok(None);
        }
        let id = self.id(lock);
        let Some(name) = self.read(&self.at(&image_path(&self.user, &id))).await? else { return Ok(None) };
        let found = image::look_up(self.api, &name).await?;
        let is_reachable = found.is_reachable();
        let environment =
            Some(Environment { name, base: self.base.id.clone(), lock: lock.digest(self.packages) });
        Ok(is_reachable.then(|| Image { identity: Identity::of_digest(&id), id, environment, ..found }))
    }
}

/// `None` if the file does not exist yet, or is empty.
fn read_lock(file: &Path) -> Result<Option<Lock>> {
    let bytes = if file.exists() { read_file(file)? } else { Vec::new() };
    let parse = || anyhow::Ok(Lock::parse(decode(&bytes).map_err(anyhow::Error::msg)?.as_str())?);
    let lock = (!bytes.is_empty()).then(parse).transpose();
    lock.with_context(|| format!("cannot use {} as --lock; name another file", printable(file)))
}
