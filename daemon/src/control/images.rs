//! Routes for images: which nodes hold which build, which build is current, pulls, and removal.

use super::ControlState;
use crate::agent::ImageRequest;
use crate::agent::engine::Credentials;
use crate::flock::images_by_node;
use crate::remote::ClusterImages;
use axum::body::Body;
use axum::extract::{Query, State};
use axum::{Extension, Json};
use gaggle_sched::images::{self, Build};
use gaggle_sched::scheduler::familiar;
use gaggle_sched::state::{Resource, Store};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

/// How often a pull that is under way sends a space, so that its connection is not idle.
const HEARTBEAT: Duration = Duration::from_secs(10);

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

#[derive(serde::Deserialize)]
pub(super) struct Named {
    name: String,
}

/// The id of a tag's newest build for each architecture. Also its entrypoint and registry digests, if a node that has them answers.
/// `pulled` has the architectures whose builds came from the registry and have a digest.
pub(super) async fn current(
    State(state): State<ControlState>,
    peers: Option<Extension<ClusterImages>>,
    Query(Named { name }): Query<Named>,
) -> Json<Value> {
    let name = familiar(&name);
    state.agent.refresh_image(&name).await;
    // The record may lag behind the nodes, and the node that has the newest build may be off.
    let recorded = state
        .view
        .read(|store| ["amd64", "arm64"].map(|architecture| images::current(store, &name, architecture)));
    let mut builds: Vec<Build> = recorded.into_iter().flatten().map(|published| published.build).collect();
    if state.agent.image_builds().contains_key(&name) {
        // This notices a `docker build` that has only just ended.
        let request = ImageRequest { name: name.clone(), architecture: String::new(), build: None };
        builds.extend(state.agent.offer_image(&request).await.ok().flatten().and_then(|offer| offer.build));
    }
    state.agent.expect_pin(&name).await;
    let mut reported = Vec::from_iter(state.agent.image_digests(&name).await);
    if let Some(peers) = &peers {
        let (tags, digests) = tokio::join!(peers.builds(), peers.digests(&name));
        builds.extend(tags.into_values().filter_map(|mut tags| tags.remove(&name)));
        reported.extend(digests);
    }
    let mut digests = BTreeMap::<_, BTreeSet<_>>::new();
    reported.into_iter().for_each(|(id, known)| digests.entry(id).or_default().extend(known));
    builds.sort_by_key(|build| build.version);
    let newest: BTreeMap<_, _> = builds.iter().map(|build| (&build.architecture, build)).collect();
    let is_pulled =
        |build: &&&Build| !build.required && digests.get(&build.id).is_some_and(|known| !known.is_empty());
    let pulled: Vec<_> = newest.values().filter(is_pulled).map(|build| &build.architecture).collect();
    let newest: BTreeMap<_, _> =
        newest.iter().map(|(architecture, build)| (architecture, &build.id)).collect();
    let pinned = newest.values().map(|id| images::pinned_name(&name, id));
    let mut entrypoint = None;
    for name in pinned.chain(newest.is_empty().then(|| name.clone())) {
        entrypoint = match (state.agent.image_entrypoint(&name).await, &peers) {
            (None, Some(peers)) => peers.entrypoint(&name).await,
            (own, _) => own,
        };
        if entrypoint.is_some() {
            break;
        }
    }
    Json(json!({"builds": newest, "entrypoint": entrypoint, "digests": digests, "pulled": pulled}))
}

#[derive(serde::Deserialize)]
pub(super) struct Pull {
    name: String,
    username: String,
    password: String,
    /// As a pod's `imagePullPolicy`.
    policy: Option<String>,
}

/// Pulls an image to this node with the caller's login. Answers `{"error": ...}` at the end, with `null` for success. The pull
/// ends with the connection.
pub(super) async fn pull(
    State(state): State<ControlState>,
    Json(Pull { name, username, password, policy }): Json<Pull>,
) -> Body {
    let policy = policy.unwrap_or_else(|| "IfNotPresent".into());
    let pull =
        Box::pin(
            async move { state.agent.pull_image(&name, Credentials { username, password }, &policy).await },
        );
    Body::from_stream(futures::stream::unfold(Some(pull), |pull| async {
        let mut pull = pull?;
        let (text, rest) = match tokio::time::timeout(HEARTBEAT, &mut pull).await {
            Ok(result) => (json!({"error": result.err()}).to_string(), None),
            Err(_) => (" ".to_owned(), Some(pull)),
        };
        Some((Ok::<_, Infallible>(text), rest))
    }))
}

pub(super) async fn remove(
    State(state): State<ControlState>,
    peers: Option<Extension<ClusterImages>>,
    Query(Named { name }): Query<Named>,
) -> Json<Value> {
    let others = async {
        match &peers {
            Some(peers) => peers.remove(&name).await,
            None => Vec::new(),
        }
    };
    let (others, own) = tokio::join!(others, state.agent.remove_image(&name));
    let answers: BTreeMap<_, _> = others.into_iter().chain([(state.node.clone(), own)]).collect();
    let removed: Vec<_> =
        answers.iter().filter(|(_, answer)| **answer == Ok(true)).map(|(node, _)| node).collect();
    let failed: BTreeMap<_, _> =
        answers.iter().filter_map(|(node, answer)| Some((node, answer.as_ref().err()?))).collect();
    let unreachable: Vec<_> = state.view.read(|store| {
        let nodes = store.list(&Resource::fixed("nodes"), None).map(|(key, _)| key.name).collect::<Vec<_>>();
        nodes.into_iter().filter(|node| !answers.contains_key(node)).collect()
    });
    Json(json!({"removed": removed, "failed": failed, "unreachable": unreachable}))
}
