//! `archiveLogs`: which containers' logs become output artifacts.

use super::{Spec, Template};
use crate::task::{LOGS_SUFFIX, MAIN};

/// The template's setting, or else the workflow's.
pub(crate) fn are_archived(spec: &Spec, template: &Template) -> bool {
    template.archive_location.archive_logs.unwrap_or(spec.archive_logs)
}

/// A template's main containers, without those whose log has the name of a declared output.
pub(crate) fn containers(template: &Template) -> Vec<&str> {
    let mut names = match &template.container_set {
        Some(set) => set.containers.iter().filter_map(|container| container.get("name")?.as_str()).collect(),
        None => Vec::from_iter(template.is_pod().then_some(MAIN)),
    };
    names.retain(|name| template.outputs.artifact(&format!("{name}{LOGS_SUFFIX}")).is_none());
    names
}
