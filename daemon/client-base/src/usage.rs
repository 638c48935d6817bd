//! The CPU and memory that containers have used.

use crate::connection::{Connection, JSON};
use crate::query::{Query, check_name};
use gaggle_base::totals::{ROOT, Totals};
use serde_json::Value;

/// The totals of one namespace, or of all.
pub async fn fetch(connection: &Connection, namespace: Option<&str>, query: Query) -> anyhow::Result<Totals> {
    namespace.map(check_name).transpose()?;
    let scope = namespace.map(|namespace| format!("/namespaces/{namespace}")).unwrap_or_default();
    Ok(serde_json::from_value(connection.get(&query.on(&format!("{ROOT}{scope}/totals")), JSON).await?)?)
}

/// The use of a Job's or Workflow's containers. It is empty if there is none, or none to be had: a
/// narrow role must not spoil the rest of the output.
pub async fn of_owner(connection: &Connection, object: &Value) -> Totals {
    let field = |name: &str| object["metadata"][name].as_str();
    let query =
        Query::default().with_some("owner", field("uid")).with_some("since", field("creationTimestamp"));
    fetch(connection, field("namespace"), query).await.unwrap_or_default()
}
