//! The workflow as a whole: its start, claims, entrypoint, daemons, exit handler and final phase.

use super::artifacts::add_repository;
use super::resubmit::check_original;
use super::variables::Scope;
use super::{Outcome, Pass};
use crate::ApiRules;
use crate::expr::print;
use crate::names::{self, CLAIMS};
use crate::pool;
use crate::record::{Node, Phase, Records, Run, Values, compact};
use crate::spec::{Invalid, Program, Source, TemplateId, overlay, text};
use crate::time::{self, Millis};
use crate::validate::{self, Usage};
use gaggle_sched::controller::names::Origin;
use gaggle_sched::state::{Key, Revision, Write};
use serde_json::{Value, json};
use std::sync::Arc;

/// When to retry what a quota or a missing ServiceAccount forbade.
pub(super) const FORBIDDEN_WAIT: Millis = 5_000;

pub(crate) struct Beginning {
    /// The frozen program and arguments.
    pub writes: Vec<Write>,
    /// What to merge into the Workflow.
    pub patch: Value,
    /// Those of the submission again, since not every client shows them.
    pub warnings: Vec<Invalid>,
}

pub(crate) fn begin(records: Records, rules: &dyn ApiRules, now: Millis) -> Outcome<Beginning> {
    let source = Source::gather(records.store, &records.key.namespace, &records.workflow.value()["spec"]);
    let program = source.and_then(Program::try_from);
    let program = program.and_then(|program| Ok((validate::program(&program, Usage::Run)?, program)));
    let (warnings, mut program) = program.map_err(|invalid| format!("invalid spec: {invalid}"))?;
    add_repository(records, rules, &mut program).map_err(|why| format!("artifactRepositoryRef: {why}"))?;
    check_original(records)?;
    let run = Run { started: now, ..Run::default() };
    let none = Values::default();
    let parameters = Pass::new(records, &program, &none, run.clone(), rules, now).workflow_parameters()?;
    let arguments =
        Pass::new(records, &program, &parameters, run.clone(), rules, now).workflow_arguments()?;
    let mut patch =
        json!({"metadata": Pass::new(records, &program, &arguments, run, rules, now).metadata()?});
    if program.spec.suspend {
        patch["spec"] = json!({"suspend": true});
    }
    let writes = vec![
        records.put(records.constant_key("program"), json!(program.source)),
        records.put(records.constant_key("arguments"), compact(&arguments)),
    ];
    Ok(Beginning { writes, patch, warnings })
}

impl Pass<'_> {
    fn metadata(&self) -> Outcome<Value> {
        let (wanted, env) = (&self.program.spec.workflow_metadata, self.env(Scope::GLOBAL));
        let mut metadata =
            env.render_json(&json!({"labels": wanted.labels, "annotations": wanted.annotations}))?;
        for (name, from) in &wanted.labels_from {
            let value = Some(env.evaluate(&from.expression)?).filter(|value| !value.is_null());
            let value = value
                .ok_or_else(|| format!("workflowMetadata.labelsFrom.{name}: the expression gives nil"))?;
            metadata["labels"][name] = print(&value).into();
        }
        // Invalid labels would make the API refuse every later update of the Workflow.
        let probe = self.owned_object("ConfigMap", "metadata", json!({"metadata": metadata}), Revision(0));
        self.rules.prepare("configmaps", probe).map_err(|why| format!("workflowMetadata: {why}"))?;
        Ok(compact(&metadata))
    }

    pub(super) fn advance_workflow(&mut self) -> Outcome {
        let spec = &self.program.spec;
        if self.run.phase == Phase::Pending {
            if let Some(why) = self.halt(&Node::default()) {
                self.conclude(Phase::Failed, Some(why));
                return Ok(());
            }
            self.run.message = self.acquire(&spec.synchronization, Scope::GLOBAL)?;
            if self.run.message.is_some() {
                return Ok(());
            }
            self.run.phase = Phase::Running;
            self.measure_workflow();
        }
        self.run.message = self.create_claims()?;
        self.create_budget()?;
        self.advance_daemons();
        let root = match self.node("") {
            Some(root) => self.advance(root),
            None => {
                let mut root = self.child(&Node::default(), String::new(), None);
                (root.parent, root.template) = (None, TemplateId::default().callee(&spec.entrypoint, None));
                let inputs = self.inputs(&root, self.arguments.clone());
                self.call(root, inputs)
            }
        };
        if self.hooks(&spec.hooks, &root, Scope::GLOBAL)
            && root.phase.is_finished()
            && self.run.daemons.is_empty()
        {
            let exit =
                self.node(".onExit").filter(|exit| exit.phase.is_failure() && !root.phase.is_failure());
            let pool = self.node(pool::PATH).filter(|pool| pool.workers.is_some() && pool.phase.is_failure());
            let decisive = exit.or(pool).unwrap_or(root);
            match self.run.aborted.clone() {
                Some(why) => self.conclude(Phase::Error, Some(why)),
                None => self.conclude(decisive.phase, decisive.message.clone()),
            }
        }
        Ok(())
    }

    pub(super) fn conclude(&mut self, phase: Phase, message: Option<String>) {
        (self.run.phase, self.run.message, self.run.finished) = (phase, message, Some(self.now));
        self.measure_workflow();
    }

    /// A daemon outlives its task, until the steps or DAG around it end.
    fn advance_daemons(&mut self) {
        for path in self.run.daemons.clone().iter().rev() {
            let Some(mut daemon) = self.node(path).filter(|daemon| !daemon.phase.is_finished()) else {
                self.run.daemons.remove(path);
                continue;
            };
            let boundary = daemon.boundary.as_ref().and_then(|boundary| self.node(boundary));
            if boundary.is_some_and(|boundary| !boundary.phase.is_finished()) {
                self.step(daemon);
            } else if !self.is_full() {
                self.end(Arc::make_mut(&mut daemon), Phase::Succeeded, None);
                self.save(daemon);
            }
        }
    }

    /// Creates the claims of `volumeClaimTemplates`. Returns why one has to wait.
    fn create_claims(&mut self) -> Outcome<Option<String>> {
        for template in &self.program.spec.volume_claim_templates {
            let template = self.env(Scope::GLOBAL).render_json(template)?;
            let key = Key::new(CLAIMS, &self.records.key.namespace, self.claim_name(&template));
            match self.records.store.get(&key) {
                Some(claim)
                    if claim.owner_uids().any(|uid| uid == self.records.workflow.uid())
                        && !claim.is_terminating() =>
                {
                    continue;
                }
                Some(claim)
                    if !claim.is_terminating()
                        && names::owning_workflow(&key, claim)
                            .is_none_or(|(owner, _)| owner != *self.records.key) =>
                {
                    return Err(format!(
                        "the claim {} exists and is not this workflow's: rename one of them",
                        key.name
                    ));
                }
                Some(_) => return Ok(Some(format!("Waiting for the old claim {} to be deleted", key.name))),
                None => {}
            }
            // The uid names the volume, so both sides of a partition must arrive at the same one.
            let claim = self.owned_object(
                "PersistentVolumeClaim",
                &key.name,
                template,
                Revision(self.run.retries.into()),
            );
            let claim = self
                .rules
                .prepare(CLAIMS.as_str(), claim)
                .map_err(|why| format!("volumeClaimTemplates: {why}"))?;
            let mut typed = serde_json::from_value(claim).map_err(|error| error.to_string())?;
            gaggle_sched::claims::apply_default_class(self.records.store, &mut typed);
            let claim = json!(typed);
            gaggle_sched::admission::check_claim(self.records.store, &typed)?;
            if let Err(why) = self.ledger.charge(&CLAIMS, &key.namespace, &claim) {
                self.is_due(self.now + FORBIDDEN_WAIT);
                return Ok(Some(format!("Waiting to create the claim {}: {why}", key.name)));
            }
            self.write(key, claim);
        }
        Ok(None)
    }

    pub(super) fn claim_name(&self, template: &Value) -> String {
        format!("{}-{}", self.records.key.name, text(&template["metadata"]["name"]))
    }

    /// Completes a core object that the workflow owns. `revision` seeds its uid.
    pub(super) fn owned_object(&self, kind: &str, name: &str, object: Value, revision: Revision) -> Value {
        let Records { key, workflow, .. } = self.records;
        let uid = Origin { owner_uid: workflow.uid(), purpose: name, ordinal: 0, revision }.uid();
        let metadata = json!({
            "name": name, "namespace": key.namespace, "uid": uid, "creationTimestamp": time::format(self.now),
            "labels": {names::WORKFLOW: key.name}, "ownerReferences": [names::owner_reference(workflow)],
        });
        overlay(object, &json!({"apiVersion": "v1", "kind": kind, "metadata": metadata}))
    }
}
