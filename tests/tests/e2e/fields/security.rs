//! A workshop's namespace: a participant has `edit`, and Pod Security is enforced.

use super::status_says;
use anyhow::{Result, ensure};
use gaggle_lab::bench::{Desktop, eventually, poll_for_text};
use gaggle_lab::testing::kube::{SOON, deployment, pod};

const CONFINED: &str = include_str!("../../../pods/restricted.yaml");

pub(super) fn an_editor_gets_only_confined_pods(node: &Desktop) -> Result<()> {
    node.kubectl("label namespace default pod-security.kubernetes.io/enforce=restricted")?.ok()?;
    node.kubectl("create rolebinding ann --clusterrole=edit --user=ann")?.ok()?;
    let ann = |line: &str, input: &str| node.kubectl_with(&format!("--as=ann {line}"), input);

    let relabelled = ann("label namespace default pod-security.kubernetes.io/enforce-", "")?;
    ensure!(relabelled.stderr.contains("Forbidden"), "{relabelled}");
    let direct = ann("create -f -", &pod("plain", "true"))?;
    ensure!(!direct.success() && direct.stderr.contains("violates PodSecurity"), "{direct}");
    let indirect = ann("create -f -", &deployment("plain", 1))?;
    ensure!(indirect.success() && indirect.stderr.contains("would violate PodSecurity"), "{indirect}");
    poll_for_text(SOON, &["violates PodSecurity"], || {
        node.kubectl("get events --field-selector reason=FailedCreate")?.ok()
    })?;
    let as_root =
        CONFINED.replace("name: confined", "name: as-root").replace("runAsUser: 1000", "runAsUser: 0");
    ann("create -f -", &as_root)?.ok()?;
    status_says(node, "workflow", "as-root", "violates PodSecurity")?;
    ensure!(node.list("pods", "")?.is_empty(), "a pod was admitted");

    ann("create -f -", CONFINED)?.ok()?;
    status_says(node, "workflow", "confined", r#""value":"pinned""#)?;
    let sources =
        node.exec("docker inspect --format '{{json .Mounts}}' $(docker ps -aqf name=gaggle_main_)")?.ok()?;
    ensure!(sources.contains("/sub-paths/"), "not pinned: {sources}");
    eventually(SOON, "the pins to be detached", || {
        Ok(!node.exec("cat /proc/mounts")?.ok()?.contains("/sub-paths/"))
    })
}
