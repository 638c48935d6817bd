//! Images that grow by a layer, and the bytes that a node receives for them.

use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Desktop, poll};
use gaggle_lab::testing::kube::{SOON, pod_on};
use gaggle_sched::images::names;
use std::time::Duration;

/// Enough for an image of some gigabytes.
const WITHIN: Duration = Duration::from_secs(900);

/// Makes `image` from `base` and a file `/NAME` that cannot be compressed, and [enters](enter) it.
pub fn add_layer(node: &Desktop, base: &str, image: &str, name: &str, kilobytes: u32) -> Result<()> {
    let fill = format!("dd if=/dev/urandom of=/{name} bs=1000 count={kilobytes}");
    let script = format!(
        "docker run --name grow --network none {base} {fill} && docker commit grow {image} && docker rm grow"
    );
    let outcome = node.start(&script)?.wait(WITHIN)?;
    outcome.with_context(|| format!("{image} was not made in time"))?.ok()?;
    enter(node, image)
}

/// Names the node's own build of an image there, which makes it that of the namespace `default`.
pub fn enter(node: &Desktop, image: &str) -> Result<()> {
    node.fetch(&format!("/gaggle/v1/namespaces/default/image-builds?name={image}")).map(drop)
}

/// Runs a pod on `node` that needs the file `/NAME` of `image`, of which another node has a newer build. Returns all
/// bytes that arrived at the node's interface meanwhile. The pod names the cluster's tag, so that a build of this node's
/// own does not enter.
pub fn bytes_to_run(node: &Desktop, image: &str, name: &str) -> Result<u64> {
    let received = || -> Result<u64> {
        let link = node.exec("ip -json -statistics link show eth0")?.json()?;
        link[0]["stats64"]["rx"]["bytes"].as_u64().with_context(|| format!("no counter in {link}"))
    };
    poll(SOON, "the node to hear of the new build", || {
        let listed = node.gaggle("image ls")?.ok()?;
        let is_current = |row: &str| match Vec::from_iter(row.split_whitespace())[..] {
            [name, nodes, .., "current", _] => {
                name == image && nodes.split(',').any(|one| one == node.name())
            }
            _ => false,
        };
        ensure!(!listed.lines().any(is_current), "{listed}");
        Ok(Some(()))
    })?;
    let pod_name = format!("{name}-{}", node.name());
    let before = received()?;
    node.apply(&pod_on(
        &pod_name,
        Some(&node.name()),
        &names::private("default", image),
        &format!("test -s /{name}"),
    ))?;
    let status = poll(WITHIN, &format!("{pod_name} to end"), || {
        let status = node.get("pod", &pod_name)?["status"].take();
        let has_ended = status["phase"] == "Succeeded"
            || status["phase"] == "Failed"
            || status.to_string().contains("ErrImagePull");
        Ok(has_ended.then_some(status))
    })?;
    ensure!(status["phase"] == "Succeeded", "{pod_name}: {status}");
    Ok(received()? - before)
}
