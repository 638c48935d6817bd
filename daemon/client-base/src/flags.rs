//! Options that several commands share.

use crate::connection::Connection;
use crate::query::check_name;
use gaggle_sched::scheduler::quantity;

/// Docker's minimum.
const MIN_MEMORY_BYTES: i128 = 6 << 20;

/// The namespace that objects are looked for in.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct NamespaceArgs {
    /// The namespace [default: the kubeconfig's, "default"]
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,
}

impl NamespaceArgs {
    /// The named namespace, or the kubeconfig's.
    pub fn resolve(&self, connection: &Connection) -> anyhow::Result<String> {
        let namespace = self.namespace.clone().unwrap_or_else(|| connection.namespace().to_owned());
        check_name(&namespace)?;
        Ok(namespace)
    }
}

/// Checks a positive number of CPUs.
pub fn parse_cpu(text: &str) -> Result<String, &'static str> {
    let is_valid = quantity::millis(text).is_ok_and(|millis| millis > 0);
    is_valid.then(|| text.into()).ok_or("write a number of CPUs, such as 2, 0.5 or 500m")
}

/// A Kubernetes quantity, or else a size as Docker spells it, where `512m` is 512 MiB and not half a byte.
pub fn parse_memory(text: &str) -> Result<String, &'static str> {
    let upper = text.to_ascii_uppercase().replace(' ', "");
    let bare = upper.strip_suffix('B').unwrap_or(&upper);
    let bare = bare.strip_suffix('I').unwrap_or(bare);
    let binary = if bare.ends_with(['K', 'M', 'G', 'T']) { format!("{bare}i") } else { bare.into() };
    let is_size = |text: &String| quantity::units(text).is_ok_and(|bytes| bytes >= MIN_MEMORY_BYTES);
    [text.into(), binary].into_iter().find(is_size).ok_or("write a size of 6Mi or more, such as 512Mi or 2g")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_taken_as_kubernetes_and_docker_spell_them() {
        let sizes = [
            ("2Gi", "2Gi"),
            ("2G", "2G"),
            ("2g", "2Gi"),
            ("1.5GB", "1.5Gi"),
            ("512m", "512Mi"),
            ("8 GiB", "8Gi"),
        ];
        for (given, meant) in sizes {
            assert_eq!(parse_memory(given).as_deref(), Ok(meant));
        }
        for wrong in ["512", "1m", "", "g", "2x", "-2g"] {
            assert!(parse_memory(wrong).is_err(), "{wrong}");
        }
    }
}
