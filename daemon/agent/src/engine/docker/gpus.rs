//! Detection of NVIDIA GPUs, and their exclusive assignment to containers, which labels record.

use super::Docker;
use crate::engine::{Engine, EngineError, RunState};
use bollard::models::{ContainerCreateBody, ContainerSummaryStateEnum, DeviceRequest};
use std::time::Duration;
use tokio::sync::MutexGuard;

/// Docker passes GPUs on if this program of the NVIDIA Container Toolkit is installed.
const RUNTIME_HOOK: &str = "nvidia-container-runtime-hook";
/// From [`CDI_SINCE`], this one suffices.
const CDI_HOOK: &str = "nvidia-cdi-hook";
const CDI_SINCE: [u32; 2] = [29, 2];
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// On every container with GPUs, for listing them.
const HAS_GPUS: &str = "gaggle.dev/has-gpus";
const ASSIGNED: &str = "gaggle.dev/gpus";

/// What the user must do before Docker of this version can pass GPUs on, if anything.
fn remedy(version: &str, is_installed: impl Fn(&str) -> bool) -> Option<&'static str> {
    let numbers = version.split(|c: char| !c.is_ascii_digit()).map_while(|number| number.parse::<u32>().ok());
    match (is_installed(RUNTIME_HOOK), is_installed(CDI_HOOK)) {
        (true, _) => None,
        (false, true) if numbers.ge(CDI_SINCE) => None,
        (false, true) => Some(
            "install nvidia-container-runtime-hook of the NVIDIA Container Toolkit, which Docker needs before 29.2,",
        ),
        (false, false) => Some("install the NVIDIA Container Toolkit"),
    }
}

/// The UUIDs of the GPUs that containers can get from Docker of this version.
pub(super) async fn detect(version: &str) -> Vec<String> {
    let mut command = tokio::process::Command::new("nvidia-smi");
    command.args(["--query-gpu=uuid", "--format=csv,noheader"]).kill_on_drop(true);
    let listed = match tokio::time::timeout(ANSWER_WITHIN, command.output()).await {
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::NotFound => return Vec::new(),
        Ok(Ok(output)) if output.status.success() => output.stdout,
        _ => {
            tracing::warn!("no GPUs are offered, because nvidia-smi failed; run it to see why");
            return Vec::new();
        }
    };
    let path = std::env::var_os("PATH").unwrap_or_default();
    if let Some(remedy) =
        remedy(version, |program| std::env::split_paths(&path).any(|dir| dir.join(program).is_file()))
    {
        tracing::warn!("no GPUs are offered; {remedy} and restart Docker");
        return Vec::new();
    }
    let listed = String::from_utf8_lossy(&listed);
    listed.lines().map(str::trim).filter(|line| line.starts_with("GPU-")).map(str::to_owned).collect()
}

impl Docker {
    /// Adds a request for free GPUs. The guard reserves them, and must be held until the container exists.
    pub(super) async fn assign_gpus(
        &self,
        count: usize,
        body: &mut ContainerCreateBody,
    ) -> Result<Option<MutexGuard<'_, ()>>, EngineError> {
        if count == 0 {
            return Ok(None);
        }
        let guard = self.assigning.lock().await;
        let mut free = self.gpus.get().cloned().unwrap_or_default();
        let detected = free.len();
        let holders = self.summaries(&[(HAS_GPUS.to_owned(), "true".to_owned())], true).await?;
        let holders = holders.into_iter().filter(|one| one.state != Some(ContainerSummaryStateEnum::EXITED));
        for id in holders.filter_map(|one| one.id) {
            // Only an inspection distinguishes a failed start from a pending one.
            let holder = match self.inspect(&id).await {
                Err(EngineError::NotFound(_)) => continue,
                holder => holder?,
            };
            let held = holder.labels.get(ASSIGNED).filter(|_| !matches!(holder.state, RunState::Exited(_)));
            free.retain(|gpu| held.is_none_or(|held| held.split(',').all(|one| one != gpu)));
        }
        if free.len() < count {
            return Err(EngineError::Refused(format!(
                "nvidia.com/gpu: {count} requested, {} free of {detected} detected. GPUs are detected with nvidia-smi \
                 and need the NVIDIA Container Toolkit",
                free.len()
            )));
        }
        free.truncate(count);
        let labels = [(HAS_GPUS.to_owned(), "true".to_owned()), (ASSIGNED.to_owned(), free.join(","))];
        body.labels.get_or_insert_default().extend(labels);
        body.host_config.get_or_insert_default().device_requests = Some(vec![DeviceRequest {
            driver: Some("nvidia".to_owned()),
            device_ids: Some(free),
            capabilities: Some(vec![vec!["gpu".to_owned()]]),
            ..Default::default()
        }]);
        Ok(Some(guard))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cdi_hook_suffices_only_from_docker_29_2() {
        for (version, suffices) in [
            ("20.10.24+dfsg1", false),
            ("29.1.5", false),
            ("", false),
            ("29.2.0-rc.1", true),
            ("29.10.0", true),
            ("30.0.0", true),
        ] {
            assert_eq!(remedy(version, |program| program == CDI_HOOK).is_none(), suffices, "{version}");
            assert_eq!(remedy(version, |program| program == RUNTIME_HOOK), None);
            assert!(remedy(version, |_| false).is_some());
        }
    }
}
