//! Which build of a tag runs, and where it comes from.

use super::*;
use crate::LocalLayers;
use crate::{Audience, ImageArchive, ImageOffer, ImageRequest};
use futures::StreamExt;
use gaggle_base::pods::ByteStream;
use gaggle_sched::images::{self, Build, names};
use std::time::Duration;

/// The tag of the image that every bench has.
pub(super) const APP: &str = "gaggle.internal/all/app:1";

/// Nodes that each send one archive, whatever they are asked for.
pub(super) struct Holders(pub &'static [&'static str]);

/// `text` is `NAME=ID`.
pub(super) fn archive(text: &str) -> ByteStream {
    let (name, id) = text.split_once('=').unwrap();
    let manifest = json!([{"Config": id, "RepoTags": [name]}]).to_string();
    let mut header = tar::Header::new_gnu();
    header.set_size(manifest.len() as u64);
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_data(&mut header, "manifest.json", manifest.as_bytes()).unwrap();
    futures::stream::iter([archive.into_inner()]).boxed()
}

#[async_trait::async_trait]
impl ImagePeers for Holders {
    async fn fetch(
        &self,
        request: &ImageRequest,
        tried: &[String],
        _: Option<&LocalLayers>,
    ) -> Result<Option<ImageArchive>, String> {
        let offer = ImageOffer { build: request.build.clone(), ..ImageOffer::default() };
        Ok(self.0.get(tried.len()).map(|text| ImageArchive {
            node: "bob".into(),
            offer,
            bytes: archive(text),
        }))
    }
}

impl Bench {
    async fn until_current(&self, id: &str, node: &str) {
        let current = || self.group.view.read(|store| images::current(store, APP, "amd64"));
        self.until_engine(id, |_| {
            current().is_some_and(|now| now.build.id.ends_with(id) && now.node == node)
        })
        .await;
    }

    /// Another node, whose clock is far ahead, publishes a new build of `app:1`.
    async fn rebuilt_elsewhere(&self, required: bool) {
        self.until_current("app:1", NODE).await;
        let build =
            Build { id: "sha256:new".into(), architecture: "amd64".into(), version: 1 << 60, required };
        let own = [(APP, &build)].into();
        self.group.view.write(|store| store.apply(&images::publish(store, "bob", &own).into())).unwrap();
    }

    pub(super) async fn load(&self, text: &str) {
        self.agent.engine().wait_for(|state| state.problem.is_none()).await.unwrap();
        self.agent.load_image(archive(text), "default", Audience::All).await.unwrap();
    }

    pub(super) async fn image_id_of(&self, pod: &str) -> String {
        self.group.until_phase(pod, "Running").await;
        let id = self.engine.ids(pod, "main").remove(0);
        self.engine.state().containers[&id].image_id.clone()
    }

    pub(super) async fn pull_error(&self, pod: &str) -> String {
        self.group.until(pod, "failing to pull", |status| reason(status) == "ErrImagePull").await.to_string()
    }
}

#[tokio::test]
async fn a_tag_rebuilt_elsewhere_is_fetched_under_every_policy() {
    for policy in ["IfNotPresent", "Always", "Never"] {
        let bench = bench_with(Arc::new(Holders(&["gaggle.internal/all/app:1=new"])));
        bench.rebuilt_elsewhere(true).await;
        let mut spec = one("app:1");
        spec["containers"][0]["imagePullPolicy"] = json!(policy);
        bench.group.pod("job", spec);
        assert_eq!(bench.image_id_of("job").await, "sha256:new", "{policy}");
        bench.until_current("new", "bob").await;
        bench.engine.add_build(APP, "newer");
        bench.until_current("newer", NODE).await;
    }
}

#[tokio::test]
async fn nothing_runs_in_place_of_a_required_build_until_another_is_loaded() {
    let mut bench = bench();
    bench.engine.state().registry.push("app:1".into());
    bench.rebuilt_elsewhere(true).await;
    bench.agent.stop().await;
    bench.restart();
    bench.group.pod("job", one("app:1"));
    let error = bench.pull_error("job").await;
    assert!(error.contains("is on node bob") && error.contains("the administrator has loaded"), "{error}");
    bench.load("app:1=app:1").await;
    assert_eq!(bench.image_id_of("job").await, "sha256:app:1");
}

#[tokio::test]
async fn an_older_registry_image_runs_with_a_warning_when_the_newer_is_out_of_reach() {
    let bench = bench();
    let mut notes = bench.agent.take_notes().unwrap();
    bench.rebuilt_elsewhere(false).await;
    bench.group.pod("job", one("app:1"));
    assert_eq!(bench.image_id_of("job").await, "sha256:app:1");
    assert!(std::iter::from_fn(|| notes.try_recv().ok()).any(|note| note.reason == "ImageOutdated"));
}

#[tokio::test]
async fn an_unusable_copy_is_removed_and_the_next_holder_is_asked() {
    let bench = bench_with(Arc::new(Holders(&["tool:1=arm64"])));
    bench.group.pod("job", one("tool:1"));
    assert!(bench.pull_error("job").await.contains("built for arm64, not amd64"));
    assert!(!bench.engine.state().images.contains_key("tool:1"));

    let bench = bench_with(Arc::new(Holders(&["tool:1=arm64", "tool:1=good"])));
    bench.group.pod("job", one("tool:1"));
    assert_eq!(bench.image_id_of("job").await, "sha256:good");
}

#[tokio::test]
async fn an_image_pinned_by_digest_is_copied_and_passed_on() {
    let bench = bench_with(Arc::new(Holders(&["x:1=nameless"])));
    bench.group.pod("job", one("tool:1@sha256:00"));
    assert_eq!(bench.image_id_of("job").await, "sha256:nameless");
    let request = |architecture: &str| ImageRequest {
        name: names::private("default", "tool@sha256:00"),
        architecture: architecture.into(),
        build: None,
    };
    assert_eq!(bench.agent.offer_image(&request("amd64")).await.unwrap().unwrap().name, "sha256:nameless");
    assert!(bench.agent.offer_image(&request("arm64")).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_slow_registry_is_waited_for_when_no_node_has_the_image() {
    let bench = bench();
    bench.engine.state().registry.push("tool:1".into());
    bench.engine.state().registry_delay = Duration::from_secs(20);
    bench.group.run("job", one("tool:1")).await;
}

impl Bench {
    fn add_node(&self) {
        self.group.put("nodes", "", NODE, json!({"metadata": {"name": NODE, "uid": "n"}}));
    }

    fn lists_as_unusable(&self, names: &[&str]) -> bool {
        self.group.view.read(|store| images::publish_unusable(store, NODE, names)).is_none()
    }

    async fn waits_for_a_build(&self, pod: &str) {
        let error = self.pull_error(pod).await;
        assert!(error.contains(&format!("{} (amd64)", images::NO_BUILD)), "{error}");
        assert!(self.engine.ids(pod, "main").is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_registry_image_for_another_architecture_is_reported_for_a_while_and_never_started() {
    let bench = bench();
    bench.add_node();
    let names = ["list:1", "single:arm64", "single@sha256:arm64"];
    bench.engine.state().without_variant.push(names[0].into());
    bench.engine.state().registry.extend([names[1].into(), names[2].into()]);
    for (pod, name) in ["a", "b", "c"].into_iter().zip(names) {
        bench.group.pod(pod, one(name));
        bench.waits_for_a_build(pod).await;
    }
    bench.group.pod("typo", one("absent:1"));
    assert!(!bench.pull_error("typo").await.contains(images::NO_BUILD));
    assert!(bench.lists_as_unusable(&names));

    tokio::time::sleep(Duration::from_secs(30)).await;
    for pod in ["a", "b", "c"] {
        assert!(bench.engine.ids(pod, "main").is_empty(), "{pod}");
        bench.group.vanish(pod);
    }
    tokio::time::sleep(Duration::from_secs(610)).await;
    assert!(bench.lists_as_unusable(&[]));
}

#[tokio::test]
async fn a_local_image_for_another_architecture_waits_for_a_native_build() {
    for policy in ["IfNotPresent", "Always", "Never"] {
        let bench = bench();
        bench.add_node();
        bench.load("tool:1=arm64").await;
        let mut spec = one("tool:1");
        spec["containers"][0]["imagePullPolicy"] = json!(policy);
        bench.group.pod("job", spec.clone());
        bench.waits_for_a_build("job").await;
        assert!(bench.lists_as_unusable(&["tool:1"]), "{policy}");
        bench.load("tool:1=native").await;
        bench.group.pod("next", spec);
        assert_eq!(bench.image_id_of("next").await, "sha256:native", "{policy}");
    }
}

#[tokio::test]
async fn a_waiting_pod_starts_only_when_its_image_is_built_for_this_node() {
    let bench = bench();
    bench.group.pod("job", one("tool:1"));
    bench.pull_error("job").await;
    bench.engine.add_build("tool:1", "arm64");
    bench.agent.enter_image("default", "tool:1").await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(bench.engine.ids("job", "main").is_empty());
    bench.engine.add_build("tool:1", "native");
    bench.agent.enter_image("default", "tool:1").await.unwrap();
    assert_eq!(bench.image_id_of("job").await, "sha256:native");
}

#[tokio::test]
async fn a_node_with_an_emulator_runs_local_and_pulled_images_of_that_architecture() {
    let bench = bench();
    bench.engine.state().emulated.insert("arm64".into());
    bench.engine.state().registry.push("pulled:arm64".into());
    bench.load("tool:1=arm64").await;
    for (pod, image) in [("local", "tool:1"), ("pulled", "pulled:arm64")] {
        bench.group.pod(pod, one(image));
        assert!(bench.image_id_of(pod).await.ends_with("arm64"));
    }
}

#[tokio::test]
async fn a_confined_node_does_not_start_its_owners_image_of_another_architecture() {
    let bench = bench_as(Confinement::Confined, Arc::new(NoPeers));
    bench.load("tool:1=arm64").await;
    bench.group.pod("job", one("tool:1"));
    bench.waits_for_a_build("job").await;
}

#[tokio::test]
async fn a_local_image_for_another_architecture_gives_way_to_a_peers() {
    let bench = bench_with(Arc::new(Holders(&["gaggle.internal/all/tool:1=native"])));
    bench.load("tool:1=arm64").await;
    bench.group.pod("job", one("tool:1"));
    assert_eq!(bench.image_id_of("job").await, "sha256:native");
}

#[tokio::test]
async fn a_pull_for_another_architecture_does_not_supersede_a_users_build() {
    let bench = bench();
    let build = Build { id: "theirs".into(), architecture: "arm64".into(), version: 1, required: true };
    let tag = names::private("default", "tool:arm64");
    let own = [(tag.as_str(), &build)].into();
    bench.group.view.write(|store| store.apply(&images::publish(store, "bob", &own).into())).unwrap();
    bench.engine.state().registry.push("tool:arm64".into());
    bench.group.pod("job", one("tool:arm64"));
    bench.waits_for_a_build("job").await;
    assert_eq!(bench.group.view.read(|store| images::current(store, &tag, "arm64")).unwrap().build, build);
}

#[tokio::test]
async fn an_environment_expires_two_weeks_after_the_last_pod_that_names_it() {
    let bench = bench();
    let [used, unused] = ["used", "unused"].map(|uid| gaggle_sched::environments::image_name("default", uid));
    bench.engine.add_image(&used);
    bench.engine.add_image(&unused);
    bench.group.run("task", one(&used)).await;
    let builds = &bench.agent.builds;
    let today = k8s_openapi::jiff::Timestamp::now();
    let left_on = async |day: u64| {
        builds.sync(&bench.engine).await.unwrap();
        builds.expire(&bench.engine, today + Duration::from_secs(day * 86_400)).await;
        let images = crate::planner::ImageIndex::new(&bench.engine.images().await.unwrap());
        [APP, &used, &unused].map(|name| images.find(name).is_some())
    };
    assert_eq!([left_on(0).await, left_on(14).await], [[true; 3]; 2]);
    assert_eq!(left_on(15).await, [true, true, false]);
    bench.group.vanish("task");
    bench.until_engine("its container is gone", |engine| engine.ids("task", "main").is_empty()).await;
    assert_eq!([left_on(29).await, left_on(30).await], [[true, true, false], [true, false, false]]);
}
