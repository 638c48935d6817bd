//! What a worker's pod gets from its node: the program, and two sockets that last as long as it runs.

use super::*;
use crate::workers::MAX_CONNECTIONS;
use crate::{Dependencies, Queues};
use gaggle_sched::state::Key;
use gaggle_worker::paths;
use gaggle_worker::protocol::{Change, Inspect};
use gaggle_worker::wire::Wire;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

/// Tells each worker its pod's name, and waits until it closes.
struct Greeter;

#[async_trait::async_trait]
impl Queues for Greeter {
    async fn relay(&self, pod: Key, _: String, mut worker: UnixStream) {
        let _ = worker.write_all(pod.name.as_bytes()).await;
        let _ = worker.read_u8().await;
    }
}

impl Bench {
    async fn restart_with_queues(&mut self) {
        self.agent.stop().await;
        self.restart_with(|usual| Dependencies { queues: Some(Arc::new(Greeter)), ..usual });
    }

    fn node_dir(&self, pod: &str, container: &str) -> Option<PathBuf> {
        let id = self.engine.ids(pod, container).remove(0);
        self.engine.state().mounts.get(&(id, paths::NODE.to_owned())).cloned()
    }

    /// Binds the pod `w` while the agent is stopped, so that it has its annotation from the start.
    async fn bind_worker(&mut self, spec: Value) {
        self.agent.stop().await;
        self.group.pod("w", spec);
        self.group.change("w", |pod| pod["metadata"]["annotations"] = json!({gaggle_worker::WORKER: "true"}));
        self.restart_with_queues().await;
    }

    /// Runs the pod `w`, and returns the directory with its sockets.
    async fn run_worker(&mut self) -> PathBuf {
        self.bind_worker(with_policy("Never")).await;
        self.group.until_phase("w", "Running").await;
        self.node_dir("w", "main").unwrap()
    }
}

async fn connect(dir: &Path, name: &str) -> std::io::Result<UnixStream> {
    let dir = std::fs::File::open(dir)?;
    UnixStream::connect(format!("/proc/self/fd/{}/{name}", dir.as_raw_fd())).await
}

async fn expect(stream: &mut UnixStream, bytes: &[u8]) {
    let mut read = vec![0; bytes.len()];
    within("an answer", stream.read_exact(&mut read)).await.unwrap();
    assert_eq!(String::from_utf8_lossy(&read), String::from_utf8_lossy(bytes));
}

async fn expect_end(stream: &mut UnixStream) {
    within("the connection's end", stream.read_u8()).await.unwrap_err();
}

#[tokio::test]
async fn only_the_main_containers_of_a_worker_get_the_program() {
    let mut bench = bench();
    let mut spec = with_policy("Never");
    spec["initContainers"] = json!([{"name": "side", "image": "app:1", "restartPolicy": "Always"}]);
    bench.bind_worker(spec).await;
    bench.group.run("plain", with_policy("Never")).await;
    bench.until_engine("the worker's start", |_| bench.runs("w")).await;
    assert_eq!((bench.node_dir("plain", "main"), bench.node_dir("w", "side")), (None, None));
    let program = bench.node_dir("w", "main").unwrap().join(paths::PROGRAM);
    assert!(std::fs::read(program).unwrap() == gaggle_worker::PROGRAM);
    bench.agent.stop().await;
}

#[tokio::test]
async fn a_worker_reaches_its_queue_after_a_restart_and_until_it_ends() {
    let mut bench = bench();
    let dir = bench.run_worker().await;
    let mut before = connect(&dir, paths::QUEUE_SOCKET).await.unwrap();
    expect(&mut before, b"w").await;
    bench.restart_with_queues().await;
    expect_end(&mut before).await;
    let reconnected = async {
        loop {
            match connect(&dir, paths::QUEUE_SOCKET).await {
                Ok(stream) => return stream,
                Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        }
    };
    let mut after = within("the socket", reconnected).await;
    expect(&mut after, b"w").await;
    bench.engine.exit(&bench.engine.ids("w", "main").remove(0), 0);
    expect_end(&mut after).await;
    connect(&dir, paths::QUEUE_SOCKET).await.unwrap_err();
    bench.agent.stop().await;
}

#[tokio::test]
async fn a_pod_gets_few_connections_at_once() {
    let mut bench = bench();
    let dir = bench.run_worker().await;
    let mut served = Vec::new();
    for _ in 0..MAX_CONNECTIONS {
        let mut stream = connect(&dir, paths::QUEUE_SOCKET).await.unwrap();
        expect(&mut stream, b"w").await;
        served.push(stream);
    }
    let mut further = connect(&dir, paths::QUEUE_SOCKET).await.unwrap();
    tokio::time::timeout(Duration::from_millis(100), further.read_u8()).await.unwrap_err();
    served.pop();
    expect(&mut further, b"w").await;
    bench.agent.stop().await;
}

#[tokio::test]
async fn the_engine_tells_the_changes_of_a_container_whose_process_is_not_visible() {
    let mut bench = bench();
    let dir = bench.run_worker().await;
    let mut stream = connect(&dir, paths::CHANGES_SOCKET).await.unwrap();
    let litter = vec![Change { path: b"/tmp/litter".into(), is_added: true, version: 0 }];
    let too_long = vec![Change { path: vec![b'x'; 5 << 20], ..Change::default() }];
    for (known, answer) in [(Some(litter.clone()), Some(litter)), (None, None), (Some(too_long), None)] {
        bench.engine.state().changes = known;
        stream.write_all(&Inspect { number: 1 }.encode()).await.unwrap();
        expect(&mut stream, &answer.encode()).await;
    }
    stream.write_all(b"999999999:").await.unwrap();
    expect_end(&mut stream).await;
    bench.agent.stop().await;
}
