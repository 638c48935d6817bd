//! The templates that wait for an answer instead of a pod: `suspend`, `http`, `resource` and `data`.

use super::variables::Scope;
use super::{Outcome, Pass};
use crate::expr::Env;
use crate::limits::MAX_VALUE_BYTES;
use crate::record::{Kind, Node, Phase};
use crate::spec::{Data, Template};
use crate::task::{Listing, OutputFile, Report, Request, jq_path};

impl Pass<'_> {
    pub(super) fn advance_leaf(&mut self, node: &mut Node, template: &Template) -> Outcome {
        let duration = template.suspend.as_ref().and_then(|suspend| suspend.duration.as_deref());
        let duration = self.env(Scope::of(node)).duration(duration)?;
        let has_elapsed = duration.is_some_and(|duration| self.is_due(node.started + duration));
        if let Some(report) = node.report.take().or_else(|| has_elapsed.then(Box::default)) {
            let Report { outputs, error } = *report;
            node.outputs.result = outputs.result.clone();
            node.outputs.extend(outputs);
            let completed = self.complete_outputs(node, template);
            let phase = if error.is_some() { Phase::Failed } else { completed.map(|()| Phase::Succeeded)? };
            self.end(node, phase, error);
        } else if let Some(why) = self.halt(node) {
            self.end(node, Phase::Failed, Some(why));
        } else if node.kind != Kind::Suspend && node.request.is_none() {
            self.substitute_late_tags(node);
            node.request = Some(self.request(node, template)?);
        }
        Ok(())
    }

    fn listing(&self, env: &Env, data: &Data) -> Outcome<Listing> {
        Ok(Listing {
            location: self
                .locate(env, &data.source.artifact_paths)?
                .bucket
                .ok_or("the source is not a bucket")?,
            expressions: data
                .transformation
                .iter()
                .map(|step| env.render(&step.expression))
                .collect::<Outcome<_>>()?,
        })
    }

    fn request(&self, node: &Node, template: &Template) -> Outcome<Request> {
        let env = self.env(Scope::of(node));
        let mut queries = Vec::new();
        for parameter in &template.outputs.parameters {
            let Some(from) = &parameter.value_from else { continue };
            let path =
                env.render_optional(from.json_path.as_deref())?.or_else(|| jq_path(from.jq_filter.as_ref()?));
            queries.extend(path.map(|path| OutputFile { name: parameter.name.clone(), path }));
        }
        let account = self.pod_field(template, "serviceAccountName").as_str().filter(|name| !name.is_empty());
        let service_account = env.render(account.unwrap_or("default"))?;
        let template = match &template.data {
            Some(data) => serde_json::json!(self.listing(&env, data)?),
            None => {
                env.render_json(&template.json[if node.kind == Kind::Http { "http" } else { "resource" }])?
            }
        };
        let template = template.to_string();
        if template.len() > MAX_VALUE_BYTES {
            return Err(format!("the request exceeds the limit of {} MiB", MAX_VALUE_BYTES >> 20));
        }
        Ok(Request { template, service_account, queries })
    }
}
