//! The role bindings and namespaces behind users' grants.

use super::access::{Grant, Held, own_namespace};
use anyhow::{Result, bail, ensure};
use axum::http::Method;
use gaggle_base::grants::USER_ANNOTATION;
use gaggle_client_base::connection::{Connection, JSON, RequestError};
use gaggle_client_base::query::check_name;
use gaggle_sched::admission::unprivileged::PRIVATE_LABEL;
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::api::rbac::v1::RoleBinding;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const GROUP: &str = "rbac.authorization.k8s.io";
const NAMESPACES: &str = "/api/v1/namespaces";
/// Shows the nodes and how busy they are, which a role in one namespace cannot grant. Every user has it.
const STATUS_ROLE: &str = "gaggle:aggregate-to-view";
/// On a binding that was granted as part of a user's whole access. Those of 0.4.0 and before lack it.
const WHOLE_ACCESS: &str = "gaggle.dev/whole-access";

/// A RoleBinding or a ClusterRoleBinding.
struct Binding {
    name: String,
    /// The user for whom `gaggle kubeconfig` made it.
    user: Option<String>,
    subjects: Vec<String>,
    held: Held,
}

fn collection(grant: &Grant) -> String {
    match &grant.namespace {
        Some(namespace) => format!("/apis/{GROUP}/v1/namespaces/{namespace}/rolebindings"),
        None => format!("/apis/{GROUP}/v1/clusterrolebindings"),
    }
}

/// The cluster's bindings as they were read, oldest first.
pub(super) struct Bindings<'a> {
    connection: &'a Connection,
    all: Vec<Binding>,
}

impl<'a> Bindings<'a> {
    pub(super) async fn read(connection: &'a Connection) -> Result<Self> {
        let mut objects = Vec::new();
        for plural in ["clusterrolebindings", "rolebindings"] {
            let mut list = connection.get(&format!("/apis/{GROUP}/v1/{plural}"), JSON).await?;
            for mut item in crate::output::take_items(&mut list) {
                // Both kinds have the same fields.
                item["kind"] = "RoleBinding".into();
                objects.push(serde_json::from_value::<RoleBinding>(item)?);
            }
        }
        objects.sort_by_cached_key(|RoleBinding { metadata, .. }| {
            let revision = metadata.resource_version.as_ref().and_then(|text| text.parse::<u64>().ok());
            (metadata.creation_timestamp.clone(), revision)
        });
        let all = objects.into_iter().map(|RoleBinding { metadata, role_ref, subjects }| {
            let mut annotations = metadata.annotations.unwrap_or_default();
            let users = subjects.into_iter().flatten().filter(|subject| subject.kind == "User");
            Binding {
                name: metadata.name.unwrap_or_default(),
                user: annotations.remove(USER_ANNOTATION),
                subjects: users.map(|subject| subject.name).collect(),
                held: Held {
                    grant: Grant { role: role_ref.name, namespace: metadata.namespace },
                    is_old: !annotations.contains_key(WHOLE_ACCESS),
                },
            }
        });
        Ok(Self { connection, all: all.collect() })
    }

    pub(super) fn users(&self) -> BTreeSet<&str> {
        self.all.iter().filter_map(|binding| binding.user.as_deref()).collect()
    }

    fn of(&self, user: &str) -> impl Iterator<Item = &Binding> {
        self.all.iter().filter(move |binding| binding.user.as_deref() == Some(user))
    }

    /// Without the role that every user has.
    pub(super) fn held_by(&self, user: &str) -> Vec<Held> {
        let held = self.of(user).map(|binding| binding.held.clone());
        held.filter(|held| held.grant.role != STATUS_ROLE).collect()
    }

    /// Makes `grants` the user's whole access. Returns a line for each change, and for what else they should know.
    pub(super) async fn replace(&self, user: &str, grants: &[Grant]) -> Result<Vec<String>> {
        let mut lines = Vec::new();
        for grant in grants {
            self.check_role(&grant.role).await?;
        }
        for namespace in grants.iter().filter_map(|grant| grant.namespace.as_deref()) {
            lines.extend(self.provide(user, namespace).await?);
        }
        let status = Grant { role: STATUS_ROLE.into(), namespace: None };
        let wanted: Vec<_> = grants.iter().chain([&status]).collect();
        // First, so that a failure leaves too little access and not too much.
        lines.extend(self.remove(user, &wanted).await?);
        for grant in wanted {
            self.bind(user, grant).await?;
        }
        lines.extend(self.made_elsewhere(user));
        Ok(lines)
    }

    /// Removes the user's grants other than `kept`, and returns a line for each.
    pub(super) async fn remove(&self, user: &str, kept: &[&Grant]) -> Result<Vec<String>> {
        let mut lines = Vec::new();
        for Binding { name, held: Held { grant, .. }, .. } in self.of(user) {
            if kept.contains(&grant) {
                continue;
            }
            let path = format!("{}/{name}", collection(grant));
            match self.connection.write(Method::DELETE, &path, JSON, &json!({})).await {
                Err(error) if !error.is_not_found() => return Err(error.into()),
                _ if grant.role == STATUS_ROLE => {}
                _ => lines.push(format!("removed {grant} from {user}")),
            }
        }
        Ok(lines)
    }

    /// A line for each binding of the user that this command did not make, and leaves.
    pub(super) fn made_elsewhere(&self, user: &str) -> Vec<String> {
        let others =
            self.all.iter().filter(|it| it.user.is_none() && it.subjects.iter().any(|name| name == user));
        let line = |Binding { name, held, .. }: &Binding| {
            format!("{user} also has {}, through the binding {name}; remove that with kubectl", held.grant)
        };
        others.map(line).collect()
    }

    /// The other users who edit the namespace that this grant lets a user edit.
    pub(super) fn sharers(&self, user: &str, grant: &Grant) -> BTreeSet<&str> {
        let shares = |other: &Grant| other.edits() && grant.edits() && other.namespace == grant.namespace;
        let others = self.all.iter().filter(|binding| shares(&binding.held.grant));
        others.filter_map(|binding| binding.user.as_deref()).filter(|other| *other != user).collect()
    }

    async fn check_role(&self, role: &str) -> Result<()> {
        ensure!(check_name(role).is_ok(), "--role {role}: invalid ClusterRole name");
        match self.connection.get(&format!("/apis/{GROUP}/v1/clusterroles/{role}"), JSON).await {
            Err(error) if error.is_not_found() => bail!(
                "--role {role}: there is no such ClusterRole; view, edit, admin and cluster-admin are always there"
            ),
            found => Ok(found.map(drop)?),
        }
    }

    /// Creates the namespace as a private one. One that exists stays as it is, unless it is the user's own.
    async fn provide(&self, user: &str, name: &str) -> Result<Option<String>> {
        ensure!(check_name(name).is_ok(), "--namespace {name}: invalid namespace name");
        let is_own = name == own_namespace(user);
        let mut metadata = json!({"name": name, "labels": {PRIVATE_LABEL: "true"}});
        if is_own {
            metadata["annotations"] = json!({USER_ANNOTATION: user});
        }
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata});
        let Some(existing) = self.namespace(name).await? else {
            return match self.connection.post(NAMESPACES, &namespace).await {
                Err(error) if error.reason() == "AlreadyExists" => Ok(None),
                created => Ok(created.map(|_| Some(format!("created the namespace {name}")))?),
            };
        };
        let labels = existing.metadata.labels.unwrap_or_default();
        let was_granted =
            self.of(user).any(|it| it.held.is_old && it.held.grant.namespace.as_deref() == Some(name));
        if is_own && was_granted && !labels.contains_key(crate::attendees::LABEL) {
            self.connection.patch(&format!("{NAMESPACES}/{name}"), &namespace).await?;
        }
        Ok(None)
    }

    /// Fails if a grant that named no namespace would hand the user one that is somebody else's.
    pub(super) async fn check_own_namespace(&self, user: &str, grants: &[Grant]) -> Result<()> {
        let name = own_namespace(user);
        let is_own = |grant: &Grant| grant.namespace.as_ref() == Some(&name);
        if !grants.iter().any(is_own) || self.of(user).any(|binding| is_own(&binding.held.grant)) {
            return Ok(());
        }
        let Some(existing) = self.namespace(&name).await? else { return Ok(()) };
        let annotations = existing.metadata.annotations.unwrap_or_default();
        ensure!(
            annotations.get(USER_ANNOTATION).is_some_and(|it| it == user),
            "the namespace {name} exists, and was not made for {user}. Name another with -n, or pass -n {name} to give \
             {user} all that is in it"
        );
        Ok(())
    }

    async fn namespace(&self, name: &str) -> Result<Option<Namespace>> {
        match self.connection.get(&format!("{NAMESPACES}/{name}"), JSON).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => Ok(Some(serde_json::from_value(found?)?)),
        }
    }

    async fn bind(&self, user: &str, grant: &Grant) -> Result<Value, RequestError> {
        let annotations = json!({USER_ANNOTATION: user, WHOLE_ACCESS: "true"});
        let name = format!("gaggle-user:{user}:{}", grant.role);
        let binding = json!({
            "apiVersion": format!("{GROUP}/v1"),
            "kind": if grant.namespace.is_some() { "RoleBinding" } else { "ClusterRoleBinding" },
            "metadata": {"name": name, "annotations": annotations},
            "roleRef": {"apiGroup": GROUP, "kind": "ClusterRole", "name": grant.role},
            "subjects": [{"apiGroup": GROUP, "kind": "User", "name": user}],
        });
        match self.connection.post(&collection(grant), &binding).await {
            Err(error) if error.reason() == "AlreadyExists" => {
                let path = format!("{}/{name}", collection(grant));
                self.connection.patch(&path, &binding).await
            }
            created => created,
        }
    }
}
