//! Who is held to the limits of [`gaggle_sched::admission::unprivileged`], and what they may not write or enter.
//!
//! RBAC says which objects somebody may touch. These rules keep that from becoming root on a node.

use super::attributes::{Asked, Attributes};
use super::policy::{Policy, account_of};
use crate::http::auth::User;
use crate::state::ApiState;
use gaggle_model::kinds::Kind;
use gaggle_model::status::ApiError;
use gaggle_model::value::{child, set, text};
use gaggle_sched::admission::security::LABEL;
use gaggle_sched::admission::unprivileged::{self, MARK, Refusal, acts_beyond_namespace};
use gaggle_sched::state::Store;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use serde::Deserialize;
use serde_json::Value;

/// Group, kind, and where its objects have a pod or a pod template.
const TEMPLATES: [(&str, &str, &str); 10] = [
    ("", "Pod", ""),
    ("", "PodTemplate", "/template"),
    ("", "ReplicationController", "/spec/template"),
    ("apps", "ControllerRevision", "/data/spec/template"),
    ("apps", "DaemonSet", "/spec/template"),
    ("apps", "Deployment", "/spec/template"),
    ("apps", "ReplicaSet", "/spec/template"),
    ("apps", "StatefulSet", "/spec/template"),
    ("batch", "CronJob", "/spec/jobTemplate/spec/template"),
    ("batch", "Job", "/spec/template"),
];

/// The other kinds that get the mark.
const MARKED: [(&str, &str); 3] =
    [("", "Service"), ("argoproj.io", "CronWorkflow"), ("argoproj.io", "Workflow")];

/// The JSON pointer to the pod or pod template of this kind's objects.
pub(crate) fn template_of(kind: &Kind) -> Option<&'static str> {
    TEMPLATES.iter().find(|(group, name, _)| kind.is(group, name)).map(|(.., pointer)| *pointer)
}

/// People are limited unless they are administrators. A program is limited where such people can steer it: if they
/// run pods in its own namespace, or in the one in which it acts, as an operator does for their objects.
fn is_limited(store: &Store, user: &User, namespace: &str) -> bool {
    let policy = Policy(store);
    let is_untrusted = match account_of(&user.name) {
        Some((own, _)) => {
            // These two outlast the revocation of whoever started the program.
            unprivileged::is_private(store, own)
                || is_in_marked_pod(store, user, own)
                || policy.has_unprivileged_editors(own)
                || policy.has_unprivileged_editors(namespace)
        }
        None => !policy.is_administrator(user),
    };
    is_untrusted && !unprivileged::is_lifted(store, namespace)
}

fn is_in_marked_pod(store: &Store, user: &User, namespace: &str) -> bool {
    let mut names = user.extra.get("authentication.kubernetes.io/pod-name").into_iter().flatten();
    names.any(|name| {
        store.get_as::<Pod>(namespace, name).is_some_and(|pod| unprivileged::applies(store, &pod.metadata))
    })
}

/// The JSON pointer to the part of this kind's objects that gets the mark.
fn marked_part(kind: &Kind) -> Option<&'static str> {
    template_of(kind).or(MARKED.iter().any(|(group, name)| kind.is(group, name)).then_some(""))
}

/// Marks what a limited user creates or changes. `before` is `null` for a new object.
pub(crate) fn mark(
    state: &ApiState,
    user: &User,
    kind: &Kind,
    namespace: &str,
    before: &Value,
    after: &mut Value,
) {
    if let Some(pointer) = marked_part(kind)
        && let Some(part) = after.pointer_mut(pointer).filter(|part| part.is_object())
        && Some(&*part) != before.pointer(pointer)
        && state.view.read(|store| is_limited(store, user, namespace))
    {
        set(child(child(part, "metadata"), "annotations"), MARK, "true");
    }
}

/// Puts the mark back before an update is validated, so that sending the original manifest again changes nothing.
pub(crate) fn keep_mark(state: &ApiState, user: &User, kind: &Kind, before: &Value, after: &mut Value) {
    if marked_part(kind).and_then(|pointer| before.pointer(pointer)).is_some_and(is_marked) {
        mark(state, user, kind, text(before, "/metadata/namespace"), before, after);
    }
}

/// Whether `user` may write this object. `before` is `null` for a new one.
pub(crate) fn check(
    state: &ApiState,
    user: &User,
    kind: &Kind,
    before: &Value,
    after: &Value,
) -> Result<(), ApiError> {
    let namespace = text(after, "/metadata/namespace");
    let refusal = state.view.read(|store| {
        let is_limited = || is_limited(store, user, namespace);
        match template_of(kind) {
            Some(pointer) => {
                let (before, after) =
                    (before.pointer(pointer).unwrap_or(&Value::Null), after.pointer(pointer)?);
                (before != after && is_limited()).then(|| pod_refusal(store, namespace, before, after))?
            }
            None => other_refusal(store, kind, before, after).filter(|_| is_limited()),
        }
    });
    refusal.map_or(Ok(()), |why| Err(ApiError::forbidden(kind, text(after, "/metadata/name"), &why)))
}

/// `before` and `after` are pods or pod templates.
fn pod_refusal(store: &Store, namespace: &str, before: &Value, after: &Value) -> Option<String> {
    let PodTemplateSpec { metadata, spec } = match PodTemplateSpec::deserialize(after) {
        Ok(template) => template,
        Err(error) => return Some(error.to_string()),
    };
    let mut pod = Pod { metadata: metadata.unwrap_or_default(), spec, status: None };
    pod.metadata.namespace = Some(namespace.to_owned());
    match unprivileged::check(store, &pod).err()? {
        // A user's pod whose mount is no longer allowed can still be labelled, or lose a finalizer.
        Refusal::Mount(_) if before["spec"] == after["spec"] && is_marked(before) => None,
        refusal => Some(refusal.to_string()),
    }
}

fn is_marked(part: &Value) -> bool {
    !part["metadata"]["annotations"][MARK].is_null()
}

fn other_refusal(store: &Store, kind: &Kind, before: &Value, after: &Value) -> Option<String> {
    let what = if kind.is("", "Namespace") && settings(before) != settings(after) {
        format!("change a namespace's labels and annotations under gaggle.dev/ and {LABEL}")
    } else if kind.is(super::GROUP, "RoleBinding") && settings(before) != settings(after) {
        // With them, a colleague's next command could be led into this namespace.
        "change a binding's labels and annotations under gaggle.dev/".to_owned()
    } else if kind.is("", "PersistentVolume") && before["spec"] != after["spec"] {
        "say where a PersistentVolume's files are; create a claim instead".to_owned()
    } else if kind.is("", "Secret") && after["type"] == "kubernetes.io/service-account-token" {
        let account = after["metadata"]["annotations"]["kubernetes.io/service-account.name"].as_str()?;
        account_refusal(store, text(after, "/metadata/namespace"), account)?
    } else {
        return None;
    };
    Some(format!("only the administrator may {what}"))
}

/// The labels and annotations that set limits or record grants.
fn settings(object: &Value) -> Vec<(&str, &String, &Value)> {
    let entries = ["labels", "annotations"].into_iter().flat_map(|field| {
        let map = object["metadata"][field].as_object();
        map.into_iter().flatten().map(move |(name, value)| (field, name, value))
    });
    entries.filter(|(_, name, _)| name.starts_with("gaggle.dev/") || name.starts_with(LABEL)).collect()
}

fn account_refusal(store: &Store, namespace: &str, account: &str) -> Option<String> {
    acts_beyond_namespace(store, namespace, account)
        .then(|| format!("act as the ServiceAccount {account}, which has rights in the whole cluster"))
}

/// Why `user` may not enter a pod or become a ServiceAccount, although a role allows it.
pub(super) fn refusal(store: &Store, user: &User, attributes: &Attributes) -> Option<ApiError> {
    let Asked::Objects { group, resource, subresource, namespace, name } = &attributes.asked else {
        return None;
    };
    let what = match (group.as_str(), resource.as_str(), subresource.as_str()) {
        ("", "pods", "exec" | "attach" | "portforward" | "proxy") => {
            // A proxy's target is `[SCHEME:]NAME[:PORT]`. A marked pod may have got an administrator's debugger.
            let mut pods = name.split(':').filter_map(|name| store.get_as::<Pod>(namespace, name));
            pods.any(|pod| unprivileged::check(store, &pod).is_err())
                .then(|| "enter this pod, since it has access to its node or to the cluster".to_owned())?
        }
        ("", "serviceaccounts", part) if part == "token" || attributes.verb == "impersonate" => {
            let is_itself = account_of(&user.name) == Some((namespace, name));
            account_refusal(store, namespace, name).filter(|_| !is_itself)?
        }
        _ => return None,
    };
    let why = format!("only the administrator may {what}");
    is_limited(store, user, namespace).then(|| ApiError::forbidden_of(group, resource, name, &why))
}
