//! Pods in the pod network, whose start the engine completes after the daemon that asked for it has ended.

use super::*;
use crate::Dependencies;
use crate::engine::{ROUTED_ADDRESS, RunState};
use gaggle_base::network::PodNetwork;
use std::fs::{self, File, Permissions};
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::sync::atomic::{AtomicUsize, Ordering};

#[derive(Default)]
struct FakeNetwork {
    attached: AtomicUsize,
}

#[async_trait::async_trait]
impl PodNetwork for FakeNetwork {
    fn subnet(&self) -> watch::Receiver<Option<Ipv4Addr>> {
        watch::channel(Some(Ipv4Addr::new(10, 244, 1, 0))).1
    }

    fn reserve(&self) -> io::Result<Ipv4Addr> {
        Ok(Ipv4Addr::new(10, 244, 1, 2))
    }

    fn release(&self, _: Ipv4Addr) {}

    async fn attach(&self, _: (&str, &str), _: Ipv4Addr, _: File) -> io::Result<()> {
        self.attached.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    fn disable(&self, reason: String) {
        panic!("{reason}");
    }
}

impl Bench {
    async fn restart_with_network(&mut self) -> Arc<FakeNetwork> {
        self.agent.stop().await;
        let network = Arc::new(FakeNetwork::default());
        self.restart_with(|usual| Dependencies { network: Some(network.clone()), ..usual });
        network
    }
}

#[tokio::test]
async fn a_container_that_starts_while_the_next_daemon_lists_it_gets_its_network() {
    const CLOSED_GATE: u32 = 0o1644;
    let mut bench = bench();
    bench.engine.state().incarnation = Some("first".into());
    bench.restart_with_network().await;
    let pod = bench.group.run("task", with_policy("Never")).await;
    bench.agent.stop().await;
    let hosts = bench.dir.path().join("pods").join(pod.uid).join("etc/hosts");
    {
        let mut state = bench.engine.state();
        let holder = state.containers.values_mut().find(|it| it.labels.contains_key(ROUTED_ADDRESS)).unwrap();
        holder.state = RunState::Created;
        let id = holder.id.clone();
        state.starts_at_list = Some(id);
    }
    if crate::files::network::can_run_gate(bench.dir.path()) {
        fs::set_permissions(&hosts, Permissions::from_mode(CLOSED_GATE)).unwrap();
    }
    let network = bench.restart_with_network().await;
    bench.until_engine("the network", |_| network.attached.load(Ordering::SeqCst) == 1).await;
    let is_open = || fs::metadata(&hosts).unwrap().permissions().mode() & 0o7777 != CLOSED_GATE;
    bench.until_engine("the open gate", |_| is_open()).await;
    assert_eq!(bench.starts("task"), 1);
    bench.agent.stop().await;
}
