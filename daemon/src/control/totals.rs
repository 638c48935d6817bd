//! What pods have used, gathered from the nodes' ledgers. The paths are those of a resource, so RBAC applies by namespace.

use crate::remote::ClusterPods;
use axum::extract::{Path, Query, State};
use axum::routing::get;
use axum::{Json, Router};
use futures::StreamExt;
use gaggle_agent::{Total, TotalsQuery, UsageOwner};
use gaggle_base::totals::{BY_NAMESPACE, Item, ROOT, Totals};
use gaggle_sched::state::{Resource, View};
use std::collections::BTreeMap;
use std::sync::Arc;

const ASKED_AT_ONCE: usize = 32;

pub(crate) fn routes(view: View, pods: Arc<ClusterPods>) -> Router {
    let router =
        Router::new().route(&format!("{ROOT}/totals"), get(totals)).route(BY_NAMESPACE, get(by_namespace));
    router.route(&format!("{ROOT}/namespaces/{{namespace}}/totals"), get(totals)).with_state((view, pods))
}

/// For everybody, so without the names of what the namespaces run.
async fn by_namespace(state: State<(View, Arc<ClusterPods>)>, query: Query<TotalsQuery>) -> Json<Totals> {
    let Json(Totals { items, missing }) = totals(state, None, query).await;
    let mut sums = BTreeMap::<String, Total>::new();
    items.into_iter().for_each(|item| sums.entry(item.owner.namespace).or_default().add(&item.total));
    let item = |(namespace, total)| Item { owner: UsageOwner { namespace, ..UsageOwner::default() }, total };
    Json(Totals { items: sums.into_iter().map(item).collect(), missing })
}

async fn totals(
    State((view, pods)): State<(View, Arc<ClusterPods>)>,
    namespace: Option<Path<String>>,
    Query(query): Query<TotalsQuery>,
) -> Json<Totals> {
    let query = TotalsQuery { namespace: namespace.map(|Path(namespace)| namespace), ..query };
    let nodes: Vec<_> =
        view.read(|store| store.list(&Resource::fixed("nodes"), None).map(|(key, _)| key.name).collect());
    let asked = nodes.into_iter().map(|node| {
        let (pods, query) = (pods.clone(), query.clone());
        async move { pods.totals(&node, query).await.map_err(|_| node) }
    });
    let (mut sum, mut missing) = (BTreeMap::<UsageOwner, Total>::new(), Vec::new());
    for answer in futures::stream::iter(asked).buffered(ASKED_AT_ONCE).collect::<Vec<_>>().await {
        match answer {
            Ok(totals) => {
                totals.into_iter().for_each(|(owner, total)| sum.entry(owner).or_default().add(&total))
            }
            Err(node) => missing.push(node),
        }
    }
    Json(Totals { items: sum.into_iter().map(|(owner, total)| Item { owner, total }).collect(), missing })
}
