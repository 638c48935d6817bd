//! Deleting objects: at once, or step by step where finalizers, owners' dependents or running containers hold them.

use super::commit::{CommitError, Done, Intent, Pending, commit};
use super::contention::Patience;
use super::read;
use super::update::may_go;
use crate::http::query::{Query, Run};
use crate::http::target::Target;
use crate::state::ApiState;
use crate::tokens::Revocations;
use futures::StreamExt;
use gaggle_model::kinds::{Kind, Propagation};
use gaggle_model::selector::Selector;
use gaggle_model::status::ApiError;
use gaggle_model::value::{as_map, child, int, is_set, items, set, text};
use gaggle_sched::controller::deletion::{FOREGROUND, ORPHAN};
use gaggle_sched::controller::{DISRUPTION_TARGET, disruption, namespace};
use gaggle_sched::state::{Expect, Object, Write, is_final_phase};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::SignedDuration;
use serde_json::{Value, json};

/// Deletions of one collection under way at once.
const AT_ONCE: usize = 32;
/// A pod's grace period when neither it nor the client names one.
const GRACE_S: i64 = 30;

/// `DeleteOptions`, from the body or the query.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    /// `None` if the client leaves it open.
    propagation: Option<Propagation>,
    grace_s: Option<i64>,
    uid: String,
    revision: String,
    run: Run,
}

impl Options {
    pub(crate) fn of(query: &Query, body: &Value) -> Result<Self, ApiError> {
        let either = |name: &str| match query.text(name) {
            "" => text(body, &format!("/{name}")).to_owned(),
            given => given.to_owned(),
        };
        // As old clients say it.
        let orphans = match query.has("orphanDependents") {
            true => Some(query.flag("orphanDependents")?),
            false => body.get("orphanDependents").and_then(Value::as_bool),
        };
        let propagation = match either("propagationPolicy").as_str() {
            "" => orphans.map(|orphans| if orphans { Propagation::Orphan } else { Propagation::Background }),
            "Background" => Some(Propagation::Background),
            "Foreground" => Some(Propagation::Foreground),
            "Orphan" => Some(Propagation::Orphan),
            other => {
                let message =
                    format!("invalid propagationPolicy {other:?}: expected Background, Foreground or Orphan");
                return Err(ApiError::bad_request(message));
            }
        };
        let grace_s = match query.number::<u32>("gracePeriodSeconds")? {
            Some(seconds) => Some(i64::from(seconds)),
            None => int(body, "/gracePeriodSeconds"),
        };
        if grace_s.is_some_and(|seconds| seconds < 0) {
            return Err(ApiError::bad_request("gracePeriodSeconds must not be negative"));
        }
        let dry = items(body, "/dryRun").iter().any(|dry| dry == "All");
        Ok(Self {
            propagation,
            grace_s,
            uid: text(body, "/preconditions/uid").to_owned(),
            revision: text(body, "/preconditions/resourceVersion").to_owned(),
            run: if dry { Run::Dry } else { query.run()? },
        })
    }

    /// What a client should know that leaves open what becomes of dependents.
    pub(crate) fn warning(&self, kind: &Kind) -> Option<String> {
        let warning = kind.strategy.propagation_warning;
        (self.propagation.is_none() && !warning.is_empty()).then(|| warning.to_owned())
    }

    /// What becomes of the dependents of an object: what the client says, else what its finalizers say already, else
    /// what is usual for its kind.
    fn propagation(&self, kind: &Kind, finalizers: &[Value]) -> Propagation {
        let noted = finalizers.iter().find_map(|finalizer| match finalizer.as_str()? {
            ORPHAN => Some(Propagation::Orphan),
            FOREGROUND => Some(Propagation::Foreground),
            _ => None,
        });
        self.propagation.or(noted).unwrap_or(kind.strategy.propagation)
    }
}

/// What a deletion has come to.
#[derive(Debug)]
pub(crate) enum Deleted {
    Gone(Done),
    /// Something still holds the object.
    Terminating(Done),
}

impl Deleted {
    fn into_done(self) -> Done {
        match self {
            Self::Gone(done) | Self::Terminating(done) => done,
        }
    }
}

/// `DELETE` of one object.
pub(crate) async fn delete(
    state: &ApiState,
    target: &Target,
    options: &Options,
) -> Result<Deleted, ApiError> {
    delete_for(Cause::Request, state, target, options).await
}

/// The deletion of a pod for the good of its desktop: what its disruption budget loses is written together with it.
pub(crate) async fn evict(state: &ApiState, target: &Target, options: &Options) -> Result<Deleted, ApiError> {
    delete_for(Cause::Eviction, state, target, options).await
}

/// Why an object is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Request,
    Eviction,
}

impl Cause {
    /// What has to be written together with the deletion.
    fn charges(self, state: &ApiState, current: &Object) -> Result<Vec<Write>, ApiError> {
        // Not before: what else is deleted is no pod.
        let pod = if self == Self::Eviction { current.typed::<Pod>() } else { None };
        let Some(pod) = pod else { return Ok(Vec::new()) };
        let charge = state.view.read(|store| disruption::evict(store, &pod));
        charge.map(|write| write.into_iter().collect()).map_err(|blocked| ApiError::disrupts(&blocked))
    }
}

async fn delete_for(
    cause: Cause,
    state: &ApiState,
    target: &Target,
    options: &Options,
) -> Result<Deleted, ApiError> {
    let kind = &*target.kind;
    if kind.is("", "Namespace") && namespace::ALWAYS.contains(&target.name.as_str()) {
        return Err(ApiError::forbidden(kind, &target.name, "this namespace may not be deleted"));
    }
    let key = kind.key(&target.namespace, &target.name);
    if key == Revocations::key() {
        let why = "without it every token that was revoked would be good again";
        return Err(ApiError::forbidden(kind, &target.name, why));
    }
    let patience = Patience::new();
    loop {
        let current = read::current(state, target)?;
        preconditions(target, &current, options)?;
        let mut object = marked(kind, current.value(), options);
        if cause == Cause::Eviction && !current.is_terminating() && !is_finished(current.value()) {
            disrupt(&mut object);
        }
        let gone = may_go(kind, &object);
        if !gone && object == *current.value() {
            return Ok(Deleted::Terminating(Done { object, warning: None }));
        }
        let pending = Pending {
            kind,
            key: key.clone(),
            object: Some(object.clone()).filter(|_| !gone),
            before: Some(&object),
            base: Some(current.value()),
            expect: Expect::Revision(current.revision()),
            // The wish ends when deletion is asked for, however long the object takes to go.
            intent: if current.is_terminating() { Intent::None } else { Intent::Drop },
            charges: cause.charges(state, &current)?,
            is_judged: false,
            run: options.run,
        };
        match commit(state, pending).await {
            Ok(done) if gone => return Ok(Deleted::Gone(done)),
            Ok(done) => return Ok(Deleted::Terminating(done)),
            // Another write or another pod of the same budget was faster, or the budget is another one now, or gone.
            Err(CommitError::Refused(refused)) if refused.is_overtaken(&key) && patience.is_left().await => {}
            Err(error) => return Err(error.into_api(kind)),
        }
    }
}

fn preconditions(target: &Target, current: &Object, options: &Options) -> Result<(), ApiError> {
    let (kind, name) = (&*target.kind, &target.name);
    if !options.uid.is_empty() && options.uid != current.uid() {
        let why = format!(
            "Precondition failed: UID in precondition: {}, UID in object meta: {}",
            options.uid,
            current.uid()
        );
        return Err(ApiError::conflict(kind, name, &why));
    }
    let revision = current.revision().to_string();
    if !options.revision.is_empty() && options.revision != revision {
        let why = format!(
            "Precondition failed: ResourceVersion in precondition: {}, ResourceVersion in object meta: {revision}",
            options.revision
        );
        return Err(ApiError::conflict(kind, name, &why));
    }
    Ok(())
}

/// The object with its deletion noted on it: finalizers for its dependents, and when it should be gone.
fn marked(kind: &Kind, current: &Value, options: &Options) -> Value {
    let mut object = current.clone();
    let grace_s = grace_of(kind, current, options);
    let metadata = child(&mut object, "metadata");
    let mut finalizers: Vec<Value> = items(metadata, "/finalizers").to_vec();
    let propagation = options.propagation(kind, &finalizers);
    finalizers.retain(|finalizer| finalizer != ORPHAN && finalizer != FOREGROUND);
    match propagation {
        Propagation::Background => {}
        Propagation::Foreground => finalizers.push(FOREGROUND.into()),
        Propagation::Orphan => finalizers.push(ORPHAN.into()),
    }
    match finalizers.is_empty() {
        true => drop(as_map(metadata).remove("finalizers")),
        false => set(metadata, "finalizers", finalizers),
    }
    let earlier = int(metadata, "/deletionGracePeriodSeconds");
    if let (false, Some(generation)) = (is_set(metadata, "/deletionTimestamp"), int(metadata, "/generation"))
    {
        set(metadata, "generation", generation + 1);
    }
    // A second request may hasten the end, never put it off.
    if !is_set(metadata, "/deletionTimestamp") || earlier.is_some_and(|earlier| grace_s < earlier) {
        let by = gaggle_model::now()
            .checked_add(SignedDuration::from_secs(grace_s))
            .unwrap_or_else(|_| gaggle_model::now());
        set(metadata, "deletionTimestamp", by.to_string());
        set(metadata, "deletionGracePeriodSeconds", grace_s);
    }
    if kind.is("", "Namespace") {
        set(child(&mut object, "status"), "phase", "Terminating");
    }
    object
}

/// Notes on a pod that it goes for reasons that are not its own: its Job does not count it as a failure.
fn disrupt(pod: &mut Value) {
    let status = child(pod, "status");
    let mut conditions = items(status, "/conditions").to_vec();
    conditions.retain(|condition| condition["type"] != DISRUPTION_TARGET);
    conditions.push(json!({
        "type": DISRUPTION_TARGET, "status": "True", "reason": "EvictionByEvictionAPI",
        "message": "Eviction API: evicting", "lastProbeTime": null, "lastTransitionTime": gaggle_model::now().to_string(),
    }));
    set(status, "conditions", conditions);
}

fn is_finished(pod: &Value) -> bool {
    is_final_phase(text(pod, "/status/phase"))
}

/// Only pods that some desktop runs need time to end.
fn grace_of(kind: &Kind, object: &Value, options: &Options) -> i64 {
    let runs = kind.is("", "Pod") && !text(object, "/spec/nodeName").is_empty() && !is_finished(object);
    if !runs {
        return 0;
    }
    options.grace_s.or(int(object, "/spec/terminationGracePeriodSeconds")).unwrap_or(GRACE_S).max(0)
}

/// `DELETE` of a collection: every object that the selectors name. The list of what was deleted.
pub(crate) async fn delete_collection(
    state: &ApiState,
    target: &Target,
    query: &Query,
    options: &Options,
) -> Result<(Vec<Value>, Option<String>), ApiError> {
    let kind = &*target.kind;
    if kind.is_namespaced() && target.namespace.is_empty() {
        return Err(ApiError::method_not_allowed());
    }
    let selector = Selector::parse(kind, query.text("labelSelector"), query.text("fieldSelector"))?;
    let namespace = Some(target.namespace.as_str()).filter(|namespace| !namespace.is_empty());
    let (_, listing) = state.view.read(|store| read::list_at(store, kind, namespace, None))?;
    let targets = listing.into_iter().filter(|(_, object)| selector.matches(object.value())).map(
        |((namespace, name), _)| Target { kind: target.kind.clone(), namespace, name, subresource: None },
    );
    let mut deletions = futures::stream::iter(targets.collect::<Vec<_>>())
        .map(|target| async move { delete(state, &target, options).await })
        .buffered(AT_ONCE);
    let (mut objects, mut warning) = (Vec::new(), None);
    while let Some(deleted) = deletions.next().await {
        match deleted.map(Deleted::into_done) {
            Ok(done) => {
                warning = warning.or(done.warning);
                objects.push(done.object);
            }
            // Another request was faster, and the object is gone as was wished.
            Err(error) if error.code == 404 => {}
            Err(error) => return Err(error),
        }
    }
    Ok((objects, warning))
}
