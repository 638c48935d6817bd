//! Routes for images: which nodes hold which build, which build is current, loads, pulls, and removal.

use super::ControlState;
use crate::consensus::images_by_node;
use crate::remote::ClusterImages;
use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use futures::{StreamExt, TryStreamExt};
use gaggle_agent::engine::Credentials;
use gaggle_agent::{Audience, ImageRequest};
use gaggle_api::User;
use gaggle_api::access::{Attributes, Location, Policy};
use gaggle_sched::images::{self, Build, names};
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

/// The images for all, and those of the namespaces whose pods the user may list.
pub(super) async fn list(
    State(state): State<ControlState>,
    Extension(user): Extension<User>,
    Extension(peers): Extension<ClusterImages>,
) -> Json<Value> {
    let mut builds = peers.builds().await;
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
    let mut images: Vec<_> = state.view.read(|store| {
        let may_see =
            |namespace| Policy(store).decide(&user, &Attributes::object("list", "", "pods", namespace, ""));
        let seen = all
            .iter()
            .filter(|(tag, _)| names::namespace_of(tag).is_none_or(|own| may_see(own).is_allowed()));
        seen.map(|(tag, holders)| image(store, tag, holders)).collect()
    });
    images.sort_by(|one, other| one["name"].as_str().cmp(&other["name"].as_str()));
    Json(json!({"images": images}))
}

fn image(store: &Store, tag: &str, holders: &Holders) -> Value {
    let mut groups: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (node, build) in holders {
        let key = build.as_ref().map(|build| {
            let current = images::current(store, tag, &build.architecture);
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
    json!({
        "name": names::origin(tag),
        "namespace": names::namespace_of(tag),
        "nodes": Vec::from_iter(holders.keys()),
        "builds": Vec::from_iter(builds),
    })
}

#[derive(serde::Deserialize)]
pub(super) struct Named {
    name: String,
}

/// The id of an image's build for each architecture: the caller's desktop's, or else the newest. Also its entrypoint and registry
/// digests, if a node that has them answers. `pulled` has the architectures whose builds came from the registry and have a digest.
pub(super) async fn current(
    State(state): State<ControlState>,
    Extension(peers): Extension<ClusterImages>,
    Extension(location): Extension<Location>,
    Path(namespace): Path<String>,
    Query(Named { name: image }): Query<Named>,
) -> Result<Json<Value>, (StatusCode, String)> {
    let entered = match location {
        Location::OnNode => state.agent.enter_image(&namespace, &image).await,
        Location::Elsewhere => Ok(None),
    };
    let entered = entered.map_err(|why| (StatusCode::SERVICE_UNAVAILABLE, why))?;
    let name = state.agent.resolve_image(&namespace, &image);
    let name =
        name.ok_or_else(|| (StatusCode::BAD_REQUEST, format!("{image} names no image of this namespace")))?;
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
    let mut reported = Vec::new();
    // A namespace's copy of a public image may have left its digests with the original.
    let tags = BTreeSet::from([name.clone(), names::origin(&name)]);
    for tag in &tags {
        reported.extend(state.agent.image_digests(tag).await);
    }
    let digests = futures::future::join_all(tags.iter().map(|tag| peers.digests(tag)));
    let (by_node, digests) = tokio::join!(peers.builds(), digests);
    builds.extend(by_node.into_values().filter_map(|mut tags| tags.remove(&name)));
    reported.extend(digests.into_iter().flatten());
    let mut digests = BTreeMap::<_, BTreeSet<_>>::new();
    reported.into_iter().for_each(|(id, known)| digests.entry(id).or_default().extend(known));
    builds.sort_by_key(|build| build.version);
    builds.extend(entered);
    digests.retain(|id, _| builds.iter().any(|build| build.id == *id));
    let newest: BTreeMap<_, _> = builds.iter().map(|build| (&build.architecture, build)).collect();
    let is_pulled =
        |build: &&&Build| !build.required && digests.get(&build.id).is_some_and(|known| !known.is_empty());
    let pulled: Vec<_> = newest.values().filter(is_pulled).map(|build| &build.architecture).collect();
    let newest: BTreeMap<_, _> =
        newest.iter().map(|(architecture, build)| (architecture, &build.id)).collect();
    let pinned = newest.values().map(|id| names::private(&namespace, &images::pinned_name(&image, id)));
    let mut entrypoint = None;
    for name in pinned.chain(newest.is_empty().then(|| name.clone())) {
        entrypoint = match state.agent.image_entrypoint(&name).await {
            None => peers.entrypoint(&name).await,
            own => own,
        };
        if entrypoint.is_some() {
            break;
        }
    }
    Ok(Json(json!({"builds": newest, "entrypoint": entrypoint, "digests": digests, "pulled": pulled})))
}

#[derive(serde::Deserialize)]
pub(super) struct Pull {
    name: String,
    username: String,
    password: String,
    /// As a pod's `imagePullPolicy`.
    policy: Option<String>,
}

/// Pulls an image to this node with the caller's login, for their namespace. Answers `{"error": ...}` at the end, with `null` for
/// success. The pull ends with the connection.
pub(super) async fn pull(
    State(state): State<ControlState>,
    Path(namespace): Path<String>,
    Json(Pull { name, username, password, policy }): Json<Pull>,
) -> Body {
    let policy = policy.unwrap_or_else(|| "IfNotPresent".into());
    let pull = Box::pin(async move {
        state.agent.pull_image(&namespace, &name, Credentials { username, password }, &policy).await
    });
    Body::from_stream(futures::stream::unfold(Some(pull), |pull| async {
        let mut pull = pull?;
        let (text, rest) = match tokio::time::timeout(HEARTBEAT, &mut pull).await {
            Ok(result) => (json!({"error": result.err()}).to_string(), None),
            Err(_) => (" ".to_owned(), Some(pull)),
        };
        Some((Ok::<_, Infallible>(text), rest))
    }))
}

#[derive(serde::Deserialize)]
pub(super) struct Caller {
    /// The administrator's own, whose builds are replaced or removed too.
    namespace: Option<String>,
}

impl Caller {
    fn namespace(&self) -> &str {
        self.namespace.as_deref().unwrap_or("default")
    }
}

pub(super) async fn load_for_all(
    State(state): State<ControlState>,
    Query(caller): Query<Caller>,
    body: Body,
) -> Response {
    load(&state, caller.namespace(), Audience::All, body).await
}

/// Such an image stays on its node however short the disk is, so users load only on the desktop that they work at.
pub(super) async fn load_own(
    State(state): State<ControlState>,
    Extension(user): Extension<User>,
    Extension(location): Extension<Location>,
    Path(namespace): Path<String>,
    body: Body,
) -> Response {
    if location == Location::Elsewhere && !state.view.read(|store| Policy(store).is_administrator(&user)) {
        return (StatusCode::FORBIDDEN, "users may load images only on a node, with their login there\n")
            .into_response();
    }
    load(&state, &namespace, Audience::Namespace, body).await
}

async fn load(state: &ControlState, namespace: &str, audience: Audience, body: Body) -> Response {
    let bytes = body.into_data_stream().map_ok(|bytes| bytes.to_vec()).map_err(std::io::Error::other).boxed();
    match state.agent.load_image(bytes, namespace, audience).await {
        Ok(tags) => {
            let loaded: Vec<_> = tags.iter().map(|tag| names::origin(tag)).collect();
            let warnings: Vec<_> = tags.iter().filter_map(|tag| state.agent.image_warning(tag)).collect();
            Json(json!({"loaded": loaded, "warnings": warnings})).into_response()
        }
        Err(error) => (StatusCode::UNPROCESSABLE_ENTITY, format!("{error}\n")).into_response(),
    }
}

pub(super) async fn remove_for_all(
    State(state): State<ControlState>,
    Extension(peers): Extension<ClusterImages>,
    Query(caller): Query<Caller>,
    Query(Named { name }): Query<Named>,
) -> Json<Value> {
    let tags = [names::private(caller.namespace(), &name), names::for_all(&name), familiar(&name)];
    remove(&state, &peers, &tags).await
}

pub(super) async fn remove_own(
    State(state): State<ControlState>,
    Extension(peers): Extension<ClusterImages>,
    Path(namespace): Path<String>,
    Query(Named { name }): Query<Named>,
) -> Json<Value> {
    let is_own_tag = names::namespace_of(&name) == Some(&namespace);
    let tag = if is_own_tag { name } else { names::private(&namespace, &name) };
    remove(&state, &peers, &[tag]).await
}

async fn remove(state: &ControlState, peers: &ClusterImages, tags: &[String]) -> Json<Value> {
    let mut answers = BTreeMap::<_, Result<bool, String>>::new();
    for tag in tags {
        let (others, own) = tokio::join!(peers.remove(tag), state.agent.remove_image(tag));
        for (node, answer) in others.into_iter().chain([(state.node.clone(), own)]) {
            let earlier = answers.remove(&node).unwrap_or(Ok(false));
            answers.insert(node, earlier.and_then(|was_removed| Ok(answer? || was_removed)));
        }
    }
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
