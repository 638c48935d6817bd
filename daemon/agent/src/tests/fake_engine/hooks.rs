//! What containers want done after their start and before their end.

use super::*;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

fn exec(command: &str) -> Value {
    json!({"exec": {"command": [command]}})
}

fn with(hooks: Value) -> Value {
    let mut spec = one("app:1");
    spec["containers"][0]["lifecycle"] = hooks;
    spec
}

impl Bench {
    async fn until_called(&self, call: &str) {
        self.until_engine(call, |engine| engine.state().calls.iter().any(|made| made == call)).await;
    }
}

#[tokio::test]
async fn a_halt_stops_pods_gracefully_and_the_next_agent_restarts_only_services() {
    let mut bench = bench();
    for (name, policy) in [("service", "Always"), ("work", "Never")] {
        let mut spec = with(json!({"preStop": exec("save")}));
        spec["restartPolicy"] = json!(policy);
        bench.group.run(name, spec).await;
    }
    within("the halt", bench.agent.halt()).await;
    bench.agent.stop().await;
    for name in ["service", "work"] {
        let saved = format!("exec {} save", bench.engine.ids(name, "main")[0]);
        assert!(bench.engine.state().calls.contains(&saved), "{name}");
        assert_eq!((bench.runs(name), bench.starts(name)), (false, 1), "{name}");
    }
    bench.restart();
    assert_eq!(bench.group.until_phase("work", "Failed").await["reason"], "Terminated");
    bench.until_engine("the service to start again", |_| bench.runs("service")).await;
    bench.agent.stop().await;
}

#[tokio::test]
async fn a_halt_waits_for_a_silent_engine_while_pods_run() {
    let bench = bench();
    bench.group.run("web", with(json!({"preStop": exec("save")}))).await;
    let silence = async || {
        bench.engine.state().silent = true;
        within("the problem", bench.agent.engine().wait_for(|state| state.problem.is_some())).await.unwrap();
    };
    silence().await;
    let early = tokio::time::timeout(Duration::from_millis(300), bench.agent.halt()).await;
    assert!(early.is_err(), "the halt skipped a running pod");

    bench.engine.state().silent = false;
    within("the halt", bench.agent.halt()).await;
    let saved = format!("exec {} save", bench.engine.ids("web", "main")[0]);
    assert!(bench.engine.state().calls.contains(&saved));
    assert!(!bench.runs("web"));

    silence().await;
    within("a halt with nothing to stop", bench.agent.halt()).await;
    bench.agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_halt_gives_up_on_an_engine_that_stays_silent() {
    let bench = bench();
    bench.group.run("web", one("app:1")).await;
    bench.engine.state().silent = true;
    within("the problem", bench.agent.engine().wait_for(|state| state.problem.is_some())).await.unwrap();
    tokio::time::timeout(Duration::from_secs(90), bench.agent.halt()).await.expect("the halt never ends");
    assert!(bench.runs("web"));
    bench.agent.stop().await;
}

#[tokio::test]
async fn a_container_runs_when_its_post_start_hook_is_over_and_the_next_one_waits_for_it() {
    let bench = bench();
    bench.engine.state().lasting.push("warm-up".into());
    let mut spec = with(json!({"postStart": exec("warm-up")}));
    spec["containers"][0]["readinessProbe"] = exec("is-ready");
    spec["containers"].as_array_mut().unwrap().push(json!({"name": "next", "image": "app:1"}));
    bench.group.pod("web", spec);
    bench.until_engine("the container", |engine| engine.ids("web", "main").len() == 1).await;
    let id = bench.engine.ids("web", "main").remove(0);
    bench.until_called(&format!("exec {id} warm-up")).await;
    // A later pod runs, so the loop has seen everything by then.
    bench.group.run("fence", one("app:1")).await;
    let status = bench.group.object("web").unwrap().value()["status"].clone();
    assert_eq!(status["phase"], "Pending");
    assert_eq!(reason(&status), "ContainerCreating");
    assert!(bench.engine.ids("web", "next").is_empty());
    assert!(!bench.engine.state().calls.contains(&format!("exec {id} is-ready")), "nobody asks it yet");
    bench.engine.state().lasting.clear();
    let status = bench.group.until_phase("web", "Running").await;
    assert!(status["containerStatuses"][0]["state"]["running"].is_object(), "{status}");
    bench.until_called(&format!("exec {id} is-ready")).await;
    assert_eq!(bench.starts("web"), 1);
    bench.agent.stop().await;
}

#[tokio::test]
async fn a_post_start_hook_is_run_though_the_engine_went_before_it_answered_the_start() {
    let bench = bench();
    bench.engine.state().goes_at_start = Some("_main_web_".into());
    bench.group.pod("web", with(json!({"postStart": exec("warm-up")})));
    bench.until_engine("it to go", |engine| engine.state().away).await;
    bench.engine.bring_back();
    let id = bench.engine.ids("web", "main").remove(0);
    bench.until_called(&format!("exec {id} warm-up")).await;
    bench.group.until_phase("web", "Running").await;
    assert_eq!(bench.starts("web"), 1);
    bench.agent.stop().await;
}

#[tokio::test]
async fn a_post_start_hook_that_nobody_answers_ends_with_its_container() {
    let bench = bench();
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = server.local_addr().unwrap().port();
    bench.group.pod("web", with(json!({"postStart": {"httpGet": {"host": "127.0.0.1", "port": port}}})));
    let (mut stream, _) = within("the hook", server.accept()).await.unwrap();
    bench.group.remove("web", 1).await;
    // What it has asked, and then the end.
    let _ = within("the end of the hook", stream.read_to_end(&mut Vec::new())).await;
    bench.agent.stop().await;
}

#[tokio::test]
async fn a_container_whose_post_start_hook_fails_is_ended_and_its_restart_policy_holds() {
    let bench = bench();
    bench.engine.state().failing.push("warm-up".into());
    let mut notes = bench.agent.take_notes().unwrap();
    for (name, policy) in [("once", "Never"), ("again", "Always")] {
        let mut spec = with(json!({"postStart": exec("warm-up")}));
        spec["restartPolicy"] = json!(policy);
        bench.group.pod(name, spec);
    }
    bench.group.until_phase("once", "Failed").await;
    assert_eq!(bench.starts("once"), 1);
    bench.group.until("again", "backing off", |status| reason(status) == "CrashLoopBackOff").await;
    assert_eq!(bench.starts("again"), 2);
    let mut told = Vec::new();
    while let Ok(note) = notes.try_recv() {
        told.push((note.reason, note.message));
    }
    for (reason, message) in
        [("FailedPostStartHook", "PostStartHook failed"), ("Killing", "FailedPostStartHook")]
    {
        assert!(told.contains(&(reason.to_owned(), message.to_owned())), "{told:?}");
    }
    assert!(!format!("{told:?}").contains("said by"), "what a hook says is for the pod's status alone");
    bench.agent.stop().await;
}

#[tokio::test]
async fn a_pre_stop_hook_is_over_before_the_container_is_asked_to_end() {
    let bench = bench();
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = server.local_addr().unwrap().port();
    let get = json!({"httpGet": {"host": "127.0.0.1", "port": port, "path": "/bye"}});
    bench.group.pod("web", with(json!({"preStop": get})));
    // Where the image has no program for it, too.
    bench.group.pod("sleeps", with(json!({"preStop": {"sleep": {"seconds": 1}}})));
    bench.group.until_phase("web", "Running").await;
    bench.group.until_phase("sleeps", "Running").await;
    let begun = std::time::Instant::now();
    let (web, sleeps) =
        (bench.engine.ids("web", "main").remove(0), bench.engine.ids("sleeps", "main").remove(0));
    bench.group.delete("web", 60);
    bench.group.delete("sleeps", 60);
    let (mut stream, _) = within("the hook", server.accept()).await.unwrap();
    let mut request = vec![0; 4096];
    let read = stream.read(&mut request).await.unwrap();
    let request = String::from_utf8_lossy(&request[..read]).into_owned();
    assert!(request.starts_with("GET /bye HTTP/1.1\r\n"), "{request}");
    assert!(request.contains("User-Agent: kube-lifecycle/1.32\r\n"), "{request}");
    assert!(bench.runs("web"), "it has not been asked to end yet");
    // What it answers does not matter.
    stream.write_all(b"HTTP/1.1 500 No\r\nContent-Length: 0\r\n\r\n").await.unwrap();
    bench.group.until_gone("web").await;
    bench.group.until_gone("sleeps").await;
    assert!(begun.elapsed() >= std::time::Duration::from_secs(1));
    let calls = bench.engine.state().calls.clone();
    assert!(!calls.iter().any(|call| call.starts_with("exec")), "{calls:?}");
    for id in [web, sleeps] {
        assert!(calls.iter().any(|call| call.starts_with(&format!("stop {id} "))), "{calls:?}");
    }
    bench.agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_pause_that_ends_before_docker_has_answered_fails_no_probe() {
    let bench = bench();
    let mut spec = one("app:1");
    spec["containers"][0]["livenessProbe"] = exec("alive");
    spec["containers"][0]["livenessProbe"]["failureThreshold"] = json!(1);
    bench.group.run("task", spec).await;
    let id = bench.engine.ids("task", "main").remove(0);
    let settle = || tokio::time::sleep(Duration::from_secs(5));
    bench.engine.state().lingering.push(id.clone());
    bench.agent.freeze_pods(true);
    settle().await;
    assert!(bench.engine.state().frozen.contains(&id));
    bench.agent.freeze_pods(false);
    settle().await;
    bench.engine.state().calls.clear();
    bench.engine.state().lingering.clear();
    settle().await;
    assert_eq!(bench.engine.state().calls, [format!("exec {id} alive")]);
    assert!(bench.runs("task") && bench.engine.state().frozen.is_empty());
}
