//! Where clusters are kept, and how their names begin. A sweep touches only the names of its own site.

use std::path::{Path, PathBuf};

/// The directory and the name prefix of the tests' clusters, or of a lab.
#[derive(Debug, Clone)]
pub(crate) struct Site {
    /// On disk, since Docker cannot stack its layers on every tmpfs.
    pub base: PathBuf,
    pub prefix: String,
}

impl Site {
    pub(crate) fn of_tests() -> Self {
        let base = std::env::var_os("GAGGLE_BENCH_BASE").unwrap_or_else(|| "/var/tmp/gaggle-bench".into());
        Self { base: base.into(), prefix: "gagglebench-".to_owned() }
    }

    /// Labs in different directories have different prefixes, since namespaces and cgroups are machine-wide.
    pub(crate) fn of_lab(base: &Path) -> Self {
        let hash = blake3::hash(base.as_os_str().as_encoded_bytes()).to_hex();
        Self { base: base.to_owned(), prefix: format!("gagglelab-{}-", &hash[..6]) }
    }

    /// The cluster that a network namespace belongs to, and the process that created it.
    pub(crate) fn cluster_of(&self, namespace: &str) -> Option<(String, u32)> {
        let (pid, rest) = namespace.strip_prefix(&self.prefix)?.split_once('-')?;
        let (counter, _) = rest.split_once('-')?;
        Some((format!("{}{pid}-{counter}", self.prefix), pid.parse().ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_claims_only_its_own_namespaces() {
        let lab = Site::of_lab(Path::new("/a"));
        let name = format!("{}12-0", lab.prefix);
        for part in ["sw", "d1", "d1-nat"] {
            let namespace = format!("{name}-{part}");
            assert_eq!(lab.cluster_of(&namespace), Some((name.clone(), 12)));
            assert_eq!(Site::of_lab(Path::new("/b")).cluster_of(&namespace), None);
            assert_eq!(Site::of_tests().cluster_of(&namespace), None);
        }
    }
}
