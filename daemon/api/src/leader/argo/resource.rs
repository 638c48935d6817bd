//! The `resource` template. Every request carries a token of the workflow's ServiceAccount.

use crate::routes::argo::client::{Client, MERGE_PATCH, Refusal, escape, segment};
use crate::state::ApiState;
use crate::tokens::Account;
use axum::Router;
use gaggle_model::format::jsonpath::Template;
use gaggle_model::kinds::Kind;
use gaggle_model::selector::Selector;
use gaggle_model::strict;
use gaggle_model::typing::Typing;
use gaggle_model::value::{child, items, set, text};
use gaggle_sched::admission::unprivileged;
use gaggle_sched::controller::names::Origin;
use gaggle_sched::state::{Key, Revision, Store};
use gaggle_workflow::expr::{jsonpath, print};
use gaggle_workflow::limits::MAX_VALUE_BYTES;
use gaggle_workflow::spec::ResourceTemplate;
use gaggle_workflow::task::{Report, Request, ResourceFlags};
use k8s_openapi::api::core::v1::ServiceAccount;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// Marks an object with the call that created it, so that a new leader does not create another.
const CREATED_BY: &str = "gaggle.dev/workflow-call";
const POLL: Duration = Duration::from_secs(1);
const TOKEN_SECONDS: u32 = 600;

/// Whether the workflow's author may act as the request's ServiceAccount.
pub(crate) fn check_account(store: &Store, workflow: &Key, request: &Request) -> Result<(), String> {
    let (namespace, account) = (&workflow.namespace, &request.service_account);
    let is_refused =
        store.get(workflow).is_none_or(|workflow| workflow.annotation(unprivileged::MARK).is_some())
            && !unprivileged::is_lifted(store, namespace)
            && unprivileged::acts_beyond_namespace(store, namespace, account);
    if is_refused {
        return Err(format!(
            "only the administrator may use the ServiceAccount {account}, which has rights in the whole cluster"
        ));
    }
    Ok(())
}

pub(crate) struct Call<'a> {
    pub state: &'a ApiState,
    pub api: Router,
    pub namespace: &'a str,
    pub request: &'a Request,
    /// The `ownerReferences` that name the workflow.
    pub owners: &'a Value,
    /// The same on every leader.
    pub id: String,
}

impl Call<'_> {
    pub(super) async fn run(&self) -> Result<Report, String> {
        let template: ResourceTemplate =
            serde_json::from_str(&self.request.template).map_err(|error| error.to_string())?;
        let flags = ResourceFlags::parse(&template.flags)?;
        let (mut manifest, _, words) = match template.manifest.trim() {
            "" => Default::default(),
            _ => strict::from_yaml(template.manifest.as_bytes()).map_err(|why| format!("manifest: {why}"))?,
        };
        let kind = self.kind(&flags, &manifest)?;
        Typing::of(&kind).settle(&words, &mut manifest);
        let namespace =
            manifest["metadata"]["namespace"].as_str().or(flags.namespace).unwrap_or(self.namespace);
        let scope =
            if kind.is_namespaced() { format!("/namespaces/{}", segment(namespace)?) } else { String::new() };
        let collection = format!(
            "/{}/{}{scope}/{}",
            if kind.group.is_empty() { "api" } else { "apis" },
            kind.api_version(),
            kind.plural
        );
        let mut object =
            self.act(&template, &flags, &collection, manifest).await.map_err(|refusal| refusal.1)?;
        while template.action != "delete" && !is_ready(&kind, &template, &object)? {
            let key =
                kind.key(text(&object, "/metadata/namespace"), segment(text(&object, "/metadata/name"))?);
            let revision = text(&object, "/metadata/resourceVersion");
            while self
                .state
                .view
                .read(|store| store.get(&key).is_some_and(|stored| stored.revision().to_string() == revision))
            {
                tokio::time::sleep(POLL).await;
            }
            object = self
                .client()?
                .get(&format!("{collection}/{}", key.name))
                .await
                .map_err(|refusal| refusal.1)?;
        }
        let mut report = Report::default();
        for query in &self.request.queries {
            let value = match query.path.starts_with('$') {
                true => jsonpath(&object, &query.path).ok().map(|value| print(&value)),
                false => Some(
                    Template::parse(&query.path).map_err(|why| format!("jsonPath: {why}"))?.fill(&object),
                ),
            };
            report.outputs.parameters.extend(value.map(|value| (query.name.clone(), value)));
            if report.outputs.bytes() > MAX_VALUE_BYTES {
                return Err(format!("the outputs exceed the limit of {} MiB", MAX_VALUE_BYTES >> 20));
            }
        }
        Ok(report)
    }

    fn client(&self) -> Result<Client, String> {
        let (namespace, name) = (self.namespace.to_owned(), self.request.service_account.clone());
        let uid = self
            .state
            .view
            .read(|store| Some(store.get(&Key::of::<ServiceAccount>(&namespace, &name))?.uid().to_owned()));
        let uid = uid.ok_or_else(|| format!("the ServiceAccount {namespace}/{name} does not exist"))?;
        let issued = self.state.tokens.for_account(
            Account { namespace, name, uid, bound: None },
            Vec::new(),
            TOKEN_SECONDS,
        );
        Ok(Client { api: self.api.clone(), authorization: format!("Bearer {}", issued.token), visitor: None })
    }

    fn kind(&self, flags: &ResourceFlags, manifest: &Value) -> Result<Arc<Kind>, String> {
        let word = flags.kind.map(str::to_lowercase);
        let catalogue = self.state.kinds.now();
        let found = catalogue.all().find(|kind| match &word {
            Some(word) => {
                let name = word.strip_suffix(&format!(".{}", kind.group)).unwrap_or(word);
                kind.short_names.iter().chain([&kind.plural, &kind.singular]).any(|known| known == name)
            }
            None => manifest["kind"] == kind.kind && manifest["apiVersion"] == kind.api_version(),
        });
        found.cloned().ok_or_else(|| {
            format!("the kind {:?} is not served", flags.kind.unwrap_or(text(manifest, "/kind")))
        })
    }

    async fn act(
        &self,
        template: &ResourceTemplate,
        flags: &ResourceFlags<'_>,
        collection: &str,
        mut manifest: Value,
    ) -> Result<Value, Refusal> {
        let (client, action) = (self.client()?, template.action.as_str());
        if matches!(action, "create" | "apply" | "replace") {
            self.complete(template, child(&mut manifest, "metadata"));
        }
        let path = match (flags.selector, action) {
            (Some(selector), "get" | "delete") => format!("{collection}?labelSelector={}", escape(selector)),
            _ => {
                format!("{collection}/{}", segment(flags.name.unwrap_or(text(&manifest, "/metadata/name")))?)
            }
        };
        match action {
            "get" => client.get(&path).await,
            "create" => match client.call("POST", collection, &manifest).await {
                Err(exists @ Refusal(409, _)) => client
                    .get(&path)
                    .await
                    .ok()
                    .filter(|found| found["metadata"]["annotations"][CREATED_BY] == self.id)
                    .ok_or(exists),
                other => other,
            },
            "apply" => {
                client
                    .send(
                        "PATCH",
                        &format!("{path}?fieldManager=argo&force=true"),
                        "application/apply-patch+yaml",
                        &manifest,
                    )
                    .await
            }
            "replace" => {
                if text(&manifest, "/metadata/resourceVersion").is_empty() {
                    manifest["metadata"]["resourceVersion"] =
                        client.get(&path).await?["metadata"]["resourceVersion"].take();
                }
                client.call("PUT", &path, &manifest).await
            }
            "patch" => {
                let media = match template.merge_strategy.as_deref() {
                    Some("merge") => MERGE_PATCH,
                    Some("json") => "application/json-patch+json",
                    _ => "application/strategic-merge-patch+json",
                };
                client.send("PATCH", &path, media, &manifest).await
            }
            "delete" => {
                let named = |object| format!("{collection}/{}", text(object, "/metadata/name"));
                let listed = if flags.selector.is_some() { Some(client.get(&path).await?) } else { None };
                for path in listed
                    .as_ref()
                    .map_or(vec![path], |list| items(list, "/items").iter().map(named).collect())
                {
                    match client.call("DELETE", &path, &json!({"propagationPolicy": "Background"})).await {
                        Ok(_) | Err(Refusal(404, _)) => {}
                        Err(refusal) => return Err(refusal),
                    }
                }
                Ok(Value::Null)
            }
            other => Err(format!("{other:?} is not a resource action").into()),
        }
    }

    fn complete(&self, template: &ResourceTemplate, metadata: &mut Value) {
        if template.set_owner_reference {
            let mut owners = items(metadata, "/ownerReferences").to_vec();
            // Not as its controller: the object then survives a merge like any that a client created.
            owners.push(
                ["apiVersion", "kind", "name", "uid"]
                    .into_iter()
                    .map(|field| (field, self.owners[0][field].clone()))
                    .collect(),
            );
            set(metadata, "ownerReferences", owners);
        }
        if template.action == "create" {
            set(child(metadata, "annotations"), CREATED_BY, self.id.as_str());
            if text(metadata, "/name").is_empty() {
                let prefix: String = text(metadata, "/generateName").chars().take(55).collect();
                let suffix =
                    Origin { owner_uid: &self.id, purpose: "resource", ordinal: 0, revision: Revision(0) }
                        .uid();
                set(metadata, "name", prefix + &suffix[..8]);
            }
        }
    }
}

/// Whether all terms of `successCondition` hold. Any term of `failureCondition` that holds is an error.
fn is_ready(kind: &Kind, template: &ResourceTemplate, object: &Value) -> Result<bool, String> {
    if terms(kind, &template.failure_condition, object)?.contains(&true) {
        return Err(format!("failure condition '{}' evaluated true", template.failure_condition));
    }
    Ok(!terms(kind, &template.success_condition, object)?.contains(&false))
}

/// Evaluates a label selector whose keys are dotted paths in the object.
fn terms(kind: &Kind, condition: &str, object: &Value) -> Result<Vec<bool>, String> {
    let mut in_list = false;
    let terms = condition.split(|c| {
        in_list = (in_list || c == '(') && c != ')';
        c == ',' && !in_list
    });
    let holds = |term: &str| {
        let path = term
            .split(|c: char| c.is_whitespace() || "!=<>".contains(c))
            .find(|word| !word.is_empty())
            .unwrap_or_default();
        let labels = Value::from_iter(
            object.pointer(&format!("/{}", path.replace('.', "/"))).map(|value| (path, print(value))),
        );
        Ok(Selector::parse(kind, term, "")
            .map_err(|error| error.message)?
            .matches(&json!({"metadata": {"labels": labels}})))
    };
    terms.map(str::trim).filter(|term| !term.is_empty()).map(holds).collect()
}
