//! Confining, freezing and resizing containers.

use super::Docker;
use super::cgroup::{Parent, machine_tasks};
use super::limits::{Limits, Machine};
use crate::engine::{Caps, ContainerSpec, EngineError, Processes};
use bollard::models::{ContainerCreateBody, ContainerUpdateBody, SystemInfoCgroupDriverEnum};
use bollard::query_parameters::{InspectContainerOptions, ListContainersOptions};
use std::collections::HashMap;
use std::io;
use std::sync::Arc;

impl Docker {
    /// Puts the containers that it creates under one cgroup with a low weight and these caps. Where that is impossible,
    /// it logs a warning and caps each container alone.
    pub(crate) async fn confined(mut self, caps: &Caps, processes: Processes) -> Result<Self, EngineError> {
        let (info, read_at) = self.info().await?;
        self.info = Some(Arc::new((info.clone(), read_at)));
        let memory_bytes = info.mem_total.and_then(|bytes| bytes.try_into().ok());
        self.limits = Limits::new(caps, processes, Machine { memory_bytes, tasks: machine_tasks() });
        let is_systemd = info.cgroup_driver == Some(SystemInfoCgroupDriverEnum::SYSTEMD);
        let parent = match self.is_local() {
            true => Parent::create(&caps.cluster, self.limits, is_systemd).await,
            false => Err(io::Error::other("Docker is reached over TCP")),
        };
        match parent {
            Ok(parent) => self.parent = Some(Arc::new(parent)),
            Err(error) => tracing::warn!(
                "pods get no lower priority than the owner's programs, --cpu does not cap them, and the kernel caps \
                 memory and processes only per container: {error}. Run gaggle as root, on Docker's socket"
            ),
        }
        self.root = info.docker_root_dir.filter(|_| self.is_local()).map(Into::into);
        Ok(self)
    }

    pub(super) fn is_local(&self) -> bool {
        self.host.starts_with("unix://")
    }

    pub(super) fn under_parent(&self, mut body: ContainerCreateBody) -> ContainerCreateBody {
        let host = body.host_config.get_or_insert_default();
        host.pids_limit = self.limits.container_tasks();
        match &self.parent {
            Some(parent) => {
                host.cgroup_parent = Some(parent.name.clone());
                host.cpu_quota = host.cpu_quota.map(|quota| parent.clamp_quota(quota));
            }
            None => self.limits.cap_memory_of(host),
        }
        body
    }

    pub(super) async fn update(&self, id: &str, spec: &ContainerSpec) -> Result<(), EngineError> {
        let host = self.under_parent(super::translate::create_body(spec)).host_config.unwrap_or_default();
        let body = ContainerUpdateBody {
            cpu_shares: host.cpu_shares,
            cpu_period: host.cpu_period,
            cpu_quota: host.cpu_quota,
            memory: host.memory,
            memory_swap: host.memory_swap,
            ..Default::default()
        };
        self.client.update_container(id, body).await.map_err(self.error_of())
    }

    pub(super) async fn paused(&self, labels: &[(String, String)]) -> Result<Vec<String>, EngineError> {
        let labels = labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let filters =
            HashMap::from([("label".to_owned(), labels), ("status".to_owned(), vec!["paused".to_owned()])]);
        let options = ListContainersOptions { filters: Some(filters), ..Default::default() };
        let listed = self.client.list_containers(Some(options)).await.map_err(self.error_of())?;
        Ok(listed.into_iter().filter_map(|container| container.id).collect())
    }

    pub(super) async fn layer_bytes(&self, id: &str) -> Result<u64, EngineError> {
        let found = self.client.inspect_container(id, Some(InspectContainerOptions { size: true })).await;
        Ok(found.map_err(self.error_of())?.size_rw.and_then(|size| size.try_into().ok()).unwrap_or(0))
    }
}
