//! `pods/NAME/binding`, and `bindings` of a namespace: how a scheduler that is not the cluster's own gives a pod its node.
//! (Kubernetes, "Configure Multiple Schedulers"; k8s.io/kubernetes/pkg/registry/core/pod/storage.)
//!
//! The pod gets what the cluster's scheduler would give it but for the mark of the leader, which adds that itself, as it
//! does to pods whose manifest names a node.

use super::discovery::Answered;
use crate::http::auth::User;
use crate::http::body;
use crate::http::query::Query;
use crate::http::target::Target;
use crate::state::ApiState;
use crate::verbs::commit::{CommitError, Intent, Pending, commit};
use crate::verbs::read;
use axum::Extension;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, Method, Uri};
use axum::response::Response;
use gaggle_model::kinds::{self, Kind, Scope, Subresource};
use gaggle_model::status::{ApiError, json_response};
use gaggle_model::typing::Typing;
use gaggle_model::validate::Problems;
use gaggle_model::value::{as_map, child, is_set, items, pairs, text};
use gaggle_sched::scheduler::{self, ATTEMPT, GROUP};
use gaggle_sched::state::{Expect, Refused};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};

/// Where a pod is bound whose name stands in the Binding alone.
pub(crate) const ROUTE: &str = "/api/v1/namespaces/{namespace}/bindings";
/// How often a binding is computed anew because another write came between.
const TRIES: usize = 5;

/// For discovery.
pub(crate) fn answered() -> impl Iterator<Item = Answered> {
    std::iter::once(Answered {
        group: "",
        version: "v1",
        kind: "Binding",
        plural: "bindings",
        singular: "binding",
        short_names: &[],
        scope: Scope::Namespaced,
        verbs: &["create"],
    })
}

/// `POST` to [`ROUTE`].
pub(crate) async fn create(
    State(state): State<ApiState>,
    Extension(user): Extension<User>,
    Path(namespace): Path<String>,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&uri)?.of_request(&Method::POST, &headers).asked_by(user);
    let bytes = body::read(body).await?;
    let binding = body::decode(body::media_type(&headers), &bytes, Typing::FieldNames)?.value;
    let kind = kinds::find("", "v1", "pods").ok_or_else(ApiError::no_such_path)?.clone();
    let name = text(&binding, "/metadata/name").to_owned();
    let target = Target { kind, namespace, name, subresource: Some(Subresource::Binding) };
    Ok(json_response(201, &bind(&state, &target, &query, &binding).await?))
}

/// Gives the pod the node that the Binding names, and returns the answer to that.
pub(crate) async fn bind(
    state: &ApiState,
    target: &Target,
    query: &Query,
    binding: &Value,
) -> Result<Value, ApiError> {
    check(target, binding)?;
    let (kind, run) = (&*target.kind, query.run()?);
    let key = kind.key(&target.namespace, &target.name);
    let mut tries = 1;
    loop {
        let current = read::current(state, target)?;
        let pod = current.typed::<Pod>().ok_or_else(|| ApiError::internal("the pod cannot be read"))?;
        for (field, held) in [("uid", current.uid()), ("resourceVersion", read::revision_of(current.value()))]
        {
            let wanted = text(binding, &format!("/metadata/{field}"));
            if !wanted.is_empty() && wanted != held {
                let why =
                    format!("Precondition failed: {field} in precondition: {wanted}, in object meta: {held}");
                return Err(ApiError::conflict(kind, &target.name, &why));
            }
        }
        may_be_bound(&target.name, current.value())?;
        let object = bound(kind, current.value(), &pod, binding)?;
        let pending = Pending {
            kind,
            key: key.clone(),
            object: Some(object),
            before: None,
            base: Some(current.value()),
            expect: Expect::Revision(current.revision()),
            // A later merge would take its new labels and annotations away, if they were no wish.
            intent: Intent::Desired,
            charges: Vec::new(),
            // Two sides could give it two nodes.
            is_judged: true,
            run,
        };
        match commit(state, pending).await {
            Ok(_) => {
                let status = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success",
                    "code": 201});
                return Ok(status);
            }
            Err(CommitError::Refused(Refused::Conflict { .. })) if tries < TRIES => tries += 1,
            Err(error) => return Err(error.into_api(kind)),
        }
    }
}

/// Whether the Binding is of this pod, and to a node.
fn check(target: &Target, binding: &Value) -> Result<(), ApiError> {
    let (name, namespace) = (text(binding, "/metadata/name"), text(binding, "/metadata/namespace"));
    if name != target.name || name.is_empty() {
        return Err(ApiError::bad_request("name in URL does not match name in Binding object"));
    }
    if !namespace.is_empty() && namespace != target.namespace {
        let why = "the namespace of the provided object does not match the namespace sent on the request";
        return Err(ApiError::bad_request(why));
    }
    let invalid =
        |why: &str| ApiError::new(422, "Invalid", format!("Binding {name:?} is invalid: target.{why}"));
    match (text(binding, "/target/kind"), text(binding, "/target/name")) {
        ("" | "Node", "") => Err(invalid("name: Required value")),
        ("" | "Node", _) => Ok(()),
        (other, _) => Err(invalid(&format!(
            "kind: Unsupported value: {other:?}: supported values: \"Node\", \"<empty>\""
        ))),
    }
}

fn may_be_bound(name: &str, pod: &Value) -> Result<(), ApiError> {
    let why = if is_set(pod, "/metadata/deletionTimestamp") {
        format!("pod {name} is being deleted, cannot be assigned to a host")
    } else if !text(pod, "/spec/nodeName").is_empty() {
        format!("pod {name} is already assigned to node {:?}", text(pod, "/spec/nodeName"))
    } else if !items(pod, "/spec/schedulingGates").is_empty() {
        format!("pod {name} has non-empty .spec.schedulingGates")
    } else {
        return Ok(());
    };
    let message = format!("Operation cannot be fulfilled on pods/binding {name:?}: {why}");
    Err(ApiError::new(409, "Conflict", message))
}

/// The pod with its node, and with the Binding's labels and annotations.
fn bound(kind: &Kind, current: &Value, pod: &Pod, binding: &Value) -> Result<Value, ApiError> {
    let mut object = current.clone();
    for field in ["labels", "annotations"] {
        // Who leads is for the leader to say.
        let given =
            pairs(binding, &format!("/metadata/{field}")).filter(|(key, _)| ![GROUP, ATTEMPT].contains(key));
        let given: Vec<(String, Value)> = given.map(|(key, value)| (key.to_owned(), value.into())).collect();
        if !given.is_empty() {
            as_map(child(child(&mut object, "metadata"), field)).extend(given);
        }
    }
    let mut problems = Problems::default();
    kind.check_metadata(&object, &mut problems);
    let causes = problems.into_causes();
    if !causes.is_empty() {
        return Err(ApiError::invalid(kind, text(current, "/metadata/name"), &causes));
    }
    scheduler::assign(&mut object, pod, text(binding, "/target/name"), &Time(gaggle_model::now()));
    Ok(object)
}
