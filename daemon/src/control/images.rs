//! `GET /gaggle/v1/images`: which nodes hold which build of each image.

use super::ControlState;
use crate::flock::images_by_node;
use crate::remote::ClusterImages;
use axum::extract::State;
use axum::{Extension, Json};
use gaggle_sched::images::{self, Build};
use gaggle_sched::state::Store;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The nodes that have a name, each with its build if that is known.
type Holders = BTreeMap<String, Option<Build>>;

pub(super) async fn list(
    State(state): State<ControlState>,
    peers: Option<Extension<ClusterImages>>,
) -> Json<Value> {
    let mut builds = match peers {
        Some(peers) => peers.builds().await,
        None => BTreeMap::new(),
    };
    builds.insert(state.node.clone(), state.agent.image_builds());
    let mut all: BTreeMap<String, Holders> = BTreeMap::new();
    for (node, names) in images_by_node(&state.members.borrow()) {
        for name in names {
            all.entry(name).or_default().insert(node.clone(), None);
        }
    }
    for (node, tags) in builds {
        for (name, build) in tags {
            all.entry(name).or_default().insert(node.clone(), Some(build));
        }
    }
    let images: Vec<_> =
        state.view.read(|store| all.iter().map(|(name, holders)| image(store, name, holders)).collect());
    Json(json!({"images": images}))
}

fn image(store: &Store, name: &str, holders: &Holders) -> Value {
    let mut groups: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (node, build) in holders {
        let key = build.as_ref().map(|build| {
            let current = images::current(store, name, &build.architecture);
            (current.is_some_and(|current| current.build.supersedes(build)), &build.id, &build.architecture)
        });
        groups.entry(key).or_default().push(node);
    }
    let builds = groups.into_iter().map(|(key, nodes)| match key {
        Some((outdated, id, architecture)) => {
            json!({"id": id, "architecture": architecture, "outdated": outdated, "nodes": nodes})
        }
        None => json!({"nodes": nodes}),
    });
    json!({"name": name, "nodes": holders.keys().collect::<Vec<_>>(), "builds": builds.collect::<Vec<_>>()})
}
