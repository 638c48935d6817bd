//! The Dask example, the lesson's file server, and the Kubernetes documentation's Service.

use super::{CURL, lan_shows, pod_shows, shows};
use anyhow::ensure;
use gaggle_lab::bench::{Image, on_bench};
use gaggle_lab::testing::kube::{SOON, node_of};
use gaggle_tests::corpus;
use std::collections::BTreeSet;
use std::path::Path;

#[test]
fn full_dask_workers_find_their_scheduler_by_name() {
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/dask");
    let scratch = Path::new(env!("CARGO_TARGET_TMPDIR")).join("dask");
    assert!(std::process::Command::new(example.join("prepare")).arg(&scratch).status().unwrap().success());
    on_bench(3, |bench| {
        let one = bench.desktop(1);
        bench.each(|node| node.load(&scratch.join("image.tar")))?;
        bench.up()?;
        one.apply(&std::fs::read_to_string(example.join("dask.yaml"))?)?;
        let workers = one.replicas("dask-worker", 3, SOON)?;
        ensure!(workers.iter().map(node_of).collect::<BTreeSet<_>>().len() == 3);
        one.kubectl("wait job/dask-sum --for=condition=Complete --timeout=100s")?.ok()?;
        shows(&["sum 332833500 from 3 workers"], || one.kubectl("logs job/dask-sum")?.ok())
    });
}

#[test]
#[ignore = "needs GAGGLE_CORPUS"]
fn full_the_lessons_file_server_serves_the_lan() {
    let manifests = corpus::find("lesson").expect("corpus not found: set GAGGLE_CORPUS").join("manifests");
    on_bench(2, |bench| {
        let command = ["httpd", "-f", "-h", "/usr/share/nginx/html"].map(str::to_owned).to_vec();
        bench.load(&Image { command, ..Image::web() })?;
        bench.up()?;
        let one = bench.desktop(1);
        one.apply(
            "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: nfs-1}, \
             spec: {accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}}",
        )?;
        one.kubectl("create configmap basic-config")?.ok()?;
        let deployment =
            manifests.join("workshop2023-lesson-introcloud__GKE__deployment-http-fileserver.yaml");
        one.apply(&std::fs::read_to_string(deployment)?)?;
        one.kubectl("expose deployment http-fileserver --type LoadBalancer --port 80 --target-port 80")?
            .ok()?;
        one.kubectl("rollout status deployment http-fileserver")?.ok()?;
        let plot = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/skim.png");
        one.gaggle(&format!("volume put '{plot}' nfs-1:"))?.ok()?;
        let digest = one.exec(&format!("sha256sum < '{plot}'"))?.ok()?;
        for index in 0..2 {
            let address =
                one.field("service", "http-fileserver", &format!("/status/loadBalancer/ingress/{index}/ip"))?;
            lan_shows(bench, &format!("{CURL} {address}/skim.png | sha256sum"), &[&digest])?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "needs GAGGLE_CORPUS"]
fn full_the_kubernetes_documentations_service_works() {
    let examples = corpus::find("k8s").expect("corpus not found: set GAGGLE_CORPUS").join("examples");
    on_bench(2, |bench| {
        bench.load(&Image::web())?;
        bench.up()?;
        let one = bench.desktop(1);
        let apply = |file: &str| one.apply(&std::fs::read_to_string(examples.join(file))?);
        apply("service/networking/run-my-nginx.yaml")?;
        apply("service/networking/nginx-svc.yaml")?;
        one.kubectl("rollout status deployment my-nginx")?.ok()?;
        let servers = one.list("pods", "-l run=my-nginx")?;
        let nodes: BTreeSet<_> = servers.iter().map(node_of).collect();
        ensure!(nodes.len() == 2, "{nodes:?}");
        apply("admin/dns/busybox.yaml")?;
        pod_shows(bench, "busybox", "nslookup kubernetes.default.svc.cluster.local", &["10.96.0.1\n"])?;
        let fetch = "for host in my-nginx my-nginx.default $MY_NGINX_SERVICE_HOST; do wget -qO- $host/etc/hostname; done";
        let names: Vec<_> = servers.iter().filter_map(|pod| pod["metadata"]["name"].as_str()).collect();
        pod_shows(bench, "busybox", fetch, &names)
    });
}
