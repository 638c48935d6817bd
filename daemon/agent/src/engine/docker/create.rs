//! Creating a container: its [`Options`], and what depends on this engine.

use super::{Docker, translate};
use crate::engine::{ContainerSpec, EngineError, Options};
use bollard::models::{ContainerCreateBody, HostConfig, ResourcesUlimits};
use bollard::query_parameters::CreateContainerOptions;
use std::path::Path;

/// The first API version that distinguishes recursive read-only mounts: Docker 25.
const RECURSIVE_READ_ONLY_SINCE: (usize, usize) = (1, 44);

/// The first in which a container without IPv6 addresses still has `::1`: Docker 26.
const IPV6_LOOPBACK_SINCE: (usize, usize) = (1, 45);

const MAX_STARTS: usize = 3;

/// A busy Docker can lose part of a large container description that it reads back from containerd. It has not created a
/// process at that point.
pub(super) async fn retry_lost_reads<F: Future<Output = Result<(), EngineError>>>(
    start: impl Fn() -> F,
) -> Result<(), EngineError> {
    for _ in 1..MAX_STARTS {
        match start().await {
            Err(EngineError::Refused(why))
                if why.contains("unexpected EOF") && !why.contains("OCI runtime") =>
            {
                tracing::info!(why, "starting a container again");
            }
            started => return started,
        }
    }
    start().await
}

impl Docker {
    pub(super) async fn create_container(&self, spec: &ContainerSpec) -> Result<String, EngineError> {
        let options = &spec.options;
        let mut body = translate::create_body(spec);
        self.check_confinement(options).await?;
        let version = self.client.client_version();
        let host = body.host_config.get_or_insert_default();
        let version = (version.major_version, version.minor_version);
        apply(options, version, host)?;
        if body.network_disabled == Some(true) && Path::new("/proc/sys/net/ipv6").exists() {
            // As this Docker does in the networks that it sets up.
            let interfaces = if version < IPV6_LOOPBACK_SINCE { "all" } else { "default" };
            let name = format!("net.ipv6.conf.{interfaces}.disable_ipv6");
            host.sysctls.get_or_insert_default().entry(name).or_insert_with(|| "1".to_owned());
        }
        host.ulimits = self.open_files.get().map(|&(soft, hard)| {
            vec![ResourcesUlimits { name: Some("nofile".to_owned()), soft: Some(soft), hard: Some(hard) }]
        });
        self.set_groups(spec, options.strict_groups, &mut body).await?;
        self.prefix_command(spec, &options.command_prefix, &mut body).await?;
        let committed = match &options.continues {
            Some(id) => self.commit_for_retry(id).await?,
            None => None,
        };
        if let Some(committed) = &committed {
            body.image = Some(committed.image.clone());
        }
        let _reserved = self.assign_gpus(options.gpus, &mut body).await?;
        self.create_with_copies(spec, &options.copies, self.under_parent(body)).await
    }

    async fn prefix_command(
        &self,
        spec: &ContainerSpec,
        prefix: &[String],
        body: &mut ContainerCreateBody,
    ) -> Result<(), EngineError> {
        if prefix.is_empty() {
            return Ok(());
        }
        // Docker takes neither part from the image once an entrypoint is given.
        if body.entrypoint.is_none() {
            let image = self.client.inspect_image(&spec.image).await.map_err(self.error_of())?;
            let config = image.config.unwrap_or_default();
            body.entrypoint = config.entrypoint;
            body.cmd = body.cmd.take().or(config.cmd);
        }
        if body.entrypoint.iter().chain(&body.cmd).all(Vec::is_empty) {
            return Err(EngineError::Refused("no command specified".to_owned()));
        }
        body.entrypoint.get_or_insert_default().splice(..0, prefix.iter().cloned());
        Ok(())
    }

    pub(super) async fn create_from(
        &self,
        name: &str,
        body: ContainerCreateBody,
    ) -> Result<String, EngineError> {
        let options = CreateContainerOptions { name: Some(name.to_owned()), ..Default::default() };
        Ok(self.client.create_container(Some(options), body).await.map_err(self.error_of())?.id)
    }

    /// Docker silently runs a container without a security module that the kernel lacks.
    async fn check_confinement(&self, options: &Options) -> Result<(), EngineError> {
        if !options.needs_seccomp && !options.needs_apparmor {
            return Ok(());
        }
        let (info, _) = self.info().await?;
        let enabled = info.security_options.as_deref().unwrap_or_default();
        let modules = [
            (options.needs_seccomp, "seccomp", "seccompProfile"),
            (options.needs_apparmor, "apparmor", "appArmorProfile"),
        ];
        for (is_needed, module, field) in modules {
            let confines = |option: &String| {
                option.starts_with(&format!("name={module}")) && !option.ends_with("profile=unconfined")
            };
            if is_needed && !enabled.iter().any(confines) {
                return Err(EngineError::Refused(format!(
                    "Docker on this node does not apply {module}; enable it there, or remove {field} from the pod"
                )));
            }
        }
        Ok(())
    }
}

fn apply(options: &Options, api_version: (usize, usize), host: &mut HostConfig) -> Result<(), EngineError> {
    host.runtime.clone_from(&options.runtime);
    host.shm_size = options.shm_bytes;
    if let Some(log) = host.log_config.as_mut().filter(|_| options.exact_log) {
        // `json-file` replaces a character that spans two entries. `local` is not the default, because older engines
        // then hold back the newline of a long line until the next entry.
        log.typ = Some("local".to_owned());
        log.config.get_or_insert_default().insert("compress".to_owned(), "false".to_owned());
    }
    if options.apparmor_unconfined {
        host.security_opt.get_or_insert_default().push("apparmor=unconfined".to_owned());
    }
    for mount in host.mounts.iter_mut().flatten() {
        if let Some(volume) = &mut mount.volume_options {
            let tmpfs =
                volume.driver_config.as_mut().and_then(|driver| driver.options.as_mut()?.get_mut("o"));
            if let (Some(tmpfs), Some(group)) = (tmpfs, options.memory_group) {
                *tmpfs = tmpfs.replace("mode=1777", &format!("mode=3777,gid={group}"));
            }
            continue;
        }
        let request =
            options.recursive_read_only.iter().find(|(target, _)| Some(target) == mount.target.as_ref());
        match request {
            Some((_, is_recursive)) if api_version >= RECURSIVE_READ_ONLY_SINCE => {
                let bind = mount.bind_options.get_or_insert_default();
                bind.read_only_force_recursive = Some(*is_recursive);
                bind.read_only_non_recursive = Some(!is_recursive);
            }
            Some((_, true)) => {
                let why =
                    "recursiveReadOnly: Enabled needs Docker 25 or newer; upgrade it, or use IfPossible";
                return Err(EngineError::Refused(why.to_owned()));
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test]
    async fn only_a_start_that_created_no_process_is_repeated() {
        let lost = "failed to retrieve spec: unexpected EOF: unknown";
        for (why, failures, starts) in
            [(lost, 1, 2), (lost, 9, MAX_STARTS), ("OCI runtime start failed: unexpected EOF", 1, 1)]
        {
            let count = Cell::new(0);
            let start = || {
                let has_failed = count.replace(count.get() + 1) < failures;
                std::future::ready(if has_failed { Err(EngineError::Refused(why.into())) } else { Ok(()) })
            };
            assert_eq!((retry_lost_reads(start).await.is_ok(), count.get()), (starts > failures, starts));
        }
    }
}
