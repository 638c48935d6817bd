//! How a pod names its input artifacts: as sub-paths of two volumes. The agent replaces such a mount with a copy where it can.

use super::git;
use crate::record::Artifact;
use crate::spec::text;
use crate::task::{GIT_VOLUME, INPUTS_VOLUME};
use serde_json::{Value, json};
use std::path::Path;

pub(super) fn mount(input: &Artifact) -> Value {
    match git::source(input) {
        Some(_) => json!({"name": GIT_VOLUME, "mountPath": input.path, "subPath": git::sub_path(input)}),
        None => json!({"name": INPUTS_VOLUME, "mountPath": input.path, "subPath": input.name}),
    }
}

/// Each input among a container's mounts that is inside another mount, with that mount and its path there.
fn nested(mounts: &[Value]) -> impl Iterator<Item = (&Value, &Value, &Path)> {
    let inputs = mounts.iter().filter(|mount| [INPUTS_VOLUME, GIT_VOLUME].contains(&text(&mount["name"])));
    inputs.filter_map(|input| {
        let path = Path::new(text(&input["mountPath"]));
        let around = mounts
            .iter()
            .filter_map(|outer| Some((input, outer, path.strip_prefix(text(&outer["mountPath"])).ok()?)));
        around.filter(|(.., below)| *below != Path::new("")).min_by_key(|(.., below)| below.iter().count())
    })
}

/// The mounts that show an init container or a sidecar the inputs inside the volumes that it shares with `main`.
pub(crate) fn for_helper(main: &[Value], helper: &[Value]) -> Vec<Value> {
    let shared = nested(main).filter_map(|(input, outer, below)| {
        let is_same =
            |own: &&Value| ["name", "subPath", "subPathExpr"].iter().all(|field| own[field] == outer[field]);
        let own = helper.iter().filter(is_same).find(|own| own["readOnly"] != true)?;
        let mut mount = input.clone();
        mount["mountPath"] = json!(Path::new(text(&own["mountPath"])).join(below));
        Some(mount)
    });
    shared.filter(|mount| helper.iter().all(|own| own["mountPath"] != mount["mountPath"])).collect()
}
