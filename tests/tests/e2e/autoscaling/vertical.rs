//! The sizes of pods: caps, resizes, the VerticalPodAutoscaler, and what was used.

use super::{hold, job, shows, sized_deployment, sized_pod};
use crate::scenario::{self, Scenario, scenarios};
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Up, on_bench, poll_for_text};
use gaggle_lab::testing::kube::SOON;
use serde_json::{Value, json};

#[test]
fn pods_are_capped_resized_preempted_and_accounted() {
    const ALL: &[Scenario] = scenarios![
        a_resize_reaches_the_cgroup,
        priority_preempts,
        use_is_accounted,
        an_oom_kill_gets_more_memory
    ];
    on_bench(1, |bench| {
        bench.up_with(&[1], &Up::default().arg("--cpu=1").arg("--memory=1Gi"))?;
        // The weight, the quota and the memory of the cgroup above all pods, on cgroup v1 or v2.
        let parent = "cd /sys/fs/cgroup; cat cpu/gaggle_*/cpu.shares cpu/gaggle_*/cpu.cfs_quota_us memory/gaggle_*/memory.limit_in_bytes \
                      2> /dev/null || cat gaggle_*/cpu.weight gaggle_*/cpu.max gaggle_*/memory.max";
        let parent = bench.desktop(1).exec(parent)?.ok()?;
        ensure!(
            ["51\n100000\n1073741824\n", "5\n100000 100000\n1073741824\n"].contains(&parent.as_str()),
            "{parent}"
        );
        ALL.iter().try_for_each(|one| scenario::run(bench, *one))
    });
}

fn resize(node: &Desktop, pod: &str, resources: Value) -> Result<gaggle_lab::bench::Outcome> {
    let patch = json!({"spec": {"containers": [{"name": "main", "resources": resources}]}});
    node.kubectl(&format!("patch pod {pod} --subresource resize -p '{patch}'"))
}

fn a_resize_reaches_the_cgroup(bench: &Bench) -> Result<()> {
    let node = bench.desktop(1);
    let size = |cpu: &str, memory: &str| json!({"requests": {"cpu": "100m"}, "limits": {"cpu": cpu, "memory": memory}});
    // Its limit is above the node's cap.
    node.apply(&sized_pod("grows", "sleep 1000", size("2", "64Mi"))?.to_string())?;
    let mut restarts =
        sized_pod("restarts", "sleep 1000", json!({"requests": {"cpu": "500m", "memory": "10Mi"}}))?;
    restarts["spec"]["restartPolicy"] = "Always".into();
    restarts["spec"]["containers"][0]["resizePolicy"] =
        json!([{"resourceName": "memory", "restartPolicy": "RestartContainer"}]);
    node.apply(&restarts.to_string())?;
    let container = |pod: &Value| pod["status"]["containerStatuses"][0].clone();
    let before = container(&node.pod_in("grows", &["Running"])?);
    node.pod_in("restarts", &["Running"])?;
    let id =
        before["containerID"].as_str().and_then(|id| id.strip_prefix("docker://")).context("no container")?;
    let parent = node.docker(&format!("inspect -f '{{{{.HostConfig.CgroupParent}}}}' {id}"))?.ok()?;
    ensure!(parent.starts_with("/gaggle_"), "it is outside the cap, in {parent:?}");

    resize(node, "grows", size("300m", "128Mi"))?.ok()?;
    shows(
        node,
        "get pod grows -o jsonpath='{.status.containerStatuses[0].resources.limits}'",
        &["300m", "128Mi"],
    )?;
    let read =
        "cd /sys/fs/cgroup; cat cpu/cpu.cfs_quota_us memory/memory.limit_in_bytes || cat cpu.max memory.max";
    let limits = node.kubectl(&format!("exec grows -- sh -c '{read}'"))?.ok()?;
    ensure!(limits.starts_with("30000") && limits.ends_with("\n134217728\n"), "{limits}");
    let after = container(&node.get("pod", "grows")?);
    ensure!(after["containerID"] == before["containerID"] && after["restartCount"] == 0, "{after}");

    for (resources, why) in [
        (json!({"requests": {"cpu": "300m", "memory": "128Mi"}}), "QOS Class may not change"),
        (json!({"limits": {"cpu": null}}), "cannot be removed"),
        (json!({"requests": {"cpu": "400m"}}), "less than or equal to cpu limit"),
        (json!({"limits": {"ephemeral-storage": "1Gi"}}), "only cpu and memory"),
        (json!({"requests": {"cpu": "3"}, "limits": {"cpu": "4"}}), "node d1 offers only 1 of cpu"),
    ] {
        let refusal = resize(node, "grows", resources)?.refused()?;
        ensure!(refusal.contains(why), "{refusal}");
    }
    resize(node, "restarts", json!({"requests": {"memory": "20Mi"}}))?.ok()?;
    let restarted = "get pod restarts -o jsonpath='{range .status.containerStatuses[0]}{.restartCount} {.ready} {.resources}{end}'";
    shows(node, restarted, &["1 true", "20Mi"])?;
    resize(node, "grows", json!({"requests": {"cpu": "600m"}, "limits": {"cpu": "700m"}}))?.ok()?;
    shows(node, "get pod grows -o jsonpath='{.status.conditions}'", &["PodResizePending", "Deferred"])?;
    node.kubectl("delete pod restarts")?.ok()?;
    shows(node, "get pod grows -o jsonpath='{.status.containerStatuses[0].allocatedResources}'", &["600m"])
}

fn priority_preempts(bench: &Bench) -> Result<()> {
    let node = bench.desktop(1);
    let most = json!({"requests": {"cpu": "600m"}});

    node.apply(&job(&sized_pod("patient", "sleep 1000", most.clone())?, 1, 1))?;
    node.replicas("patient", 1, SOON)?;
    node.kubectl("create priorityclass urgent --value 10")?.ok()?;
    let mut urgent = sized_pod("urgent", "true", most)?;
    urgent["spec"]["priorityClassName"] = "urgent".into();
    node.run_pod(&urgent.to_string(), "Succeeded")?;
    shows(node, "get events", &["Preempted by pod default/urgent on node d1"])?;
    // With backoffLimit 0, the Job goes on only if that was no failure.
    node.replicas("patient", 1, SOON).map(drop)
}

fn use_is_accounted(bench: &Bench) -> Result<()> {
    let node = bench.desktop(1);
    let work = format!("{} & head -c 100000000 /dev/zero | sha256sum; sleep 4", hold(50));
    let pod = sized_pod("measured", &work, json!({"requests": {"cpu": "200m", "memory": "300Mi"}}))?;
    node.apply(&job(&pod, 1, 1))?;
    let template = json!({"name": "skim", "container": pod["spec"]["containers"][0]});
    let workflow = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Workflow", "metadata": {"name": "flow"},
        "spec": {"entrypoint": "skim", "templates": [template]}});
    node.apply(&workflow.to_string())?;
    node.kubectl("wait job/measured --for condition=Complete --timeout 100s")?.ok()?;
    node.gaggle("workflow wait flow")?.ok()?;
    for (command, container) in [("describe job measured", "main"), ("workflow get flow", "skim/main")] {
        let shown = node.gaggle(command)?.ok()?;
        let row = shown
            .split("PEAK MEMORY")
            .nth(1)
            .and_then(|table| table.lines().nth(1))
            .with_context(|| shown.clone())?;
        let [name, _, "200m", peak, "300Mi"] = row.split_whitespace().collect::<Vec<_>>()[..] else {
            anyhow::bail!("{shown}")
        };
        ensure!(
            name == container && (50..60).contains(&peak.trim_end_matches("Mi").parse::<u32>()?),
            "{shown}"
        );
    }
    node.stop_daemon()?;
    node.restart_daemon()?;
    bench.assembled(&[1])?;
    let usage = node.gaggle("usage --by workflow --cpu-price 3600 -o json")?.json()?;
    let flow = usage["items"].as_array().into_iter().flatten().find(|item| item["owner"] == "workflow/flow");
    let [hours, memory, cost] =
        ["coreHours", "gibHours", "cost"].map(|field| flow.and_then(|it| it[field].as_f64()).unwrap_or(0.0));
    ensure!((0.05..30.0).contains(&cost) && (cost - hours * 3600.0).abs() < 1e-6 && memory > 0.0, "{usage}");
    let table = node.gaggle("usage -n default --requested --memory-price 1")?.ok()?;
    ensure!(
        table.starts_with("NAMESPACE") && table.contains("COST") && table.contains("\ndefault "),
        "{table}"
    );
    ensure!(node.gaggle("usage --cpu-price 0,03")?.refused()?.contains("decimal point"));
    node.gaggle("workflow delete flow")?.ok().map(drop)
}

fn an_oom_kill_gets_more_memory(bench: &Bench) -> Result<()> {
    let node = bench.desktop(1);
    let mut hungry =
        sized_deployment("hungry", 1, json!({"requests": {"cpu": "30m"}, "limits": {"memory": "32Mi"}}))?;
    let fill = "exec dd if=/dev/zero of=/dev/null bs=80M";
    hungry["spec"]["template"]["spec"]["containers"][0]["command"] = json!(["sh", "-c", fill]);
    node.apply(&hungry.to_string())?;
    let autoscaler = |name: &str, policy: Value, update: Value| {
        let spec = json!({"targetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": name},
            "updatePolicy": update, "resourcePolicy": {"containerPolicies": [policy]}});
        json!({"apiVersion": "autoscaling.k8s.io/v1", "kind": "VerticalPodAutoscaler", "metadata": {"name": name}, "spec": spec}).to_string()
    };
    for (policy, mode, why) in [
        (
            json!({"containerName": "*", "minAllowed": {"cpu": 2}, "maxAllowed": {"cpu": "1"}}),
            "Off",
            "not less than minAllowed",
        ),
        (json!({"containerName": "*", "minAllowed": {"memory": "lots"}}), "Off", "minAllowed[memory]"),
        (json!({"containerName": "*"}), "Sometimes", "InPlaceOrRecreate"),
    ] {
        let refusal = node
            .kubectl_with("apply -f -", &autoscaler("bad", policy, json!({"updateMode": mode})))?
            .refused()?;
        ensure!(refusal.contains(why), "{refusal}");
    }
    node.apply(&autoscaler(
        "hungry",
        json!({"containerName": "*", "maxAllowed": {"cpu": "100m"}}),
        json!({}),
    ))?;
    // Pods without requests cannot be resized in place.
    node.apply(&sized_deployment("bare", 2, json!({}))?.to_string())?;
    // A first sample includes the CPU that starting a container takes, which may be more than the minimum.
    let bounds = json!({"containerName": "*", "minAllowed": {"cpu": 0.05}, "maxAllowed": {"cpu": "50m"}});
    node.apply(&autoscaler("bare", bounds, json!({})))?;

    shows(node, "get events", &["InPlaceResizedByVPA"])?;
    let resized = "get pods -l app=hungry -o jsonpath='{range .items[0].status.containerStatuses[0]}{.ready} {.resources}{end}'";
    shows(node, resized, &["true", r#""limits":{"memory":"1"#])?;
    shows(node, "get pods -l app=bare -o jsonpath='{.items[*].status.qosClass}'", &["Burstable Burstable"])?;
    poll_for_text(SOON, &[" 50m "], || node.gaggle("get vpa bare")?.ok())
}
