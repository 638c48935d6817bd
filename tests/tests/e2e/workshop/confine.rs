//! A guest protects its machine from an administrator of the cluster.

use super::{shows, through};
use crate::image_stores::{install_new_docker, switch_engine};
use anyhow::Result;
use gaggle_lab::bench::{Bench, Image, Up, on_bench};
use gaggle_lab::testing::kube::{SOON, pod_on};
use gaggle_tests::script::{Line, line, play, refused, without};
use serde_json::{Value, json};

/// Typed on the host. `guest.kubeconfig` leads to the guest's API.
const ON_THE_HOST: &[Line] = &[
    line(
        "kubectl describe pod scheduled",
        &["node(s) were confined, and the pod violates PodSecurity baseline"],
    ),
    line(
        "kubectl get pod bound -o jsonpath={.status}",
        &["Failed", "the node is confined", "Change the pod"],
    ),
    line("kubectl get pod private -o jsonpath={.status}", &["ErrImagePull", "gaggle image load"]),
    line("kubectl get pod shadowed web --no-headers | grep -c Running", &["2"]),
    line("kubectl expose pod web --type=NodePort --port=80", &[]),
    line("kubectl describe service web", &["confined nodes serve only its cluster IP"]),
    line("kubectl create ingress web --rule=/=web:80", &[]),
    line("kubectl describe ingress web", &["confined nodes do not serve Ingresses"]),
    line("kubectl get endpoints web", &[":80"]),
    line(
        "kubectl exec shadowed -- sh -c 'until timeout 2 wget -qO- web/hostname; do sleep 1; done'",
        &["web"],
    ),
    line(
        "kubectl exec web -- sh -c 'nc -w 5 $KUBERNETES_SERVICE_HOST $KUBERNETES_SERVICE_PORT < /dev/null'",
        &[],
    ),
    without("gaggle image ls", &["shadowed:1"], &["private:1"]),
    refused("gaggle image rm private:1", &["the cluster has no image"]),
    refused("gaggle resume --kubeconfig guest.kubeconfig", &["only from its own machine"]),
    refused("gaggle down --kubeconfig guest.kubeconfig", &["only from its own machine"]),
    refused("echo | gaggle image load - --kubeconfig guest.kubeconfig", &["only from its own machine"]),
];

/// Whether `web`'s node port answers on the guest, and whether `web` reaches the guest's own port 7475 and its owner's
/// container.
const NODE_PORT: &str =
    "curl -sS -m 5 $(cat guest):$(kubectl get service web -o jsonpath={..nodePort})/hostname";
const OWN_PORT: &str = "kubectl exec web -- sh -c \"nc -w 5 $(cat guest) 7475 < /dev/null\"";
const OWNERS_CONTAINER: &str = "kubectl exec web -- timeout 20 wget -qO- $(cat owners)/hostname";
const OWNERS_SERVER: &[Line] = &[
    line("docker run -d --name owners --hostname owners private:1 httpd -f -h /etc", &[]),
    line("docker inspect -f {{.NetworkSettings.Networks.bridge.IPAddress}} owners | tee owners", &["."]),
];

fn protects_its_machine(bench: &Bench) -> Result<()> {
    let [host, guest] = [1, 2].map(|index| bench.desktop(index));
    let image = |label: &str, names| bench.image(&Image { label: label.into(), ..Image::named(names) });
    guest.load_own(&image("owner's", &["private:1", "shadowed:1"])?)?;
    host.load(&image("cluster's", &["web:1"])?)?;
    host.load(&image("newer", &["shadowed:1"])?)?;
    host.start_daemon(&Up::default())?;
    guest.start_daemon(&through(host).arg("--guest"))?;
    shows(bench, host, 2, &json!({"guests": ["d2"]}))?;
    bench.each(|node| node.make_kubeconfig())?;
    let dir = host.dir();
    std::fs::copy(guest.kubeconfig_file(), dir.join("guest.kubeconfig"))?;
    std::fs::write(dir.join("guest"), guest.address().to_string())?;

    for (name, image) in [("web", "web:1"), ("private", "private:1"), ("shadowed", "shadowed:1")] {
        let mut pod: Value = serde_json::from_str(&pod_on(name, Some("d2"), image, "exec httpd -f -h /etc"))?;
        pod["spec"]["restartPolicy"] = json!("Always");
        host.apply(&pod.to_string())?;
    }
    for (name, node) in [("scheduled", None), ("bound", Some("d2"))] {
        let mut pod: Value = serde_json::from_str(&pod_on(name, Some("d2"), "web:1", "true"))?;
        pod["spec"]["volumes"] = json!([{"name": "owners", "hostPath": {"path": dir}}]);
        pod["spec"]["nodeName"] = json!(node);
        host.apply(&pod.to_string())?;
    }
    play(guest, &dir, OWNERS_SERVER)?;
    // From version 28 on, Docker itself drops packets from other networks to its bridge.
    let version = guest.docker("version -f {{.Server.Version}}")?.ok()?;
    let is_bridge_open = version.split('.').next().unwrap_or_default().parse::<u32>()? < 28;
    play(host, &dir, ON_THE_HOST)?;
    if is_bridge_open {
        play(host, &dir, &[refused(OWNERS_CONTAINER, &["refused"])])?;
    }
    play(host, &dir, &[refused(NODE_PORT, &["connect"]), refused(OWN_PORT, &["refused"])])?;
    let owners_own = [
        line("docker inspect -f {{.Id}} private:1 shadowed:1 | uniq -c", &[" 2 sha256:"]),
        line("gaggle resume --data-dir $HOME/../data", &["d2 follows"]),
    ];
    play(guest, &dir, &owners_own)?;

    host.kubectl("delete pod web private shadowed")?.ok()?;
    guest.stop_daemon()?;
    guest.start_daemon(&Up::bare().arg("--confine=false"))?;
    host.apply(&pod_on("web", Some("d2"), "web:1", "exec httpd -f -h /etc"))?;
    host.pod_in("scheduled", &["Succeeded"])?;
    let serves = line("kubectl get endpoints web", &[":80"]);
    play(host, &dir, &[serves, line(OWN_PORT, &[])])?;
    if is_bridge_open {
        play(host, &dir, &[line(OWNERS_CONTAINER, &["owners"])])?;
    }
    bench.wait_until(SOON, "the node port", || play(host, &dir, &[line(NODE_PORT, &["web"])]).map(Some))
}

#[test]
fn a_guest_protects_its_machine_until_its_owner_opts_out() {
    on_bench(2, protects_its_machine);
}

#[test]
fn full_a_guest_protects_its_machine_with_the_containerd_image_store() -> Result<()> {
    let new_docker = install_new_docker()?;
    on_bench(2, |bench| {
        bench.each(|node| switch_engine(node, &new_docker))?;
        protects_its_machine(bench)
    });
    Ok(())
}

#[test]
fn full_a_confined_host_leads_and_runs_map() {
    on_bench(1, |bench| {
        let host = bench.desktop(1);
        bench.up_with(&[1], &Up::default().arg("--confine"))?;
        host.make_kubeconfig()?;
        let lines = [
            line("docker save busybox:1.36 | gaggle image load - --data-dir data", &[]),
            line(
                "echo event > in.txt && gaggle map --image busybox:1.36 -o out in.txt -- cp {input} {output} && cat out/*",
                &["event"],
            ),
            line("kubectl run root --image=busybox:1.36 --privileged", &[]),
            line("kubectl describe pod root", &["1 node(s) were confined"]),
        ];
        play(host, &host.dir(), &lines)
    });
}
