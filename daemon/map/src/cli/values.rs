//! The values of options.

use crate::plan::{is_identifier, sizing};
use crate::spec::{Amount, BatchSize, Mount, Secret};
use anyhow::{Context, Result, bail, ensure};
use gaggle_client_base::duration;
use gaggle_client_base::flags::{parse_cpu, parse_memory};
use gaggle_sched::scheduler::quantity;
use gaggle_workflow::sizing::MIN_BYTES;
use std::path::Path;
use std::time::Duration;

const MAX_BATCH_TASKS: usize = 10_000;

pub(crate) fn cpu(text: &str) -> Result<Amount> {
    let text = parse_cpu(text).map_err(anyhow::Error::msg)?;
    Ok(Amount { value: quantity::millis(&text)?, text })
}

pub(crate) fn memory(text: &str) -> Result<Amount> {
    let text = parse_memory(text).map_err(anyhow::Error::msg)?;
    Ok(Amount { value: quantity::units(&text)?, text })
}

pub(crate) fn python(text: &str) -> Result<String> {
    let is_version = text.starts_with("3.") && text.split('.').all(|part| part.parse::<u8>().is_ok());
    ensure!(is_version, "write a version of Python 3, such as 3.11");
    Ok(text.into())
}

/// A value of `--memory`.
#[derive(Clone, Debug)]
pub(crate) struct TaskMemory {
    pub least: Amount,
    pub is_auto: bool,
}

pub(crate) fn task_memory(text: &str) -> Result<TaskMemory> {
    let is_auto = text == "auto";
    let least = if is_auto { memory(&sizing::quantity(MIN_BYTES)) } else { memory(text) }?;
    Ok(TaskMemory { least, is_auto })
}

pub(crate) fn batch_size(text: &str) -> Result<BatchSize> {
    match text.parse() {
        Ok(tasks @ 1..=MAX_BATCH_TASKS) => Ok(BatchSize::Tasks(tasks)),
        _ if text == "auto" => Ok(BatchSize::Auto),
        _ => bail!("write auto, or the number of tasks for each container, from 1 to {MAX_BATCH_TASKS}"),
    }
}

pub(crate) fn variable(text: &str) -> Result<(String, Vec<u8>)> {
    let name = text.split('=').next().unwrap_or_default();
    ensure!(
        is_identifier(name),
        "a variable's name has letters, digits and _, and does not begin with a digit"
    );
    let unset = || format!("{name} is not set here (sudo drops most variables); write {name}=VALUE");
    let value = match text.split_once('=') {
        Some((_, value)) => value.into(),
        None => std::env::var_os(name).with_context(unset)?.into_encoded_bytes(),
    };
    Ok((name.into(), value))
}

pub(crate) fn mount(text: &str) -> Result<Mount> {
    let mut parts: Vec<_> = text.split(':').collect();
    let mode = parts.pop_if(|last| matches!(*last, "rw" | "ro"));
    let ([host_path @ path] | [host_path, path]) = parts[..] else {
        bail!("write HOSTPATH[:PATH][:rw], as in /cvmfs or /nfs/data:/data:rw");
    };
    Ok(Mount { host_path: absolute(host_path)?, path: in_container(path)?, is_writable: mode == Some("rw") })
}

pub(crate) fn secret(text: &str) -> Result<Secret> {
    let (file, path) =
        text.rsplit_once(':').filter(|_| !Path::new(text).exists()).unwrap_or((text, "/run/secrets/"));
    let name = Path::new(file).file_name().context("write FILE or FILE:PATH")?.to_string_lossy();
    let path = if path.ends_with('/') { format!("{path}{name}") } else { path.into() };
    Ok(Secret { file: file.into(), path: in_container(&path)? })
}

/// The path without doubled and trailing slashes.
fn absolute(text: &str) -> Result<String> {
    let names: Vec<_> = text.split('/').filter(|name| !matches!(*name, "" | ".")).collect();
    let is_valid = text.starts_with('/') && !names.contains(&"..") && !text.contains("{{");
    ensure!(is_valid, "\"{text}\" must be an absolute path without .. and {{{{");
    Ok(format!("/{}", names.join("/")))
}

fn in_container(text: &str) -> Result<String> {
    let path = absolute(text)?;
    let is_free = path != "/" && !Path::new(&path).starts_with("/gaggle");
    ensure!(is_free, "{path} is taken in the container; name another path after a colon");
    Ok(path)
}

/// A value of `--on`.
#[derive(Clone, Debug)]
pub(crate) struct Label {
    pub name: String,
    pub value: String,
    pub is_excluded: bool,
}

pub(crate) fn label(text: &str) -> Result<Label> {
    let is_valid = |part: &str| part.chars().all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c));
    let label = text.split_once("!=").or(text.split_once('='));
    let label = label.filter(|(name, value)| !name.is_empty() && is_valid(name) && is_valid(value));
    let (name, value) = label.context("write one label, as in site=lab or kubernetes.io/hostname!=pc1")?;
    Ok(Label { name: name.into(), value: value.into(), is_excluded: text.contains("!=") })
}

pub(crate) fn suffix(text: &str) -> Result<String> {
    ensure!(!text.is_empty() && !text.contains(['/', '*']), "write only the end of the name, as in .bai");
    Ok(text.into())
}

pub(crate) fn timeout(text: &str) -> Result<Duration> {
    let limit = duration::parse(text)?;
    ensure!(!limit.is_zero(), "leave out --timeout for no limit");
    Ok(limit)
}

pub(crate) fn volume(text: &str) -> Result<String> {
    let advice = "for a directory of the nodes, use --mount HOSTPATH[:PATH]";
    ensure!(!text.contains(['/', ':']), "this option names a shared volume; {advice}");
    Ok(text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_size_is_auto_or_a_number_within_the_limit() {
        assert!(["0", "10001", "-1", "Auto", ""].iter().all(|text| batch_size(text).is_err()));
        assert!(matches!(batch_size("10000"), Ok(BatchSize::Tasks(10_000))));
    }

    #[test]
    fn mounts_are_read_only_at_the_same_path_unless_stated() {
        let parts = |text| {
            mount(text).map(|mount| format!("{} {} {}", mount.host_path, mount.path, mount.is_writable))
        };
        assert_eq!(parts("/cvmfs/").unwrap(), "/cvmfs /cvmfs false");
        assert_eq!(parts("/nfs:rw").unwrap(), "/nfs /nfs true");
        assert_eq!(parts("/nfs//a:/data:ro").unwrap(), "/nfs/a /data false");
        for wrong in ["data", "rw", "/a:b", "/a:/b:z", "/", "/a:/gaggle/task", "/a/../b"] {
            assert!(parts(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_secret_keeps_its_name_unless_it_is_given_one() {
        for (given, path) in
            [("a/proxy", "/run/secrets/proxy"), ("proxy:/tmp/", "/tmp/proxy"), ("proxy:/tmp/x", "/tmp/x")]
        {
            assert_eq!(secret(given).unwrap().path, path);
        }
    }
}
