//! `pods/NAME/resize`: changes the CPU and memory of a pod's containers. The pod's node applies it in place.

use crate::http::auth::User;
use crate::http::body::{self, Decoded};
use crate::http::negotiate::Form;
use crate::http::query::Query;
use crate::http::target::Target;
use crate::state::ApiState;
use crate::verbs::commit::{CommitError, Done, Intent, Pending, commit};
use crate::verbs::contention::Patience;
use crate::verbs::read;
use axum::Extension;
use axum::extract::{Path, Request, State};
use axum::http::Method;
use axum::response::Response;
use gaggle_model::kinds::{self, Kind};
use gaggle_model::patch::Patch;
use gaggle_model::status::{ApiError, json_response, warn};
use gaggle_model::typing::Typing;
use gaggle_model::validate::{self, Problems};
use gaggle_model::value::{child, int, items, items_mut, set, set_or_remove, text};
use gaggle_sched::admission::{self, Ledger};
use gaggle_sched::scheduler::quantity;
use gaggle_sched::state::{Expect, Store, Write};
use k8s_openapi::api::core::v1::{Node, Pod};
use serde::Deserialize;
use serde_json::Value;

pub(crate) const ROUTE: &str = "/api/v1/namespaces/{namespace}/pods/{name}/resize";
pub(crate) const VERBS: [&str; 3] = ["get", "patch", "update"];

/// `GET`, `PUT` and `PATCH`.
pub(crate) async fn answer(
    State(state): State<ApiState>,
    Extension(user): Extension<User>,
    Path((namespace, name)): Path<(String, String)>,
    request: Request,
) -> Result<Response, ApiError> {
    let (parts, body) = request.into_parts();
    let query = Query::of(&parts.uri)?.of_request(&parts.method, &parts.headers).asked_by(user);
    let (target, form) = (target(namespace, name)?, Form::of(&parts.headers, query.text("includeObject"))?);
    let show = |pod: &Value| json_response(200, &form.object(&target.kind, pod, gaggle_model::now()));
    if matches!(parts.method, Method::GET | Method::HEAD) {
        return Ok(show(read::current(&state, &target)?.value()));
    }
    let (media, bytes) = (body::media_type(&parts.headers), body::read(body).await?);
    let patch = (parts.method == Method::PATCH).then(|| Patch::parse(media, &bytes)).transpose()?;
    let validation = query.field_validation()?;
    let (done, warnings) = resize(&state, &target, &query, |current| {
        let decoded = match &patch {
            Some((patch, twice)) => {
                Decoded { value: patch.apply(current, target.kind.node())?, twice: twice.clone() }
            }
            None => body::decode(media, &bytes, Typing::of(&target.kind))?,
        };
        body::check(&target.kind, decoded, validation)
    })
    .await?;
    let mut response = show(&done.object);
    warnings.iter().chain(&done.warning).for_each(|warning| warn(&mut response, warning));
    Ok(response)
}

pub(crate) fn target(namespace: String, name: String) -> Result<Target, ApiError> {
    let kind = kinds::find("", "v1", "pods").ok_or_else(ApiError::no_such_path)?.clone();
    Ok(Target { kind, namespace, name, subresource: None })
}

/// Gives the pod the resources of the pod that `desired` makes of it. `desired` also returns warnings.
pub(crate) async fn resize(
    state: &ApiState,
    target: &Target,
    query: &Query,
    desired: impl Fn(&Value) -> Result<(Value, Vec<String>), ApiError>,
) -> Result<(Done, Vec<String>), ApiError> {
    let (kind, run, patience) = (&*target.kind, query.run()?, Patience::new());
    let key = kind.key(&target.namespace, &target.name);
    loop {
        let current = read::current(state, target)?;
        let (desired, warnings) = desired(current.value())?;
        let is_other = |field: &str| ![text(current.value(), field), ""].contains(&text(&desired, field));
        if is_other("/metadata/resourceVersion") || is_other("/metadata/uid") {
            return Err(ApiError::modified(kind, &target.name));
        }
        let mut object = with_resources(current.value(), &desired)?;
        if object == *current.value() {
            return Ok((Done { object, warning: None }, warnings));
        }
        let charges = state.view.read(|store| admit(store, kind, current.value(), &object))?;
        let generation = int(&object, "/metadata/generation").unwrap_or(1) + 1;
        set(child(&mut object, "metadata"), "generation", generation);
        let pending = Pending {
            kind,
            key: key.clone(),
            object: Some(object),
            before: None,
            base: Some(current.value()),
            expect: Expect::Revision(current.revision()),
            intent: if current.is_terminating() { Intent::None } else { Intent::Desired },
            charges,
            // Only the leader can judge quotas.
            is_judged: true,
            run,
        };
        match commit(state, pending).await {
            Ok(done) => return Ok((done, warnings)),
            Err(CommitError::Refused(refused)) if refused.is_overtaken(&key) && patience.is_left().await => {}
            Err(error) => return Err(error.into_api(kind)),
        }
    }
}

fn with_resources(current: &Value, desired: &Value) -> Result<Value, ApiError> {
    let mut object = current.clone();
    for list in ["containers", "initContainers"] {
        let (own, given) =
            (items_mut(child(&mut object, "spec"), list), items(desired, &format!("/spec/{list}")));
        if own.len() != given.len() || own.iter().zip(given).any(|(own, given)| own["name"] != given["name"])
        {
            return Err(ApiError::bad_request(format!(
                "a resize may not add, remove or reorder spec.{list}"
            )));
        }
        for (own, given) in own.iter_mut().zip(given) {
            for field in ["resources", "resizePolicy"] {
                set_or_remove(own, field, given.get(field));
            }
        }
    }
    Ok(object)
}

/// Validates the change, and returns its charges to quotas.
fn admit(store: &Store, kind: &Kind, before: &Value, after: &Value) -> Result<Vec<Write>, ApiError> {
    let name = text(before, "/metadata/name");
    let (old, new) = (Pod::deserialize(before), Pod::deserialize(after));
    let (old, new) = (old.map_err(ApiError::internal)?, new.map_err(ApiError::internal)?);
    let problems_of = |pod: &Value, mut problems: Problems| {
        let mut pod = pod.clone();
        kind.default(&mut pod);
        validate::pod::pod(&pod, &mut problems);
        problems
    };
    let mut problems =
        problems_of(after, Problems::beyond(problems_of(before, Problems::default()).into_causes()));
    if let Some((new, old)) = new.spec.as_ref().zip(old.spec.as_ref()) {
        validate::vertical::resize(new, old, &mut problems);
    }
    let causes = problems.into_causes();
    if !causes.is_empty() {
        return Err(ApiError::invalid(kind, name, &causes));
    }
    let mut ledger = Ledger::new(store);
    let allowed = check_node(store, &new).and_then(|()| admission::check_limits(store, &new));
    allowed
        .and_then(|()| ledger.charge_resize(&old, &new))
        .map_err(|why| ApiError::forbidden(kind, name, &why))?;
    Ok(ledger.writes())
}

/// Refuses what the pod's node could not give even if it were empty.
fn check_node(store: &Store, pod: &Pod) -> Result<(), String> {
    let Some((spec, name)) = pod.spec.as_ref().and_then(|spec| Some((spec, spec.node_name.as_ref()?))) else {
        return Ok(());
    };
    let offers = store.get_as::<Node>("", name).and_then(|node| node.status.as_ref()?.allocatable.clone());
    for (resource, offer) in
        offers.iter().flatten().filter(|(resource, _)| ["cpu", "memory"].contains(&resource.as_str()))
    {
        let requests =
            spec.containers.iter().filter_map(|it| it.resources.as_ref()?.requests.as_ref()?.get(resource));
        let wanted = requests.map(|request| quantity::amount(resource, request)).fold(0, i64::saturating_add);
        if wanted > quantity::amount(resource, offer) {
            return Err(format!(
                "node {name} offers only {} of {resource}; recreate the pod on a larger node",
                offer.0
            ));
        }
    }
    Ok(())
}
