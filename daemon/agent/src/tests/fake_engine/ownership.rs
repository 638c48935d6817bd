//! Whose an image is: the desktop's, a namespace's, or everybody's.

use super::images::{APP, Holders, archive};
use super::*;
use crate::engine::Credentials;
use crate::{Audience, ImageRequest};
use gaggle_sched::images::{self, Build, PINS, names};
use std::sync::atomic::Ordering;
use std::time::Duration;

impl Bench {
    /// Builds an image with the desktop's Docker.
    async fn build(&self, name: &str, id: &str) {
        self.agent.engine().wait_for(|state| state.problem.is_none()).await.unwrap();
        self.engine.add_build(name, id);
        self.agent.builds.sync(&self.engine).await.unwrap();
    }

    async fn until_departing(&self) {
        while self.agent.monitor.departing_containers().await.is_empty() {
            tokio::task::yield_now().await;
        }
    }

    async fn offers(&self, name: &str) -> bool {
        let request = ImageRequest { name: name.into(), architecture: String::new(), build: None };
        self.agent.offer_image(&request).await.unwrap().is_some()
    }

    /// What a new pod in `default` runs for `own:1`.
    async fn runs_own(&self, pod: &str) -> String {
        self.group.pod(pod, one("own:1"));
        self.image_id_of(pod).await
    }

    fn publish(&self, node: &str, tag: &str, id: &str, required: bool) {
        let build = Build { id: format!("sha256:{id}"), architecture: "amd64".into(), version: 1, required };
        let own = [(tag, &build)].into();
        self.group.view.write(|store| store.apply(&images::publish(store, node, &own).into())).unwrap();
    }

    /// No pod of `default` gets the image `own:1` with this id, and neither does a peer for such a pod.
    async fn keeps_from_default(&self, id: &str) {
        let digest = format!("sha256:{id}");
        self.group.pod("by-name", one("own:1"));
        self.group.pod("by-id", one(&digest));
        self.group.pod("by-digest", one(&format!("app@{digest}")));
        let pins = json!({"app:1": {"amd64": digest}}).to_string();
        self.group.pod("by-pin", one("absent:1"));
        self.group.change("by-pin", |pod| {
            pod["metadata"]["annotations"] = json!({PINS: pins});
            pod["spec"]["containers"][0]["image"] = json!("app:1");
        });
        self.group.pod("by-nesting", one(&names::private("default", &names::private("ann", "own:1"))));
        for pod in ["by-name", "by-id", "by-digest", "by-pin", "by-nesting"] {
            self.pull_error(pod).await;
        }
        self.group.pod("by-tag", one(&names::private("ann", "own:1")));
        self.group.until("by-tag", "refused", |status| reason(status) == "InvalidImageName").await;
        for name in ["own:1".to_owned(), names::private("default", &format!("own@{digest}"))] {
            assert!(!self.offers(&name).await, "{name}");
        }
    }
}

#[tokio::test]
async fn a_desktops_image_is_unknown_to_the_cluster() {
    let bench = bench();
    bench.build("own:1", "own").await;
    bench.keeps_from_default("own").await;
    assert!(!bench.agent.image_builds().contains_key("own:1"));
    assert!(!bench.agent.images().borrow().contains(&"own:1".into()));
    assert_eq!(bench.agent.remove_image("own:1").await, Ok(false));
}

#[tokio::test]
async fn an_image_can_be_removed_as_soon_as_its_pods_are_deleted() {
    let bench = bench();
    let tag = names::for_all("used:1");
    bench.build(&tag, "used").await;
    bench.group.run("user", one("used:1")).await;
    assert!(bench.agent.remove_image(&tag).await.unwrap_err().contains("a container uses it"));

    let containers = bench.engine.state().containers.keys().cloned().collect();
    bench.engine.state().lingering = containers;
    bench.group.vanish("user");
    let slow_docker = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        bench.engine.state().lingering.clear();
    };
    bench.until_departing().await;
    assert_eq!(tokio::join!(bench.agent.remove_image(&tag), slow_docker).0, Ok(true));
}

#[tokio::test]
async fn a_named_image_is_only_for_its_namespace() {
    let bench = bench();
    bench.build("own:1", "own").await;
    assert_eq!(bench.agent.enter_image("ann", "own:1").await.unwrap().unwrap().id, "sha256:own");
    assert!(bench.offers(&names::private("ann", "own:1")).await);
    assert!(bench.offers(&names::private("ann", "own@sha256:own")).await);
    let spelling = names::private("ann", "own:1");
    assert_eq!(bench.agent.enter_image("default", &spelling).await, Ok(None));
    bench.keeps_from_default("own").await;
}

#[tokio::test]
async fn an_image_that_needed_a_login_is_only_for_its_namespace() {
    let bench = bench();
    bench.build("other:1", "other").await;
    bench.engine.state().registry.push("own:1".into());
    bench.engine.state().passwords.insert("own:1".into(), "secret".into());
    let login = Credentials { username: "ann".into(), password: "secret".into() };
    bench.agent.pull_image("ann", "own:1", login, "IfNotPresent").await.unwrap();
    assert!(bench.offers(&names::private("ann", "own:1")).await);
    bench.keeps_from_default("own:1").await;
}

#[tokio::test]
async fn a_rebuild_counts_once_it_is_named_and_a_load_until_the_next_rebuild() {
    let bench = bench();
    let name = async || bench.agent.enter_image("default", "own:1").await.unwrap();
    bench.build("own:1", "first").await;
    name().await;
    bench.build("own:1", "second").await;
    assert_eq!(bench.runs_own("a").await, "sha256:first");
    name().await;
    assert_eq!(bench.runs_own("b").await, "sha256:second");
    for (pod, audience) in [("own", Audience::Namespace), ("all", Audience::All)] {
        bench.agent.load_image(archive(&format!("own:1={pod}")), "default", audience).await.unwrap();
        name().await;
        assert_eq!(bench.runs_own(pod).await, format!("sha256:{pod}"));
        assert_eq!(bench.id_of("own:1"), "sha256:second");
    }
    // Versions count milliseconds.
    tokio::time::sleep(Duration::from_millis(10)).await;
    bench.build("own:1", "third").await;
    name().await;
    assert_eq!(bench.runs_own("c").await, "sha256:third");
}

#[tokio::test]
async fn naming_fails_only_if_an_earlier_build_could_run() {
    let bench = bench();
    let name = async |image| bench.agent.enter_image("default", image).await;
    for image in ["own:1", "same:1"] {
        bench.build(image, "first").await;
        name(image).await.unwrap();
    }
    bench.build("own:1", "second").await;

    bench.engine.take_away();
    assert!(name("own:1").await.unwrap_err().contains("new build of own:1"));
    assert_eq!([name("same:1").await, name("absent:1").await], [Ok(None), Ok(None)]);

    bench.engine.bring_back();
    bench.agent.engine().wait_for(|state| state.problem.is_none()).await.unwrap();
    bench.group.busy.store(true, Ordering::SeqCst);
    assert!(name("own:1").await.unwrap_err().contains("try again"));
    name("same:1").await.unwrap();

    bench.group.busy.store(false, Ordering::SeqCst);
    name("own:1").await.unwrap();
    assert_eq!(bench.runs_own("a").await, "sha256:second");
}

#[tokio::test]
async fn the_administrators_later_load_on_another_node_wins_over_a_build_that_was_loaded_here() {
    let bench = bench();
    bench.build("own:1", "first").await;
    bench.load("own:1=first").await;
    let build =
        Build { id: "sha256:second".into(), architecture: "amd64".into(), version: 1 << 60, required: true };
    let loaded = names::for_all("own:1");
    let own = [(loaded.as_str(), &build)].into();
    bench.group.view.write(|store| store.apply(&images::publish(store, "bob", &own).into())).unwrap();
    assert_eq!(bench.agent.enter_image("ann", "own:1").await, Ok(None));
    assert_eq!(bench.agent.resolve_image("ann", "own:1"), Some(loaded));
}

#[tokio::test]
async fn a_public_image_comes_from_a_registry_or_a_peer_without_moving_the_desktops_tag() {
    let bench = bench();
    bench.build("own:1", "own").await;
    bench.engine.state().registry.push("own:1".into());
    assert_eq!(bench.runs_own("job").await, "sha256:own:1");
    assert_eq!(bench.id_of("own:1"), "sha256:own");

    let bench = bench_with(Arc::new(Holders(&["own:1=public"])));
    bench.build("own:1", "own").await;
    bench.publish("bob", "own:1", "public", false);
    assert_eq!(bench.runs_own("job").await, "sha256:public");
    assert_eq!(bench.id_of("own:1"), "sha256:own");
}

#[tokio::test]
async fn the_namespaces_build_is_not_copied_to_a_desktop_that_has_it() {
    let bench = bench();
    bench.build("other:1", "same").await;
    bench.publish("bob", &names::private("default", "own:1"), "same", true);
    assert_eq!(bench.runs_own("job").await, "sha256:same");
}

#[tokio::test]
async fn an_image_of_the_last_release_stays_with_the_namespaces_whose_workloads_name_it() {
    let bench = bench();
    bench.build("own:1", "own").await;
    let job = json!({"metadata": {"name": "nightly"}, "spec": {"jobTemplate": {"spec": {"template": {"spec": one("own:1")}}}}});
    bench.group.put("cronjobs", "ann", "nightly", job);
    bench.publish(NODE, "own:1", "own", true);
    bench.agent.builds.publish(&bench.engine).await;
    let current = |tag: &str| bench.group.view.read(|store| images::current(store, tag, "amd64"));
    assert_eq!(current(&names::private("ann", "own:1")).unwrap().build.id, "sha256:own");
    assert_eq!(current("own:1"), None);
    bench.keeps_from_default("own").await;
}

#[tokio::test(start_paused = true)]
async fn images_go_with_their_namespace_and_from_a_node_that_leaves() {
    let bench = bench();
    bench.build("own:1", "own").await;
    bench.group.put("namespaces", "", "ann", json!({"metadata": {"name": "ann"}}));
    let [anns, bens] = ["ann", "ben"].map(|namespace| names::private(namespace, "own:1"));
    for namespace in ["ann", "ben"] {
        bench.agent.enter_image(namespace, "own:1").await.unwrap();
    }
    let left = || [&anns, &bens, APP, "own:1"].map(|tag| bench.engine.state().images.contains_key(tag));
    tokio::time::sleep(Duration::from_secs(50)).await;
    assert_eq!(left(), [true; 4]);
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(left(), [true, false, true, true]);
    bench.agent.remove_cluster_images().await.unwrap();
    assert_eq!(left(), [false, false, false, true]);
}
