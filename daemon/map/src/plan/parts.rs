//! What all keys of a run have in common, part by part, so that a run can say which one has changed.

use super::digest::digest;
use super::pipes;
use super::tasks::Plan;
use crate::spec::{Program, Zone};
use gaggle_client_base::platform::is_executable;
use gaggle_client_base::volume::printable;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The hash of each part, by what users call it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Parts(BTreeMap<String, String>);

impl Parts {
    pub(crate) fn of(program: &Program, plan: &Plan) -> Self {
        let files = &plan.files;
        let environment = plan.image.environment.as_ref();
        let mut parts = BTreeMap::from([
            ("the image".into(), environment.map_or(&plan.image.id, |it| &it.base).clone()),
            ("the command".into(), digest(&plan.command.words)),
            ("the entrypoint".into(), digest(&plan.entrypoint)),
        ]);
        parts.extend(
            pipes::changes_outcome(&plan.command.words).then(|| ("the check of pipes".into(), String::new())),
        );
        parts.extend(environment.map(|it| ("the packages".into(), it.lock.clone())));
        parts
            .extend(program.variables.iter().map(|(name, value)| (format!("--env {name}"), digest([value]))));
        if let Some(zone) = &program.zone {
            parts.remove(&format!("--env {}", Zone::VARIABLE));
            parts.insert("the time zone".into(), digest([&zone.name, &zone.id]));
        }
        for mount in &program.mounts {
            parts.insert(
                format!("--mount {}", mount.path),
                digest([&mount.host_path, &mount.is_writable.to_string()]),
            );
        }
        for file in files.includes.iter().flat_map(|(_, files)| files).filter(|file| !file.metadata.is_dir())
        {
            let content = files.versions.get(&file.source).map_or("link", |version| &version.content);
            parts.insert(
                printable(&file.relative),
                digest([content, &is_executable(&file.metadata).to_string()]),
            );
        }
        parts.extend(files.references.iter().map(|input| (printable(input.name()), files.content(input))));
        Self(parts)
    }

    /// Those that were changed, added or removed.
    pub(crate) fn changed_since<'a>(&'a self, earlier: &'a Self) -> BTreeSet<&'a String> {
        self.0
            .keys()
            .chain(earlier.0.keys())
            .filter(|name| self.0.get(*name) != earlier.0.get(*name))
            .collect()
    }
}
