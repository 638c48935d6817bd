//! Lists with Argo's filters and order, and the name `@latest`.

use super::client::{Client, METADATA_LIST, Refusal, escape, segment};
use super::params::Params;
use crate::http::page::Continue;
use gaggle_model::value::{as_map, items, text};
use gaggle_sched::state::Revision;
use gaggle_workflow::submit::collection;
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;

const LATEST: &str = "@latest";

/// What the Kubernetes API cannot select by.
#[derive(Default, PartialEq)]
struct Filter {
    prefix: Option<String>,
    contains: Option<String>,
    created_after: Option<Timestamp>,
    finished_before: Option<Timestamp>,
}

impl Filter {
    /// `nameFilter` changes the meaning of the field selector's name, which is then removed from `fields`.
    fn of_workflows(params: &mut Params, fields: &mut String) -> Result<Self, String> {
        let mut filter = Self {
            created_after: params.time("createdAfter")?,
            finished_before: params.time("finishedBefore")?,
            ..Self::default()
        };
        match params.take("nameFilter").as_deref() {
            None | Some("Exact") => {}
            Some("Prefix") => filter.prefix = take_name(fields),
            Some("Contains") => filter.contains = take_name(fields),
            Some(other) => {
                return Err(format!("nameFilter must be Exact, Prefix or Contains, not {other:?}"));
            }
        }
        Ok(filter)
    }

    fn admits(&self, object: &Value) -> bool {
        let name = text(object, "/metadata/name");
        self.prefix.as_ref().is_none_or(|prefix| name.starts_with(prefix))
            && self.contains.as_ref().is_none_or(|part| name.contains(part))
            && self.created_after.is_none_or(|after| created(object) >= Some(after))
            && self.finished_before.is_none_or(|before| finished(object).is_some_and(|at| at <= before))
    }
}

pub(super) async fn list(
    client: &Client,
    plural: &str,
    namespace: &str,
    mut params: Params,
) -> Result<Value, Refusal> {
    let mut fields = params.take("listOptions.fieldSelector").unwrap_or_default();
    let filter = match plural {
        "workflows" => Filter::of_workflows(&mut params, &mut fields)?,
        "workflowtemplates" => Filter { contains: params.take("namePattern"), ..Filter::default() },
        _ => Filter::default(),
    };
    let limit = params.take("listOptions.limit").map_or(Ok(0), |limit| limit.parse::<usize>());
    let limit = limit.map_err(|_| "listOptions.limit must be a number that is not negative".to_owned())?;
    let passed = ["labelSelector", "continue", "resourceVersion", "resourceVersionMatch", "timeoutSeconds"];
    let query = params.pass("listOptions.", &passed);
    params.finish()?;

    let fetched = if filter == Filter::default() { limit } else { 0 };
    let path = collection(plural, namespace);
    let mut list =
        client.get(&format!("{path}?{query}fieldSelector={}&limit={fetched}", escape(&fields))).await?;
    let Value::Array(mut objects) = list["items"].take() else { return Ok(list) };
    objects.retain(|object| filter.admits(object));
    if limit > 0 && objects.len() > limit {
        objects.truncate(limit);
        let next = Continue {
            revision: Revision(revision(&list)),
            namespace: text(&objects[limit - 1], "/metadata/namespace").into(),
            name: text(&objects[limit - 1], "/metadata/name").into(),
        };
        as_map(&mut list["metadata"]).insert("continue".into(), next.to_string().into());
    }
    if plural == "workflows" {
        // As in Argo, only each page is sorted: unfinished workflows first, then the latest to finish.
        objects
            .sort_by_cached_key(|it| std::cmp::Reverse((finished(it).is_none(), finished(it), created(it))));
    }
    list["items"] = objects.into();
    Ok(list)
}

/// The workflow that `name` stands for.
pub(super) async fn resolve(client: &Client, namespace: &str, name: &str) -> Result<String, Refusal> {
    if name != LATEST {
        return Ok(segment(name)?.into());
    }
    let list = client.get_as(&collection("workflows", namespace), METADATA_LIST).await?;
    let latest = items(&list, "/items").iter().max_by_key(|workflow| (created(workflow), revision(workflow)));
    let latest =
        latest.ok_or_else(|| Refusal(404, format!("there are no workflows in the namespace {namespace}")))?;
    Ok(text(latest, "/metadata/name").into())
}

/// Removes the name from a field selector.
pub(crate) fn take_name(fields: &mut String) -> Option<String> {
    let mut terms: Vec<&str> = fields.split(',').collect();
    let at = terms.iter().position(|term| term.starts_with("metadata.name="))?;
    let name = terms.remove(at).rsplit('=').next().map(str::to_owned);
    *fields = terms.join(",");
    name
}

fn revision(object: &Value) -> u64 {
    text(object, "/metadata/resourceVersion").parse().unwrap_or(0)
}

fn created(object: &Value) -> Option<Timestamp> {
    text(object, "/metadata/creationTimestamp").parse().ok()
}

fn finished(workflow: &Value) -> Option<Timestamp> {
    text(workflow, "/status/finishedAt").parse().ok()
}
