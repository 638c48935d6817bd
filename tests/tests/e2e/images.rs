//! Images: loaded on one desktop or pulled from a registry, run on any.

use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Image, LOGIN, on_bench, on_cluster, poll, poll_for_text};
use gaggle_lab::testing::kube::{SOON, pod_on};
use gaggle_tests::layers::enter;
use serde_json::Value;

/// The tag of an image that the administrator loads.
const SPECIAL: &str = "gaggle.internal/all/lab/special:1";

#[test]
fn an_image_that_one_desktop_has_runs_on_all() {
    on_cluster(3, |bench| {
        let (one, two, three) = (bench.desktop(1), bench.desktop(2), bench.desktop(3));
        let special =
            Image { label: "special".to_owned(), ..Image::named(&["lab/special:1", "untagged:latest"]) };
        let file = bench.image(&special)?;
        let said = one.gaggle(&format!("image load '{}'", file.display()))?.ok()?;
        ensure!(said.contains("lab/special:1"), "it says what it has loaded: {said}");

        three.apply(&pod_on("first", Some("d2"), "lab/special:1", "echo ran"))?;
        two.pod_in("first", &["Succeeded"])?;
        let id =
            |desktop: &Desktop| desktop.docker(&format!("image inspect -f '{{{{.Id}}}}' {SPECIAL}"))?.ok();
        ensure!(id(one)? == id(two)?, "another image of the same name");

        an_image_leaves_its_registry_once(bench)?;
        an_image_for_another_architecture_replaces_nothing(one)?;
        a_rebuilt_or_loaded_tag_runs_everywhere(bench)?;

        // Whoever has it can pass it on, under the names that it was asked for by.
        one.apply(&pod_on("other-name", Some("d2"), "untagged", "echo ran"))?;
        two.pod_in("other-name", &["Succeeded"])?;
        one.power_cut()?;
        three.run_pod(&pod_on("second", Some("d3"), "untagged", "echo ran"), "Succeeded")?;
        Ok(())
    });
}

/// Pushes an image that no node has. Its file `/noise` cannot be compressed.
pub(crate) fn publish(node: &Desktop, name: &str, mebibytes: u32) -> Result<()> {
    let steps = [
        format!(
            "run --name grow --network none busybox dd if=/dev/urandom of=/noise bs=1M count={mebibytes}"
        ),
        format!("commit grow {name}"),
        "rm grow".to_owned(),
        format!("push {name}"),
        format!("image rm {name}"),
    ];
    steps.iter().try_for_each(|step| node.docker(step)?.ok().map(drop))
}

fn an_image_leaves_its_registry_once(bench: &Bench) -> Result<()> {
    let registry = bench.registry()?;
    let one = bench.desktop(1);
    // Docker downloads a layer that it has, unless it has learnt that layer's digest from a push or a pull.
    let base = format!("{}/base:1", registry.address());
    let steps = [format!("tag busybox {base}"), format!("push {base}"), format!("image rm {base}")];
    // In turn: the registry can refuse a manifest while another client pushes the same blobs.
    for node in bench.desktops() {
        steps.iter().try_for_each(|step| node.docker(step)?.ok().map(drop))?;
    }
    bench.slow_gateway(8000)?;
    for (tag, policy) in [("fixed", "IfNotPresent"), ("latest", "Always")] {
        let name = format!("{}/{tag}:{tag}", registry.address());
        publish(one, &name, 2)?;
        let pods = bench.desktops().iter().map(|node| {
            let pod = pod_on(&format!("{tag}-{}", node.name()), Some(&node.name()), &name, "test -s /noise");
            serde_json::from_str(&pod.replace("IfNotPresent", policy))
        });
        let pods: Vec<Value> = pods.collect::<Result<_, _>>()?;
        one.apply(&serde_json::json!({"apiVersion": "v1", "kind": "List", "items": pods}).to_string())?;
        bench.each(|node| node.pod_in(&format!("{tag}-{}", node.name()), &["Succeeded"]).map(drop))?;
        // The configuration and the new layer. Each node has busybox.
        let mut sent = registry.blobs_sent();
        sent.retain(|path| path.contains(tag));
        ensure!(sent.len() == 2, "{policy}: {sent:?}");
        // Only the node that has pulled it knows its digest, and the others ask that node.
        let path = format!("/gaggle/v1/namespaces/default/image-builds?name={name}");
        bench.each(|node| {
            let digests = node.fetch(&path)?["digests"].take();
            let known = digests.as_object().and_then(|builds| builds.values().next()?[0].as_str());
            ensure!(known.is_some_and(|digest| digest.starts_with("sha256:")), "{digests}");
            Ok(())
        })?;
    }
    Ok(())
}

fn an_image_for_another_architecture_replaces_nothing(node: &Desktop) -> Result<()> {
    let [own, other] = if cfg!(target_arch = "x86_64") { ["amd64", "arm64"] } else { ["arm64", "amd64"] };
    let load = |name: &str| {
        node.exec(&format!(
            r#"set -e; cd "$(mktemp -d -p ~)"; tar -cf layer.tar -T /dev/null; layer=$(sha256sum layer.tar | cut -c-64)
            echo '{{"architecture": "{other}", "os": "linux", "rootfs": {{"type": "layers", "diff_ids": ["sha256:'$layer'"]}}}}' > c.json
            echo '[{{"Config": "c.json", "RepoTags": ["{name}"], "Layers": ["layer.tar"]}}]' > manifest.json
            tar -cf '{}/foreign.tar' *"#,
            node.dir().display()
        ))?
        .ok()?;
        node.gaggle(&format!("image load '{}/foreign.tar'", node.dir().display()))
    };
    let id = || node.docker(&format!("image inspect -f '{{{{.Id}}}}' {SPECIAL}"))?.ok();
    let before = id()?;
    let refusal = load("lab/special:1")?.refused()?;
    ensure!(refusal.contains(own) && refusal.contains(other) && id()? == before, "{refusal}");
    let loaded = load("mac:1")?;
    ensure!(loaded.success() && loaded.stderr.contains(own) && loaded.stderr.contains(other), "{loaded}");
    Ok(())
}

#[test]
fn full_a_pod_waits_with_the_reason_until_its_image_has_the_architecture() {
    on_cluster(1, |bench| {
        let node = bench.desktop(1);
        node.load(&bench.image(&Image::named(&["lab/special:1"]))?)?;
        an_image_for_another_architecture_replaces_nothing(node)?;
        node.apply(&pod_on("foreign", None, "mac:1", "true"))?;
        bench.wait_until(SOON, "the reason", || {
            let status = node.get("pod", "foreign")?["status"].take();
            let text = status.to_string();
            ensure!(
                status["phase"] == "Pending" && text.contains("no build for this node's architecture"),
                "{text}"
            );
            Ok(Some(()))
        })?;
        let native = bench.image(&Image { label: "native".into(), ..Image::named(&["mac:1"]) })?;
        node.gaggle(&format!("image load '{}'", native.display()))?.ok()?;
        node.pod_in("foreign", &["Succeeded"]).map(drop)
    });
}

/// The first node's data port is blocked, so its images travel over libp2p.
fn a_rebuilt_or_loaded_tag_runs_everywhere(bench: &Bench) -> Result<()> {
    let (one, two) = (bench.desktop(1), bench.desktop(2));
    let fell_back = |desktop: &Desktop| desktop.daemon_log().contains("cannot reach a node's data port");
    ensure!(!fell_back(two), "the data port was not used");
    one.exec("iptables -w -I INPUT -p tcp --dport 7475 -j DROP")?.ok()?;
    let build = |desktop: &Desktop, version: &str| {
        desktop.docker(&format!("create --name {version} busybox"))?.ok()?;
        let id = desktop.docker(&format!("commit -c 'ENV VERSION={version}' {version} ana:1"))?.ok()?;
        enter(desktop, "ana:1").map(|()| id)
    };
    let runs = |desktop: &Desktop, round: &str, version: &str| {
        let node = desktop.name();
        let name = format!("{round}-{node}");
        // The third node has built nothing, so it takes the namespace's build.
        bench.desktop(3).apply(&pod_on(
            &name,
            Some(&node),
            "ana:1",
            &format!("test $VERSION = {version}"),
        ))?;
        desktop.pod_in(&name, &["Succeeded"]).map(drop)
    };
    let runs_everywhere = |round: &str, version: &str| bench.each(|desktop| runs(desktop, round, version));
    build(one, "old")?;
    // Alone, or it could get the image from the third node.
    runs(two, "built", "old")?;
    ensure!(fell_back(two), "a blocked data port is not reported");
    bench.each_of(&[1, 3], |desktop| runs(desktop, "built", "old"))?;
    let saved = one.dir().join("old.tar");
    one.docker(&format!("save -o '{}' ana:1", saved.display()))?.ok()?;

    let id = build(two, "new")?;
    poll(SOON, "both builds to be listed", || {
        let listed = one.gaggle("image ls")?.ok()?;
        let has_row =
            |cells: [&str; 3]| listed.lines().any(|row| cells.iter().all(|cell| row.contains(cell)));
        ensure!(
            has_row([" d2 ", &id[7..19], "current"]) && has_row(["ana:1", "d1,d3", "outdated"]),
            "{listed}"
        );
        Ok(Some(()))
    })?;
    runs_everywhere("rebuilt", "new")?;
    one.gaggle(&format!("image load '{}'", saved.display()))?.ok()?;
    runs_everywhere("loaded", "old")?;
    let own = two.docker("image inspect -f '{{.Id}}' ana:1")?.ok()?;
    ensure!(own == id, "the second desktop's tag has moved from {id} to {own}");
    Ok(())
}

#[test]
fn full_a_busy_holder_is_waited_for() {
    on_cluster(3, |bench| {
        let one = bench.desktop(1);
        let names = ["a:1", "b:1", "c:1"];
        one.gaggle(&format!("image load '{}'", bench.image(&Image::named(&names))?.display()))?.ok()?;
        // Six transfers, more than a node sends at once, each lasting several seconds.
        one.exec("tc qdisc add dev eth0 root tbf rate 4mbit burst 16kb latency 50ms")?.ok()?;
        let pods: Vec<_> = names
            .iter()
            .flat_map(|image| ["d2", "d3"].map(|node| (format!("{}-{node}", &image[..1]), node, image)))
            .collect();
        for (name, node, image) in &pods {
            one.apply(&pod_on(name, Some(node), image, "true"))?;
        }
        for (name, ..) in &pods {
            one.pod_in(name, &["Succeeded"])?;
            let told = events(one, name)?;
            ensure!(!told.iter().any(|(reason, _)| reason == "Failed"), "{told:?}");
        }
        Ok(())
    });
}

#[test]
fn full_a_node_pulls_when_the_one_that_it_waits_for_is_lost() {
    on_bench(3, |bench| {
        let registry = bench.registry()?;
        let name = format!("{}/tool:1", registry.address());
        let one = bench.desktop(1);
        publish(one, &name, 16)?;
        bench.up()?;
        // The pull would take minutes.
        bench.slow_gateway(500)?;
        let pulling = format!("Pulling image \"{name}\"");
        // Only the first receives bytes.
        for (node, sign) in [("d2", format!("{pulling}: ")), ("d3", pulling)] {
            one.apply(&pod_on(node, Some(node), &name, "test -s /noise"))?;
            poll_for_text(SOON, &[sign.as_str()], || {
                one.kubectl(&format!("get events --field-selector involvedObject.name={node}"))?.ok()
            })?;
        }
        bench.desktop(2).power_cut()?;
        bench.slow_gateway(1_000_000)?;
        one.pod_in("d3", &["Succeeded"]).map(drop)
    });
}

#[test]
fn full_a_slow_registry_shows_progress_and_a_private_one_gets_credentials() {
    on_bench(3, |bench| {
        let registry = bench.registry()?;
        let name = format!("{}/tool:1", registry.address());
        let (one, two, three) = (bench.desktop(1), bench.desktop(2), bench.desktop(3));
        publish(one, &name, 8)?;
        let id = |desktop: &Desktop| desktop.docker(&format!("image inspect -f '{{{{.Id}}}}' {name}"))?.ok();
        for desktop in bench.desktops() {
            ensure!(id(desktop).is_err(), "{} has {name} already", desktop.name());
        }
        bench.up()?;

        // 8 MB take 16 s so: somebody who waits for that long is told how it goes.
        bench.slow_gateway(4000)?;
        one.run_pod(&pod_on("first", Some("d2"), &name, "sleep 100000"), "Running")?;
        let told = events(one, "first")?;
        let begins = |reason: &str, start: &str| {
            told.iter().any(|(told, message)| told == reason && message.starts_with(start))
        };
        ensure!(told.contains(&("Pulling".to_owned(), format!("Pulling image \"{name}\""))), "{told:?}");
        ensure!(begins("Pulling", &format!("Pulling image \"{name}\": ")), "no progress in {told:?}");
        ensure!(begins("Pulled", &format!("Successfully pulled image \"{name}\" in ")), "{told:?}");
        ensure!(told.iter().any(|(_, message)| message.contains("Image size: ")), "{told:?}");
        ensure!(!told.iter().any(|(reason, _)| reason == "Failed"), "{told:?}");

        drop(registry);
        one.run_pod(&pod_on("second", Some("d3"), &name, "sleep 100000"), "Running")?;
        ensure!(id(two)? == id(three)?, "another image of the same name");
        let told = events(one, "second")?;
        ensure!(
            told.iter()
                .any(|(reason, message)| reason == "Pulled" && message.contains("came from another node")),
            "{told:?}"
        );

        // An image pinned by digest comes from a peer too, although Docker exports it without a name.
        let pinned = two.docker(&format!("image inspect -f '{{{{index .RepoDigests 0}}}}' {name}"))?.ok()?;
        one.run_pod(&pod_on("pinned", Some("d3"), pinned.trim(), "true"), "Succeeded")?;

        // The registry is back, and asks for a password, which the namespace's ServiceAccount has.
        bench.slow_gateway(1_000_000)?;
        let _registry = bench.registry_with_password()?;
        let (user, password) = LOGIN;
        let server = name.split('/').next().unwrap_or_default();
        one.kubectl(&format!(
            "create secret docker-registry regcred --docker-server={server} --docker-username={user} \
                 --docker-password={password}"
        ))?
        .ok()?;
        let patch = r#"{"imagePullSecrets": [{"name": "regcred"}]}"#;
        one.kubectl(&format!("patch serviceaccount default -p '{patch}'"))?.ok()?;
        let always = pod_on("third", Some("d1"), &name, "sleep 100000").replace("IfNotPresent", "Always");
        let third = one.run_pod(&always, "Running")?;
        ensure!(third["spec"]["imagePullSecrets"][0]["name"] == "regcred", "{}", third["spec"]);
        let told = events(one, "third")?;
        ensure!(told.iter().any(|(_, message)| message.starts_with("Successfully pulled")), "{told:?}");
        Ok(())
    });
}

/// The reasons and messages of a pod's events, once they tell that it has started.
fn events(desktop: &Desktop, pod: &str) -> Result<Vec<(String, String)>> {
    poll(SOON, &format!("the events of {pod}"), || {
        let events = desktop.list("events", &format!("--field-selector involvedObject.name={pod}"))?;
        let text = |event: &Value, field: &str| event[field].as_str().unwrap_or_default().to_owned();
        let told: Vec<_> =
            events.iter().map(|event| (text(event, "reason"), text(event, "message"))).collect();
        ensure!(told.iter().any(|(reason, _)| reason == "Started"), "{told:?}");
        Ok(Some(told))
    })
}

#[test]
fn full_an_image_that_nobody_has_is_said_so() {
    on_cluster(2, |bench| {
        let desktop = bench.desktop(1);
        desktop.apply(&pod_on("lost", None, "registry.invalid/none:1", "true"))?;
        poll(SOON, "the pod to say that it lacks its image", || {
            let pod = desktop.get("pod", "lost")?;
            let reason = pod["status"]["containerStatuses"][0]["state"]["waiting"]["reason"].clone();
            ensure!(reason == "ErrImagePull" || reason == "ImagePullBackOff", "{}", pod["status"]);
            let described = desktop.kubectl("describe pod lost")?.ok()?;
            ensure!(
                described.contains("registry.invalid/none:1") && described.contains("Failed"),
                "{described}"
            );
            Ok(Some(()))
        })?;
        // Once somebody has it, the pod needs no further help.
        let file = bench.image(&Image::named(&["registry.invalid/none:1"]))?;
        bench.desktop(2).gaggle(&format!("image load '{}'", file.display()))?.ok()?;
        desktop.pod_in("lost", &["Succeeded"])?;
        Ok(())
    });
}

pub(crate) fn what_is_no_image_is_refused(bench: &Bench) -> Result<()> {
    let desktop = bench.desktop(1);
    for file in ["/etc/passwd", "/no/such/file", "/etc"] {
        let said = desktop.gaggle(&format!("image load {file}"))?.refused()?;
        ensure!(said.contains(file) && !said.contains("panicked"), "the error must name {file}: {said}");
    }
    Ok(())
}
