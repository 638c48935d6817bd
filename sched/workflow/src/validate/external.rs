//! Checks of what leaves the cluster: artifacts in buckets and Git, logs, `data` templates and metrics.

use super::{Checked, Checker, Usage, ensure, literal};
use crate::metrics::NAMESPACE_LABEL;
use crate::spec::git::{self, Git};
use crate::spec::{Arguments, Artifact, ArtifactGcStrategy, Metrics, Template, decode, logs};
use crate::task::LOGS_SUFFIX;
use std::collections::BTreeSet;

const MAX_METRICS: usize = 20;

impl Checker<'_> {
    /// Checks the locations of arguments or inputs.
    pub(super) fn sources(&self, owner: &str, values: &Arguments) -> Checked {
        let mut artifacts = values.artifacts.iter().enumerate();
        artifacts.try_for_each(|(index, artifact)| {
            let field = format!("{owner}.artifacts[{index}]");
            self.git(&format!("{field}.git"), artifact)?;
            location(&field, artifact, false)
        })
    }

    fn git(&self, field: &str, artifact: &Artifact) -> Checked {
        let Some(json) = &artifact.git else { return Ok(()) };
        ensure(artifact.http.is_none(), field, "cannot be combined with http")?;
        let git: Git = decode(field, json)?;
        ensure(!git.repo.is_empty(), format!("{field}.repo"), "is required")?;
        literal(format!("{field}.repo"), Some(&git.repo), git::server)?;
        let has_branch = !git.branch.is_empty();
        ensure(has_branch || !git.single_branch, format!("{field}.branch"), "is required with singleBranch")?;
        if has_branch && !git.single_branch {
            self.warn(
                format!("{field}.branch"),
                "has no effect without singleBranch: set that, or use revision",
            );
        }
        Ok(())
    }

    /// Whether a template may have a log of this name among its outputs. A repository or a caller may ask for logs.
    pub(super) fn may_be_log(&self, template: &Template, name: &str) -> bool {
        let spec = &self.program.spec;
        let may_archive = logs::are_archived(spec, template)
            || spec.artifact_repository_ref.is_some()
            || self.usage == Usage::Library;
        may_archive
            && name.strip_suffix(LOGS_SUFFIX).is_some_and(|name| logs::containers(template).contains(&name))
    }

    pub(super) fn external(&self, template: &Template) -> Checked {
        let owner = &template.field;
        self.sources(&format!("{owner}.inputs"), &template.inputs)?;
        for (index, output) in template.outputs.artifacts.iter().enumerate() {
            let field = format!("{owner}.outputs.artifacts[{index}]");
            location(&field, output, template.is_pod())?;
            if let Some(is_in_bucket) = self.is_in_bucket(output).filter(|_| template.is_pod()) {
                self.upload(&field, output, is_in_bucket)?;
            }
        }
        let log = Artifact::default();
        if logs::are_archived(&self.program.spec, template)
            && let Some(is_in_bucket) = self.is_in_bucket(&log).filter(|_| template.is_pod())
        {
            self.upload("spec", &log, is_in_bucket)?;
        }
        if let Some(data) = &template.data {
            let (field, source) = (format!("{owner}.data.source.artifactPaths"), &data.source.artifact_paths);
            let why = "needs a bucket: set s3 or gcs, or the workflow's artifactRepositoryRef";
            ensure(source.location().is_some() && self.is_in_bucket(source) != Some(false), &field, why)?;
            source
                .location()
                .filter(|own| !own.is_key_only())
                .map_or(Ok(()), |own| own.check(&field, false))?;
            for (index, step) in data.transformation.iter().enumerate() {
                let field = format!("{owner}.data.transformation[{index}].expression");
                ensure(!step.expression.is_empty(), &field, "is required")?;
                self.expression(&field, Some(&step.expression))?;
            }
        }
        metrics(owner, &template.metrics)
    }

    /// `None` in a WorkflowTemplate, whose callers may name a repository.
    fn is_in_bucket(&self, artifact: &Artifact) -> Option<bool> {
        let is_in_bucket = self.program.spec.artifact_repository_ref.is_some()
            || artifact.location().is_some_and(|own| !own.is_key_only());
        (is_in_bucket || self.usage != Usage::Library).then_some(is_in_bucket)
    }

    fn upload(&self, field: &str, output: &Artifact, is_in_bucket: bool) -> Checked {
        let strategy = output.artifact_gc.strategy.or(self.program.spec.artifact_gc.strategy);
        let gc = format!("{field}.artifactGC.strategy");
        match strategy {
            Some(ArtifactGcStrategy::Never) => {
                ensure(
                    is_in_bucket,
                    gc,
                    "Never is not supported in the blob store: write to a bucket or a volume",
                )?;
            }
            Some(_) if is_in_bucket => {
                self.warn(
                    gc,
                    "has no effect: gaggle deletes nothing from buckets, so use their lifecycle rules",
                );
            }
            _ => {}
        }
        let is_zipped = is_in_bucket && output.archive.zip.is_some();
        ensure(!is_zipped, format!("{field}.archive.zip"), "is not supported in a bucket: use tar or none")
    }
}

fn location(field: &str, artifact: &Artifact, is_output: bool) -> Checked {
    ensure(artifact.s3.is_none() || artifact.gcs.is_none(), field, "can have only one of s3, gcs")?;
    let Some(own) = artifact.location() else { return Ok(()) };
    let kind = if artifact.s3.is_some() { "s3" } else { "gcs" };
    ensure(!own.key().is_empty(), format!("{field}.{kind}.key"), "is required")?;
    if own.is_key_only() { Ok(()) } else { own.check(field, is_output) }
}

pub(super) fn metrics(owner: &str, metrics: &Metrics) -> Checked {
    let owner = format!("{owner}.metrics.prometheus");
    ensure(
        metrics.prometheus.len() <= MAX_METRICS,
        &owner,
        format!("exceeds the limit of {MAX_METRICS} metrics"),
    )?;
    let name = |field: String, name: &str| {
        let is_valid = name.starts_with(|c: char| !c.is_ascii_digit())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        ensure(
            is_valid,
            field,
            format!("'{name}' must be letters, digits and '_', and not start with a digit"),
        )
    };
    for (index, metric) in metrics.prometheus.iter().enumerate() {
        let field = format!("{owner}[{index}]");
        name(format!("{field}.name"), &metric.name)?;
        ensure(!metric.help.is_empty(), format!("{field}.help"), "is required")?;
        let has_value = metric.values().count() == 1 && metric.values().all(|value| !value.is_empty());
        ensure(has_value, &field, "needs exactly one of gauge, counter, histogram, with a value")?;
        let mut keys = BTreeSet::from([NAMESPACE_LABEL, "le", "__name__"]);
        for (index, label) in metric.labels.iter().enumerate() {
            let field = format!("{field}.labels[{index}].key");
            ensure(keys.insert(&label.key), &field, format!("'{}' is reserved or not unique", label.key))?;
            name(field, &label.key)?;
        }
        let is_duration =
            |value: &str| matches!(&*value.replace(' ', ""), "{{duration}}" | "{{workflow.duration}}");
        ensure(
            !metric.is_realtime() || metric.values().all(|value| is_duration(value)),
            format!("{field}.gauge.value"),
            "a realtime gauge must be {{duration}} or {{workflow.duration}}",
        )?;
        let ascends = metric.histogram.iter().all(|histogram| histogram.buckets.is_sorted_by(|a, b| a < b));
        ensure(ascends, format!("{field}.histogram.buckets"), "must be in ascending order")?;
    }
    Ok(())
}
