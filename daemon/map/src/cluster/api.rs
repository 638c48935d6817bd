//! Requests in the run's namespace.

use crate::event::Events;
use crate::plan::Kind;
use crate::spec::Spec;
use anyhow::{Context, Result};
use axum::http::Method;
use gaggle_base::capacity::NodeCapacity;
use gaggle_client_base::connection::{JSON, RequestError};
use gaggle_client_base::follow;
use gaggle_client_base::query::Query;
use gaggle_client_base::volume::serve::ServedClaim;
use gaggle_client_base::workflow::Client;
use k8s_openapi::Resource;
use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use k8s_openapi::api::core::v1::{Event, Pod, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::DeleteOptions;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

/// The label with a Job's name on its pods.
pub(crate) const JOB_NAME: &str = "batch.kubernetes.io/job-name";

/// Part of the message with which a full quota refuses an object.
pub(super) const OVER_QUOTA: &str = "exceeded quota";

/// What the cluster would do with a pod.
pub(crate) enum Admission {
    /// With the changes that it makes.
    Admitted(Box<Pod>),
    OverQuota,
    Refused(String),
}

/// The cluster of a run.
#[derive(Clone, Copy)]
pub(crate) struct Api<'a> {
    pub client: &'a Client,
    pub kind: Kind,
    pub spec: &'a Spec,
    pub events: &'a Events,
}

impl Api<'_> {
    pub(crate) fn collection<T: Resource>(&self) -> String {
        let root = if T::GROUP.is_empty() { "api" } else { "apis" };
        format!("/{root}/{}/namespaces/{}/{}", T::API_VERSION, self.client.namespace, T::URL_PATH_SEGMENT)
    }

    pub(crate) fn served<'a>(&'a self, name: &'a str) -> ServedClaim<'a> {
        ServedClaim { connection: &self.client.connection, namespace: &self.client.namespace, name }
    }

    /// For a few objects. An empty selector selects all.
    pub(crate) async fn list<T>(&self, labels: &str, fields: &str) -> Result<Vec<T>>
    where
        T: Resource + DeserializeOwned,
    {
        self.fold(labels, fields, Vec::push).await
    }

    /// Adds the objects to a summary as they arrive, since a Job may have thousands of pods.
    pub(crate) async fn fold<T, S>(&self, labels: &str, fields: &str, add: impl Fn(&mut S, T)) -> Result<S>
    where
        T: Resource + DeserializeOwned,
        S: Default,
    {
        let query = Query::default().with("labelSelector", labels).with("fieldSelector", fields);
        let path = self.collection::<T>();
        self.ride_out(async || {
            let mut summary = S::default();
            follow::scan(&self.client.connection, &path, &query, JSON, |object| {
                add(&mut summary, T::deserialize(object)?);
                Ok(())
            })
            .await?;
            Ok(summary)
        })
        .await
    }

    /// `None` if it does not exist.
    pub(crate) async fn get<T: Resource + DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        match self.client.connection.get(&format!("{}/{name}", self.collection::<T>()), JSON).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => Ok(Some(serde_json::from_value(found?)?)),
        }
    }

    pub(crate) async fn create<T: Resource + Serialize + DeserializeOwned>(&self, object: &T) -> Result<T> {
        let created = self.client.connection.post(&self.collection::<T>(), &json!(object)).await;
        Ok(serde_json::from_value(created.with_context(|| format!("cannot create a {}", T::KIND))?)?)
    }

    /// Succeeds if it does not exist.
    pub(crate) async fn delete<T: Resource>(&self, name: &str, options: DeleteOptions) -> Result<()> {
        let path = format!("{}/{name}", self.collection::<T>());
        match self.client.connection.write(Method::DELETE, &path, JSON, &json!(options)).await {
            Err(error) if error.is_not_found() => Ok(()),
            deleted => deleted.map(drop).with_context(|| format!("cannot delete the {} {name}", T::KIND)),
        }
    }

    /// Ends a Job or a pod by its deadline, which keeps the object.
    pub(crate) async fn expire<T: Resource>(&self, name: &str) -> Result<()> {
        let patch = json!({"spec": {"activeDeadlineSeconds": 1}});
        let path = format!("{}/{name}", self.collection::<T>());
        self.client.connection.patch(&path, &patch).await?;
        Ok(())
    }

    /// Why the cluster would refuse pods of this template. A Job would only retry them. A full quota is no refusal.
    pub(crate) async fn refusal(&self, template: PodTemplateSpec) -> Result<Option<String>> {
        Ok(match self.admit(template).await? {
            Admission::Refused(why) => Some(why),
            Admission::Admitted(_) | Admission::OverQuota => None,
        })
    }

    /// Asks for a pod of this template, as a dry run.
    pub(crate) async fn admit(&self, template: PodTemplateSpec) -> Result<Admission> {
        let mut pod =
            Pod { metadata: template.metadata.unwrap_or_default(), spec: template.spec, status: None };
        pod.metadata.generate_name = Some("map-".into());
        let path = Query::default().with("dryRun", "All").on(&self.collection::<Pod>());
        match self.client.connection.post(&path, &json!(pod)).await {
            Err(RequestError::Refused(status)) if matches!(status.code, 400 | 403 | 422) => {
                Ok(if status.message.contains(OVER_QUOTA) {
                    Admission::OverQuota
                } else {
                    Admission::Refused(status.message)
                })
            }
            answer => Ok(Admission::Admitted(serde_json::from_value(answer?)?)),
        }
    }

    /// The user's name. Those who share the administrator's credential differ by their login, which is then given too.
    pub(crate) async fn user(&self) -> Result<(String, Option<String>)> {
        let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
        let review = self.client.connection.post(path, &json!(SelfSubjectReview::default())).await?;
        let review: SelfSubjectReview = serde_json::from_value(review)?;
        let user = review.status.and_then(|status| status.user_info).unwrap_or_default();
        let is_shared = user.groups.iter().flatten().any(|group| group == "system:masters");
        Ok((user.username.unwrap_or_default(), self.spec.host.login.clone().filter(|_| is_shared)))
    }

    /// The latest warning about the object of this name.
    pub(crate) async fn warning(&self, name: &str) -> Result<Option<Event>> {
        let events: Vec<Event> = self.list("", &format!("involvedObject.name={name},type=Warning")).await?;
        Ok(events.into_iter().max_by_key(|event| event.last_timestamp.clone()))
    }

    /// Those that `--on` allows and that have the `extra` label are selected. `None` if the user may not ask, and on Kubernetes,
    /// where the role `edit` cannot list nodes.
    pub(crate) async fn nodes(&self, extra: Option<String>) -> Result<Option<Vec<NodeCapacity>>> {
        let needs = &self.spec.resources;
        let mut nodes =
            self.nodes_with(Vec::from_iter(needs.selectors().into_iter().chain(extra)).join(",")).await?;
        for (name, value) in &needs.excluded {
            let excluded = self.nodes_with(format!("{name}={value}")).await?.unwrap_or_default();
            for node in nodes.iter_mut().flatten() {
                node.selected &= !excluded.iter().any(|other| other.selected && other.name == node.name);
            }
        }
        Ok(nodes)
    }

    /// Those with all these labels are selected.
    pub(crate) async fn nodes_with(&self, labels: String) -> Result<Option<Vec<NodeCapacity>>> {
        if self.kind == Kind::Job {
            return Ok(None);
        }
        let path = format!("/gaggle/v1/namespaces/{}/capacity", self.client.namespace);
        match self.client.connection.get(&Query::default().with("labels", labels).on(&path), JSON).await {
            Err(RequestError::Refused(status)) if status.code == 403 => Ok(None),
            answer => Ok(Some(serde_json::from_value(answer?)?)),
        }
    }
}

/// The reason with which the API has refused a request, such as `AlreadyExists`.
pub(crate) fn reason<T>(answer: &Result<T>) -> Option<&str> {
    Some(answer.as_ref().err()?.downcast_ref::<RequestError>()?.reason())
}

/// A role that may not do this only loses the benefit.
pub(crate) fn unless_forbidden<T: Default>(answer: Result<T>) -> Result<T> {
    if reason(&answer) == Some("Forbidden") { Ok(T::default()) } else { answer }
}

/// Whether a write was refused for lack of room.
pub(crate) fn is_full<T>(answer: &Result<T>) -> bool {
    reason(answer) == Some("InsufficientStorage")
}

pub(crate) fn is_transient(error: &anyhow::Error) -> bool {
    !matches!(error.downcast_ref(), Some(RequestError::Refused(status)) if status.code < 500 && status.code != 429)
}

/// As the API would generate it. An object whose name is known beforehand can be removed even if its creation is interrupted.
pub(crate) fn unique_name(prefix: &str) -> String {
    const LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
    let suffix: String = (0..5).map(|_| char::from(LETTERS[rand::random_range(0..LETTERS.len())])).collect();
    format!("{prefix}-{suffix}")
}
