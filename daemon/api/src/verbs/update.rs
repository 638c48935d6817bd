//! Changing objects: replace, patch, and the parts that are written alone (status, finalizers).

use super::admission;
use super::certificates::{self, Answer};
use super::commit::{CommitError, Done, Intent, Pending, commit};
use super::contention::Patience;
use super::create;
use super::images;
use super::read;
use super::service;
use super::workflow;
use crate::access::{self, Attributes};
use crate::http::body::{self, Decoded};
use crate::http::query::{FieldValidation, Query};
use crate::http::target::Target;
use crate::state::ApiState;
use gaggle_model::apply::{self, Author, Force, Manager, Operation, Writing};
use gaggle_model::canonical;
use gaggle_model::kinds::{Kind, Subresource};
use gaggle_model::patch::Patch;
use gaggle_model::status::{ApiError, Cause};
use gaggle_model::typing::Typing;
use gaggle_model::validate::{self, Problems, metadata};
use gaggle_model::value::{as_map, child, int, is_set, items, remove, set, set_or_remove, text};
use gaggle_sched::controller::identity;
use gaggle_sched::state::{Expect, is_final_phase};
use serde_json::Value;

/// Which part of an object a request may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    /// Everything but the status.
    Main,
    Status,
    /// What is answered to a CertificateSigningRequest.
    Answer(Answer),
    /// A namespace's `spec.finalizers`.
    Finalizers,
    /// A pod's `spec.ephemeralContainers`.
    EphemeralContainers,
}

fn part_of(target: &Target) -> Part {
    match target.subresource {
        Some(Subresource::Approval) => Part::Answer(Answer::Approval),
        Some(Subresource::Status) if certificates::is_request(&target.kind) => {
            Part::Answer(Answer::Certificate)
        }
        Some(Subresource::Status) => Part::Status,
        Some(Subresource::Finalize) => Part::Finalizers,
        Some(Subresource::EphemeralContainers) => Part::EphemeralContainers,
        _ => Part::Main,
    }
}

/// What a request makes of an object.
pub(crate) struct Desired {
    pub object: Value,
    pub warnings: Vec<String>,
    /// Who manages what afterwards, where that is decided with the object.
    pub managers: Option<Vec<Manager>>,
    /// Whether the client named the revision, or a value, that it has read, and wants nothing else to be changed.
    pub(crate) compares: bool,
}

impl From<(Value, Vec<String>)> for Desired {
    fn from((object, warnings): (Value, Vec<String>)) -> Self {
        Self { object, warnings, managers: None, compares: false }
    }
}

/// Who changes the object, or the part of it, that a request is about.
pub(crate) fn author(target: &Target, query: &Query, operation: Operation) -> Result<Author, ApiError> {
    Ok(Author {
        name: query.manager()?,
        operation,
        subresource: target.subresource.map(Subresource::name).unwrap_or_default().to_owned(),
        api_version: target.kind.api_version(),
    })
}

/// `PUT`: the body is the whole object. Some kinds' are made if they are not there; the last value tells whether this
/// one was.
pub(crate) async fn replace(
    state: &ApiState,
    target: &Target,
    query: &Query,
    decoded: Decoded,
) -> Result<(Done, Vec<String>, Made), ApiError> {
    let kind = &*target.kind;
    let (name, on_url) = (text(&decoded.value, "/metadata/name"), target.name.as_str());
    if name != on_url {
        return Err(ApiError::bad_request(match name {
            "" => format!(
                "the name of the object ({on_url} based on URL) was undeterminable: name must be provided"
            ),
            other => not_the_urls("name", other, on_url),
        }));
    }
    // Who names an object that was read does not mean one that is to be made.
    let names_another =
        !text(&decoded.value, "/metadata/uid").is_empty() || !read::revision_of(&decoded.value).is_empty();
    let may_make = kind.strategy.creates_on_update && target.subresource.is_none() && !names_another;
    if may_make && read::current(state, target).is_err() {
        let collection = collection_to_fill(state, target, query)?;
        match create::create(state, &collection, query, decoded.clone()).await {
            // Somebody was faster.
            Err(error) if error.reason == "AlreadyExists" => {}
            result => return result.map(|(done, warnings)| (done, warnings, Made::New)),
        }
    }
    let (desired, warnings) = body::check(kind, decoded, query.field_validation()?)?;
    let author = author(target, query, Operation::Update)?;
    let (done, _) = change(state, target, query, &author, |_| {
        let compares = !read::revision_of(&desired).is_empty();
        if !kind.strategy.updates_unconditionally && !compares {
            return Err(ApiError::unconditional(kind, &target.name));
        }
        Ok(Desired { compares, ..(desired.clone(), Vec::new()).into() })
    })
    .await?;
    Ok((done, warnings, Made::Changed))
}

/// Where an object is made that a request was to change; if whoever asks may.
fn collection_to_fill(state: &ApiState, target: &Target, query: &Query) -> Result<Target, ApiError> {
    let kind = &target.kind;
    let made = Attributes::object("create", &kind.group, &kind.plural, &target.namespace, &target.name);
    access::authorize(state, query.user(), &made)?;
    Ok(Target { name: String::new(), ..target.clone() })
}

/// `PATCH`: the body is a difference. Server-side apply creates what is not there; the last value tells whether
/// it did.
pub(crate) async fn patch(
    state: &ApiState,
    target: &Target,
    query: &Query,
    media: &str,
    bytes: &[u8],
) -> Result<(Done, Vec<String>, Made), ApiError> {
    let kind = &*target.kind;
    let (patch, twice) = Patch::parse_as(media, bytes, Typing::of(&target.kind))?;
    if let Patch::Apply(config) = patch {
        return apply(state, target, query, Decoded { value: config, twice }).await;
    }
    if !query.text("force").is_empty() {
        let why = "force: Forbidden: may not be specified for non-apply patch";
        return Err(ApiError::options("PatchOptions", why));
    }
    if kind.definition().is_some() && matches!(patch, Patch::Strategic(_)) {
        return Err(ApiError::unsupported_media_type(media, gaggle_model::patch::ACCEPTED_OF_DEFINED));
    }
    let validation = query.field_validation()?;
    let author = author(target, query, Operation::Update)?;
    let compares = match &patch {
        Patch::Json(patch) => patch.compares(),
        Patch::Merge(patch) | Patch::Strategic(patch) | Patch::Apply(patch) => {
            !read::revision_of(patch).is_empty()
        }
    };
    let (done, warnings) = change(state, target, query, &author, |current| {
        // A patch that names no revision leaves the current one, and so is made for whatever is there.
        let value = patch.apply(current, kind.node())?;
        let decoded = Decoded { value, twice: twice.clone() };
        let checked = body::check(kind, decoded, validation);
        let checked = checked.map_err(|error| as_invalid_patch(error, validation))?;
        Ok(Desired { compares, ..checked.into() })
    })
    .await?;
    Ok((done, warnings, Made::Changed))
}

/// Server-side apply: the body is what one manager wishes for, and nothing else.
async fn apply(
    state: &ApiState,
    target: &Target,
    query: &Query,
    mut decoded: Decoded,
) -> Result<(Done, Vec<String>, Made), ApiError> {
    let (kind, validation) = (&*target.kind, query.field_validation()?);
    if query.text("fieldManager").is_empty() {
        let why = "fieldManager: Required value: is required for apply patch";
        return Err(ApiError::options("PatchOptions", why));
    }
    let author = author(target, query, Operation::Apply)?;
    if !items(&decoded.value, "/metadata/managedFields").is_empty() {
        return Err(ApiError::bad_request("metadata.managedFields must be nil"));
    }
    let metadata = child(&mut decoded.value, "metadata");
    match text(metadata, "/name") {
        "" => set(metadata, "name", target.name.as_str()),
        same if same == target.name => {}
        other => return Err(ApiError::bad_request(not_the_urls("name", other, &target.name))),
    }
    let twice = decoded.twice.clone();
    let (config, warnings) = body::check_applied(kind, decoded, validation)?;
    let config = part_of_config(target, config);
    if target.subresource.is_none() && read::current(state, target).is_err() {
        let uid = text(&config, "/metadata/uid");
        if !uid.is_empty() {
            let why = format!(
                "uid mismatch: the provided object specified uid {uid}, and no existing object was found"
            );
            return Err(ApiError::conflict(kind, &target.name, &why));
        }
        let collection = collection_to_fill(state, target, query)?;
        let decoded = Decoded { value: config.clone(), twice };
        match create::apply(state, &collection, query, decoded, &author).await {
            // Somebody was faster.
            Err(error) if error.reason == "AlreadyExists" => {}
            result => return result.map(|done| (done, warnings, Made::New)),
        }
    }
    let compares = !read::revision_of(&config).is_empty();
    let force = if query.flag("force")? { Force::Yes } else { Force::No };
    let (done, _) = change(state, target, query, &author, |current| {
        let now = gaggle_model::now().to_string();
        let writing = Writing { author: &author, of: kind.node(), now: &now };
        let applied = writing.applied(current, &config, apply::read(current), force);
        let (object, managers) = applied.map_err(ApiError::from_apply)?;
        let (object, _) =
            body::check(kind, Decoded { value: object, twice: Vec::new() }, FieldValidation::Ignore)?;
        Ok(Desired { object, warnings: Vec::new(), managers: Some(managers), compares })
    })
    .await?;
    Ok((done, warnings, Made::Changed))
}

/// What of an applied object is about the part that the request names: only that is managed.
fn part_of_config(target: &Target, mut config: Value) -> Value {
    match part_of(target) {
        Part::Main if target.kind.has(Subresource::Status) => {
            remove(&mut config, "status");
            config
        }
        Part::Main => config,
        part => {
            let of_part = if matches!(part, Part::Status | Part::Answer(_)) { "status" } else { "spec" };
            let identity = ["name", "namespace", "uid", "resourceVersion"];
            if let Some(Value::Object(metadata)) = config.get_mut("metadata") {
                metadata.retain(|field, _| identity.contains(&field.as_str()));
            }
            as_map(&mut config)
                .retain(|field, _| ["apiVersion", "kind", "metadata", of_part].contains(&field.as_str()));
            config
        }
    }
}

/// Whether a request brought an object into being.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Made {
    New,
    Changed,
}

impl Made {
    /// The status code that tells it.
    pub(crate) fn code(self) -> u16 {
        match self {
            Self::New => 201,
            Self::Changed => 200,
        }
    }
}

fn as_invalid_patch(mut error: ApiError, validation: FieldValidation) -> ApiError {
    if validation == FieldValidation::Strict && error.message.contains("strict decoding error") {
        error.code = 422;
        error.reason = "Invalid";
    }
    error
}

/// Computes a change from the newest object and commits it; anew when another write came between, unless the
/// client named the revision that it means.
pub(crate) async fn change(
    state: &ApiState,
    target: &Target,
    query: &Query,
    author: &Author,
    request: impl Fn(&Value) -> Result<Desired, ApiError>,
) -> Result<(Done, Vec<String>), ApiError> {
    let (kind, run) = (&*target.kind, query.run()?);
    let key = kind.key(&target.namespace, &target.name);
    let patience = Patience::new();
    loop {
        let current = read::current(state, target)?;
        let shown = kind.shown(current.value());
        let Desired { object: mut desired, warnings, managers, compares } = request(&shown)?;
        access::privilege::keep_mark(state, query.user(), kind, &shown, &mut desired);
        // With a part of an object a client has no say in who manages it.
        let sent = if part_of(target) == Part::Main { apply::desired(&desired) } else { None };
        let (before, mut object) = prepare(target, &shown, desired)?;
        if part_of(target) == Part::Main {
            access::privilege::mark(state, query.user(), kind, &target.namespace, &before, &mut object);
        }
        let records = workflow::admit_change(state, kind, &key, &before, &mut object)?;
        let has_action = !records.is_empty();
        let managers = managers.unwrap_or_else(|| {
            let managers = sent.unwrap_or_else(|| apply::read(&before));
            managers_after(target, author, (&before, &object), managers)
        });
        let managers = if object == before { apply::unmoved(managers, &before) } else { managers };
        apply::write(&mut object, managers);
        let mut object = kind.stored(object);
        if part_of(target) == Part::Main && kind.keeps_status_apart() {
            // Also what the version of the request cannot say of it.
            set_or_remove(&mut object, "status", current.value().get("status"));
        }
        if part_of(target) == Part::Main {
            service::allocate(state, kind, &key, Some(current.value()), &mut object)?;
        }
        if object == *current.value() && !has_action {
            return Ok((Done { object, warning: None }, warnings));
        }
        match part_of(target) {
            Part::Main => access::check_grants(state, query.user(), kind, Some(current.value()), &object)?,
            Part::Answer(answer) => {
                certificates::authorize(state, query.user(), answer, kind, current.value())?;
            }
            _ => {}
        }
        admission::check_pod_change(state, kind, current.value(), &object)?;
        if matches!(part_of(target), Part::Main | Part::EphemeralContainers) {
            access::privilege::check(state, query.user(), kind, &before, &object)?;
            if before["spec"] != object["spec"] {
                images::enter(state, query, &target.namespace, &object).await?;
            }
        }
        let terminating = current.is_terminating();
        let intent = match part_of(target) {
            Part::Main | Part::EphemeralContainers if !terminating => Intent::Desired,
            // What is on its way out is no longer wished for; its last steps are not either.
            _ => Intent::None,
        };
        let finished = terminating && may_go(kind, &object);
        let pending = Pending {
            kind,
            key: key.clone(),
            object: Some(object.clone()).filter(|_| !finished),
            before: Some(&object),
            base: Some(current.value()),
            expect: Expect::Revision(current.revision()),
            intent,
            charges: match part_of(target) {
                Part::Main if has_action => records,
                Part::Main => admission::admit_change(state, kind, current.value(), &object)?,
                // Quotas count no ephemeral containers: they have no requests.
                _ => Vec::new(),
            },
            // Programs that hold a lock in an object take a change that is kept for one that was compared.
            is_judged: has_action
                || access::is_judged(query.user(), kind)
                || (compares && access::is_program(query.user())),
            run,
        };
        match commit(state, pending).await {
            Ok(done) => return Ok((done, warnings)),
            // Something else was written to it, or charged to the same quota.
            Err(CommitError::Refused(refused)) if refused.is_overtaken(&key) && patience.is_left().await => {}
            Err(error) => return Err(error.into_api(kind)),
        }
    }
}

/// The managers after an author's change.
fn managers_after(
    target: &Target,
    author: &Author,
    (before, object): (&Value, &Value),
    managers: Vec<Manager>,
) -> Vec<Manager> {
    // Nobody has asked yet who manages the fields of an object that no client made.
    if managers.is_empty() {
        return managers;
    }
    let now = gaggle_model::now().to_string();
    let writing = Writing { author, of: target.kind.node(), now: &now };
    writing.updated(before, object, managers.clone()).unwrap_or_else(|error| {
        tracing::debug!(%error, name = %target.name, "an object's managers stay as they were");
        managers
    })
}

/// Whether nothing holds an object any more for which deletion was asked.
pub(crate) fn may_go(kind: &Kind, object: &Value) -> bool {
    let held_by_agent = kind.is("", "Pod")
        && (int(object, "/metadata/deletionGracePeriodSeconds") != Some(0) || is_running_identity(object));
    let held_by_content = kind.is("", "Namespace") && !items(object, "/spec/finalizers").is_empty();
    items(object, "/metadata/finalizers").is_empty() && !held_by_agent && !held_by_content
}

/// Whether a desktop may run the pod that is to run nowhere else at the same time: its object goes when that
/// desktop, or the leader in its place, says that it has ended. A deletion by force only hastens that.
fn is_running_identity(pod: &Value) -> bool {
    identity::is_single_object(pod)
        && !text(pod, "/spec/nodeName").is_empty()
        && !is_final_phase(text(pod, "/status/phase"))
}

/// What was there, with its defaults, and the object to store: what the client may change from `desired`, the rest from
/// `current`; checked.
fn prepare(target: &Target, current: &Value, desired: Value) -> Result<(Value, Value), ApiError> {
    let kind = &*target.kind;
    identity_matches(target, current, &desired)?;
    let mut problems = Problems::default();
    let mut object = match part_of(target) {
        Part::Answer(answer) => certificates::answered(answer, current, &desired, &mut problems),
        Part::Status => {
            let mut object = current.clone();
            match desired.get("status") {
                Some(status) => set(&mut object, "status", status.clone()),
                None if kind.definition().is_none() => set(&mut object, "status", serde_json::json!({})),
                None => drop(remove(&mut object, "status")),
            }
            object
        }
        Part::Finalizers => {
            let mut object = current.clone();
            let finalizers = desired.pointer("/spec/finalizers").cloned();
            set(
                child(&mut object, "spec"),
                "finalizers",
                finalizers.unwrap_or_else(|| serde_json::json!([])),
            );
            object
        }
        Part::EphemeralContainers => {
            let mut object = current.clone();
            let spec = child(&mut object, "spec");
            set_or_remove(spec, "ephemeralContainers", desired.pointer("/spec/ephemeralContainers"));
            object
        }
        Part::Main => main_part(kind, current, desired),
    };
    // A controller may have stored the object without the defaults, and filling them in is no change.
    let mut before = current.clone();
    if is_checked(target) {
        if let Some(of) = kind.node().filter(|_| kind.definition().is_none()) {
            canonical::keep_stored(&mut object, current, of);
        }
        kind.default(&mut object);
        kind.default(&mut before);
    }
    let mut causes = causes_against(target, &object, &before, Vec::new());
    if !causes.is_empty() {
        // An earlier build may have accepted the same: nobody could edit the object any more, or let it go.
        let mut known = Problems::default();
        kind.check_metadata(&before, &mut known);
        if is_checked(target) {
            kind.validate(&before, Some(&before), &mut known);
        }
        causes = causes_against(target, &object, &before, known.into_causes());
    }
    causes.extend(problems.into_causes());
    if !causes.is_empty() {
        return Err(ApiError::invalid(kind, &target.name, &causes));
    }
    if kind.is_new_generation(&before, &object) {
        let generation = int(current, "/metadata/generation").unwrap_or(0) + 1;
        set(child(&mut object, "metadata"), "generation", generation);
    }
    Ok((before, object))
}

/// Whether a request about this part has the content of the object checked.
fn is_checked(target: &Target) -> bool {
    matches!(part_of(target), Part::Main | Part::EphemeralContainers) || target.kind.validates_status()
}

/// Why an object may not take the place of `before`, apart from what is known.
fn causes_against(target: &Target, object: &Value, before: &Value, known: Vec<Cause>) -> Vec<Cause> {
    let kind = &*target.kind;
    let mut problems = Problems::beyond(known);
    kind.check_metadata(object, &mut problems);
    metadata::check_update(object, before, &mut problems);
    match part_of(target) {
        Part::EphemeralContainers => {
            kind.validate(object, None, &mut problems);
            validate::pod::ephemeral_update(object, before, &mut problems);
        }
        _ if is_checked(target) => kind.validate(object, Some(before), &mut problems),
        _ => {}
    }
    problems.into_causes()
}

fn main_part(kind: &Kind, current: &Value, desired: Value) -> Value {
    let mut object = desired;
    let metadata = child(&mut object, "metadata");
    remove(metadata, "selfLink");
    for field in [
        "managedFields",
        "namespace",
        "uid",
        "resourceVersion",
        "creationTimestamp",
        "deletionTimestamp",
        "deletionGracePeriodSeconds",
        "generation",
        "generateName",
    ] {
        set_or_remove(metadata, field, current.pointer(&format!("/metadata/{field}")));
    }
    if kind.keeps_status_apart() {
        set_or_remove(&mut object, "status", current.get("status"));
    }
    if kind.is("", "Pod") {
        // What was computed when the pod was made need not be repeated.
        for field in ["priority", "priorityClassName", "preemptionPolicy"] {
            let kept = current.pointer(&format!("/spec/{field}"));
            if let Some(kept) = kept.filter(|_| !is_set(&object, &format!("/spec/{field}"))) {
                set(child(&mut object, "spec"), field, kept.clone());
            }
        }
    }
    if certificates::is_request(kind) {
        // Another wish would be another request.
        set(&mut object, "spec", current.get("spec").cloned().unwrap_or_default());
    }
    if kind.is("", "Service") {
        service::keep_allocated(current, &mut object);
    }
    if kind.is("", "Namespace") {
        let finalizers = current.pointer("/spec/finalizers").cloned();
        set(&mut object, "spec", serde_json::json!({}));
        if let Some(finalizers) = finalizers {
            set(child(&mut object, "spec"), "finalizers", finalizers);
        }
    }
    object
}

fn not_the_urls(field: &str, given: &str, on_url: &str) -> String {
    format!("the {field} of the object ({given}) does not match the {field} on the URL ({on_url})")
}

fn identity_matches(target: &Target, current: &Value, desired: &Value) -> Result<(), ApiError> {
    for (field, on_url) in [("name", &target.name), ("namespace", &target.namespace)] {
        let given = text(desired, &format!("/metadata/{field}"));
        if !given.is_empty() && given != on_url {
            return Err(ApiError::bad_request(not_the_urls(field, given, on_url)));
        }
    }
    let (uid, is) = (text(desired, "/metadata/uid"), text(current, "/metadata/uid"));
    if !uid.is_empty() && uid != is {
        let why = format!("Precondition failed: UID in precondition: {uid}, UID in object meta: {is}");
        return Err(ApiError::conflict(&target.kind, &target.name, &why));
    }
    let revision = read::revision_of(desired);
    if !revision.is_empty() && revision != read::revision_of(current) {
        return Err(ApiError::modified(&target.kind, &target.name));
    }
    Ok(())
}
