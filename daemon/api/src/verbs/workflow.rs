//! The workflow engine's part in requests for Argo's kinds: validation, actions and `status.nodes`.

use crate::http::body::{self, Decoded};
use crate::http::negotiate::Form;
use crate::http::query::FieldValidation;
use crate::state::ApiState;
use gaggle_model::blocking::blocking;
use gaggle_model::kinds::{self, Kind, argo};
use gaggle_model::patch::Patch;
use gaggle_model::status::{ApiError, Cause};
use gaggle_model::typing::Typing;
use gaggle_model::validate::{self, Problems};
use gaggle_model::value::{items, remove, text};
use gaggle_model::{schema, strict};
use gaggle_sched::state::{Key, View, Write};
use gaggle_workflow::names::{GROUP, RESUBMITTED_FROM};
use gaggle_workflow::record::Records;
use gaggle_workflow::spec::{Invalid, POD_FIELDS, Program};
use gaggle_workflow::status::Snapshot;
use gaggle_workflow::validate::Validation;
use gaggle_workflow::{ApiRules, action, submit};
use serde_json::{Value, json};

/// The fields of a Workflow's spec that still have an effect once it has started.
const LIVE_FIELDS: [&str; 5] = ["suspend", "shutdown", "parallelism", "activeDeadlineSeconds", "ttlStrategy"];

pub(crate) fn admit(state: &ApiState, kind: &Kind, object: &mut Value) -> Result<(), ApiError> {
    if !argo::is_built_in(kind) {
        return Ok(());
    }
    // A finished Workflow that is restored from a backup keeps its status, and does not run again.
    if matches!(text(object, "/status/phase"), "Succeeded" | "Failed" | "Error") && kind.kind == "Workflow" {
        return Ok(());
    }
    let has_nodes = object["status"]["nodes"].as_object().is_some_and(|nodes| !nodes.is_empty());
    let original = object["metadata"]["labels"][RESUBMITTED_FROM].as_str().map(str::to_owned);
    if let Some(original) = original.filter(|_| has_nodes && text(object, "/status/phase").is_empty()) {
        // Argo's own CLI sends a copy of the original's nodes for `resubmit --memoized`.
        *object = submit::memoized(object.take(), &original);
    } else if has_nodes {
        let message =
            "a workflow cannot start from given nodes: remove the status, or retry the original".into();
        return Err(refusal(kind, object, Invalid { field: "status.nodes".into(), message }));
    }
    remove(object, "status");
    check(state, kind, object)
}

/// Checks an update, and returns the writes of the action that it carries.
pub(crate) fn admit_change(
    state: &ApiState,
    kind: &Kind,
    key: &Key,
    before: &Value,
    object: &mut Value,
) -> Result<Vec<Write>, ApiError> {
    if !argo::is_built_in(kind) {
        return Ok(Vec::new());
    }
    let is_workflow = kind.kind == "Workflow";
    if is_workflow && !text(before, "/status/phase").is_empty() {
        let live = LIVE_FIELDS.map(|field| (field, object["spec"][field].clone()));
        gaggle_workflow::validate::fields(&Value::from_iter(live))
            .map_err(|invalid| refusal(kind, object, invalid))?;
    } else if before["spec"] != object["spec"] {
        check(state, kind, object)?;
    }
    if !is_workflow {
        return Ok(Vec::new());
    }
    let now = gaggle_model::now().as_millisecond();
    blocking(|| state.view.read(|store| action::update(store, key, object, now)))
        .map_err(ApiError::bad_request)
}

/// What a written object asks for in vain. A Workflow that has started no longer follows its spec.
pub(crate) fn warnings(state: &ApiState, kind: &Kind, object: &Value) -> Vec<String> {
    if !argo::is_built_in(kind) || (kind.kind == "Workflow" && !text(object, "/status/phase").is_empty()) {
        return Vec::new();
    }
    blocking(|| state.view.read(|store| Validation::new(store, object)).warnings())
}

/// Whether answers in this form get `status.nodes`.
fn has_nodes(kind: &Kind, form: Form) -> bool {
    kind.is(GROUP, "Workflow") && matches!(form, Form::Object)
}

/// Adds `status.nodes` to a Workflow, or to those in a list, as they are now.
pub(crate) fn with_nodes(view: &View, kind: &Kind, form: Form, mut answer: Value) -> Value {
    let join = |workflow: &mut Value| {
        let key = kind.key(text(workflow, "/metadata/namespace"), text(workflow, "/metadata/name"));
        let uid = text(workflow, "/metadata/uid");
        let snapshot = view.read(|store| {
            Records::of(store, &key).filter(|records| records.workflow.uid() == uid).map(Snapshot::of)
        });
        snapshot.into_iter().for_each(|snapshot| snapshot.join(workflow));
    };
    if has_nodes(kind, form) {
        blocking(|| match answer.get_mut("items").and_then(Value::as_array_mut) {
            Some(workflows) => workflows.iter_mut().for_each(join),
            None => join(&mut answer),
        });
    }
    answer
}

fn check(state: &ApiState, kind: &Kind, object: &Value) -> Result<(), ApiError> {
    let checked = blocking(|| state.view.read(|store| Validation::new(store, object)).run(check_pod_fields));
    checked.map_err(|invalid| refusal(kind, object, invalid))
}

fn refusal(kind: &Kind, object: &Value, Invalid { field, message }: Invalid) -> ApiError {
    ApiError::invalid(
        kind,
        text(object, "/metadata/name"),
        &[Cause { reason: "FieldValueInvalid", message, field }],
    )
}

/// Refuses unknown fields in the Kubernetes types. Their values are checked per pod, after substitution.
fn check_pod_fields(program: &Program) -> Result<(), Invalid> {
    let Some(pod) = schema::of("", "v1", "Pod").and_then(|pod| pod.child("spec")) else { return Ok(()) };
    let container = pod.child("containers").and_then(|containers| containers.items());
    let templates = program.templates.values().map(|template| (template.field.as_str(), &template.json));
    for (owner, json) in templates.chain([("spec", &program.source.spec)]) {
        let mut parts = vec![
            ("container".to_owned(), &json["container"], container, ""),
            ("script".to_owned(), &json["script"], container, "source"),
        ];
        parts.extend(
            POD_FIELDS
                .iter()
                .chain(&["volumes"])
                .map(|name| (name.to_string(), &json[name], pod.child(name), "")),
        );
        for (list, extra) in [
            ("sidecars", "mirrorVolumeMounts"),
            ("initContainers", "mirrorVolumeMounts"),
            ("containerSet.containers", "dependencies"),
        ] {
            let members = items(json, &format!("/{}", list.replace('.', "/"))).iter().enumerate();
            parts.extend(
                members.map(|(index, member)| (format!("{list}[{index}]"), member, container, extra)),
            );
        }
        for (name, value, of, extra) in parts {
            let unknown = of.map(|of| strict::drop_unknown(&mut value.clone(), of)).unwrap_or_default();
            if let Some(path) = unknown.iter().find(|path| *path != extra) {
                return Err(Invalid {
                    field: format!("{owner}.{name}.{path}").replace(".[", "["),
                    message: "unknown field".into(),
                });
            }
        }
    }
    Ok(())
}

/// Gives the engine's objects the defaults and checks that a client's get.
pub struct WorkflowRules;

impl ApiRules for WorkflowRules {
    fn patch_pod_spec(&self, spec: Value, patch: &str) -> Result<Value, String> {
        let (mut patch, _, words) = strict::from_yaml(patch.as_bytes())?;
        let of = schema::of("", "v1", "Pod").and_then(|pod| pod.child("spec"));
        of.map_or(Typing::Unknown, Typing::Schema).settle(&words, &mut patch);
        let patch = match patch {
            Value::Null => return Ok(spec),
            patch => Patch::Strategic(json!({"spec": patch})),
        };
        let mut pod = patch
            .apply(&json!({"spec": spec}), schema::of("", "v1", "Pod"))
            .map_err(|error| error.message)?;
        remove(&mut pod, "spec").filter(Value::is_object).ok_or_else(|| "the patch is not an object".into())
    }

    fn parse_yaml(&self, text: &str) -> Result<Value, String> {
        let (mut value, _, words) = strict::from_yaml(text.as_bytes())?;
        Typing::FieldNames.settle(&words, &mut value);
        Ok(value)
    }

    fn prepare(&self, plural: &str, object: Value) -> Result<Value, String> {
        let (plural, group) = plural.split_once('.').unwrap_or((plural, ""));
        let kind = kinds::find(group, "v1", plural).ok_or("no such kind")?;
        let decoded = Decoded { value: object, twice: Vec::new() };
        let (mut object, _) =
            body::check(kind, decoded, FieldValidation::Strict).map_err(|error| error.message)?;
        Kind::default(kind, &mut object);
        kind.begin(&mut object);
        let mut problems = Problems::default();
        kind.check_metadata(&object, &mut problems);
        kind.validate(&object, None, &mut problems);
        if kind.is("", "Pod") {
            validate::pod::create(&object, &mut problems);
        }
        match problems.into_causes().first() {
            Some(cause) => Err(format!("{}: {}", cause.field, cause.message)),
            None => Ok(object),
        }
    }
}
