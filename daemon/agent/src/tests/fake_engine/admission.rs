//! What keeps a pod from its first start, and leaves a started one alone.

use super::{Bench, NODE, bench, one, reason};
use serde_json::{Value, json};

impl Bench {
    fn node(&self, memory: &str) {
        let status = json!({"allocatable": {"cpu": "4", "memory": memory, "pods": "9"},
            "conditions": [{"type": "Ready", "status": "True"}]});
        self.group.put("nodes", "", NODE, json!({"metadata": {"name": NODE, "uid": "n"}, "status": status}));
    }
}

fn requesting(memory: &str) -> Value {
    let mut spec = one("app:1");
    spec["containers"][0]["resources"] = json!({"requests": {"memory": memory}});
    spec
}

#[tokio::test]
async fn a_pod_with_a_node_name_must_fit_beside_the_others() {
    let bench = bench();
    bench.node("1Gi");
    let mut first = requesting("600Mi");
    let ports = json!([{"containerPort": 80, "hostPort": 80}]);
    first["containers"][0]["ports"] = ports.clone();
    bench.group.run("first", first).await;
    let (mut selective, mut publishing) = (one("app:1"), one("app:1"));
    selective["nodeSelector"] = json!({"room": "12"});
    publishing["containers"][0]["ports"] = ports;
    for (name, spec, why) in [
        ("big", requesting("600Mi"), "OutOfmemory"),
        ("selective", selective, "NodeAffinity"),
        ("port", publishing, "NodePorts"),
    ] {
        bench.group.pod(name, spec);
        assert_eq!(bench.group.until_phase(name, "Failed").await["reason"], why);
        assert_eq!(bench.starts(name), 0);
    }
    bench.group.run("small", requesting("400Mi")).await;
}

#[tokio::test]
async fn a_started_pod_survives_a_daemon_that_would_not_admit_it() {
    let mut bench = bench();
    bench.group.run("old", requesting("900Gi")).await;
    bench.agent.stop().await;
    bench.node("1Gi");
    let unconfinable = |pod: &mut Value| pod["spec"]["hostUsers"] = json!(false);
    bench.group.change("old", unconfinable);
    bench.group.pod("new", one("app:1"));
    bench.group.change("new", unconfinable);
    bench.restart();
    bench.group.until("new", "refused", |status| reason(status) == "CreateContainerConfigError").await;
    assert_eq!((bench.runs("old"), bench.starts("old"), bench.starts("new")), (true, 1, 0));
    bench.engine.exit(&bench.engine.ids("old", "main")[0], 1);
    bench.until_engine("its restart", |_| bench.starts("old") == 2).await;
}
