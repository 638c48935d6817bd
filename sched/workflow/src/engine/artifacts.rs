//! Where an artifact is: in a bucket that it names, in the workflow's repository, or in the blob store.

use super::{Outcome, Pass};
use crate::expr::{Env, print};
use crate::names::{CONFIG_MAPS, digest};
use crate::record::{Artifact, Records, compact};
use crate::spec::git::Git;
use crate::spec::{self, ArtifactGcStrategy, Location, Program, Template, decode, logs};
use crate::task::LOGS_SUFFIX;
use crate::{ApiRules, keys};
use gaggle_sched::state::Key;
use serde_json::Value;

const DEFAULT_REPOSITORY: &str = "workflows.argoproj.io/default-artifact-repository";
const DEFAULT_KEY_FORMAT: &str = "{{workflow.name}}/{{pod.name}}";

/// Gives a program the settings that its `artifactRepositoryRef` names. The bucket's key is the `keyFormat`.
pub(crate) fn add_repository(records: Records, rules: &dyn ApiRules, program: &mut Program) -> Outcome {
    let Some(reference) = &program.spec.artifact_repository_ref else { return Ok(()) };
    let name = reference.config_map.as_deref().unwrap_or("artifact-repositories");
    let map = records.store.get(&Key::new(CONFIG_MAPS, &records.key.namespace, name));
    let map = map.ok_or_else(|| format!("there is no ConfigMap '{name}' in the workflow's namespace"))?;
    let key = reference.key.as_deref().or(map.annotation(DEFAULT_REPOSITORY));
    let key = key.ok_or_else(|| format!("set `key`, or annotate the ConfigMap with {DEFAULT_REPOSITORY}"))?;
    let text = map.value()["data"][key].as_str();
    let mut entry =
        rules.parse_yaml(text.ok_or_else(|| format!("the ConfigMap '{name}' has no key '{key}'"))?)?;
    let fields = entry.as_object_mut().ok_or_else(|| format!("{key}: needs s3 or gcs"))?;
    let archives_logs = fields.remove("archiveLogs").unwrap_or_default();
    let archives_logs = decode(&format!("{key}.archiveLogs"), &archives_logs);
    if archives_logs.map_err(|invalid| invalid.to_string()).map(Option::unwrap_or_default)? {
        program.spec.archive_logs = true;
        program.source.spec["archiveLogs"] = true.into();
    }
    let format = fields.values_mut().find_map(|bucket| bucket.as_object_mut()?.remove("keyFormat"));
    let location: Location = decode(key, &entry).map_err(|invalid| invalid.to_string())?;
    location.check(key, true).map_err(|invalid| invalid.to_string())?;
    let format = format.as_ref().and_then(Value::as_str).unwrap_or(DEFAULT_KEY_FORMAT);
    program.source.repository = Some(location.with_key(format.into()));
    Ok(())
}

impl Pass<'_> {
    /// An artifact with the bucket or blob that its `s3` or `gcs` field names, if any.
    pub(super) fn locate(&self, env: &Env, declared: &spec::Artifact) -> Outcome<Artifact> {
        let Some(own) = declared.location() else { return Ok(Artifact::default()) };
        let bucket = match &self.program.source.repository {
            _ if !own.is_key_only() => own,
            Some(repository) => repository.clone().with_key(own.key().into()),
            None => {
                return Ok(Artifact { plain: declared.is_plain(), ..keys::blob_at(env.render(own.key())?) });
            }
        };
        Ok(Artifact {
            bucket: Some(render(env, &bucket)?),
            plain: declared.is_plain(),
            ..Artifact::default()
        })
    }

    /// What the agent is to upload for a declared output.
    pub(super) fn output_artifact(
        &self,
        env: &Env,
        declared: &spec::Artifact,
        pod_uid: &str,
    ) -> Outcome<Artifact> {
        let (name, path) = (env.render(&declared.name)?, env.render_optional(declared.path.as_deref())?);
        let mut output = self.locate(env, declared)?;
        match &self.program.source.repository {
            _ if declared.location().is_some() => {}
            Some(repository) => {
                let base = path
                    .iter()
                    .flat_map(|path| path.rsplit('/'))
                    .find(|part| !matches!(*part, "" | "." | ".."));
                let file =
                    if declared.is_plain() { base.unwrap_or(&name).into() } else { format!("{name}.tgz") };
                let repository = render(env, repository)?;
                let key = format!("{}/{file}", repository.key().trim_end_matches('/'));
                (output.bucket, output.plain) = (Some(repository.with_key(key)), declared.is_plain());
            }
            None => output.blob = Some(digest(&format!("{pod_uid}/{}", declared.name))),
        }
        let strategy = declared.artifact_gc.strategy.or(self.program.spec.artifact_gc.strategy);
        Ok(Artifact {
            name,
            path,
            optional: declared.optional,
            transient: strategy == Some(ArtifactGcStrategy::OnWorkflowCompletion),
            compression: declared.archive.tar.as_ref().and_then(|tar| tar.compression_level?.try_into().ok()),
            ..output
        })
    }

    /// The outputs that hold the logs of a template's main containers, if it archives them.
    pub(super) fn log_artifacts(
        &self,
        env: &Env,
        template: &Template,
        pod_uid: &str,
    ) -> Outcome<Vec<Artifact>> {
        if !logs::are_archived(&self.program.spec, template) {
            return Ok(Vec::new());
        }
        let artifact = |container: &str| {
            let mut declared = spec::Artifact {
                name: format!("{container}{LOGS_SUFFIX}"),
                path: Some(format!("{container}.log")),
                // A container may never have started.
                optional: true,
                ..spec::Artifact::default()
            };
            declared.archive.none = Some(spec::Object::new());
            Ok(Artifact { path: None, plain: true, ..self.output_artifact(env, &declared, pod_uid)? })
        };
        logs::containers(template).into_iter().map(artifact).collect()
    }

    /// The artifact that an argument, an input or a group's output refers to.
    pub(super) fn artifact(&self, env: &Env, declared: &spec::Artifact) -> Outcome<Artifact> {
        let reference = match &declared.from_expression {
            Some(expression) => Some(print(&env.evaluate(expression)?)),
            None => env.render_optional(declared.from.as_deref())?,
        };
        let mut found = match reference {
            Some(json) => {
                serde_json::from_str(&json).map_err(|_| "the reference does not name an artifact")?
            }
            None if !declared.has_source() => return Err("no artifact was supplied".into()),
            None => {
                let mut located = self.locate(env, declared)?;
                for header in declared.http.iter().flat_map(|http| &http.headers) {
                    located.headers.push((header.name.clone(), env.render(&header.value)?));
                }
                Artifact {
                    data: env.render_optional(declared.raw.as_ref().map(|raw| &*raw.data))?,
                    url: render_url(env, declared)?,
                    plain: declared.is_plain(),
                    ..located
                }
            }
        };
        if let Some(below) = env.render_optional(declared.sub_path.as_deref())? {
            match found.bucket.take_if(|_| found.plain) {
                // Its files are separate objects, so the others need not be downloaded.
                Some(bucket) => {
                    let key = format!("{}/{}", bucket.key().trim_end_matches('/'), below.trim_matches('/'));
                    found.bucket = Some(bucket.with_key(key));
                }
                None => {
                    found.sub_path =
                        Some(found.sub_path.map_or(below.clone(), |above| format!("{above}/{below}")));
                }
            }
        }
        Ok(Artifact { name: env.render(&declared.name)?, path: None, ..found })
    }
}

fn render(env: &Env, location: &Location) -> Outcome<Location> {
    serde_json::from_value(env.render_json(&compact(location))?).map_err(|error| error.to_string())
}

/// The `git` or `http` source as the records store it.
fn render_url(env: &Env, declared: &crate::spec::Artifact) -> Outcome<Option<String>> {
    if let Some(git) = &declared.git {
        return Ok(Some(Git::url(&env.render_json(git)?)));
    }
    match env.render_optional(declared.http.as_ref().map(|http| &*http.url))? {
        Some(url) if Git::in_url(&url).is_some() => Err("the URL must begin with http:// or https://".into()),
        url => Ok(url),
    }
}
