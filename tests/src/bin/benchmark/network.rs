//! `network`: the speed of the pod network and Services, each beside a baseline from the same run.

use anyhow::{Context, Result};
use clap::Args;
use gaggle_lab::bench::{Bench, BenchConfig, Desktop, Image, poll};
use gaggle_lab::testing::kube::{SOON, pod_on};
use gaggle_tests::figures::median;
use gaggle_tests::network::{client, service, tool_pod};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::path::PathBuf;
use std::time::Instant;

const SERVICES: usize = 200;
const ROUNDS: usize = 7;

/// Measures the pod network between three test nodes on links of 1 Gbit/s.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The gaggle binary; by default the one built beside this program.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// The length of each load run.
    #[arg(long, default_value_t = 5)]
    seconds: u32,
    /// Act as the HTTP server under load.
    #[arg(long, hide = true)]
    serve: bool,
}

pub(crate) fn main(arguments: Arguments) -> Result<()> {
    let Arguments { binary, seconds, serve } = arguments;
    if serve {
        return serve_forever();
    }
    let bench = Bench::new(BenchConfig { binary, ..BenchConfig::desktops(3) })?;
    bench.load(&Image::busybox())?;
    bench.shape_links(1000)?;
    bench.up()?;
    bench.desktop(1).deploy(&[client("client", "d1")])?;
    bulk(&bench, seconds)?;
    requests(&bench, seconds)?;
    propagation(&bench)?;
    pod_start(&bench)
}

/// Answers every read with an empty response, so that the network and not the server is measured.
fn serve_forever() -> Result<()> {
    for stream in std::net::TcpListener::bind("0.0.0.0:8080")?.incoming() {
        let mut stream = stream?;
        std::thread::spawn(move || {
            let response = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
            while matches!(stream.read(&mut [0; 1024]), Ok(1..)) && stream.write_all(response).is_ok() {}
        });
    }
    Ok(())
}

fn compare(what: &str, value: f64, baseline: &str, base: f64) {
    println!("{what}: {value:.0}; {baseline}: {base:.0}; ratio {:.2}", value / base);
}

fn bulk(bench: &Bench, seconds: u32) -> Result<()> {
    let (one, two) = (bench.desktop(1), bench.desktop(2));
    let _plain = two.start("exec iperf3 -s")?;
    one.deploy(&[tool_pod("sink", "sink", "d2", &["iperf3", "-s"])])?;
    let line = |to: &str| format!("iperf3 -J -t {seconds} -c {to}");
    let megabits = |report: String| {
        let report: Value = serde_json::from_str(&report)?;
        Ok::<_, anyhow::Error>(
            report["end"]["sum_received"]["bits_per_second"]
                .as_f64()
                .with_context(|| report["error"].to_string())?
                / 1e6,
        )
    };
    let plain = megabits(one.exec(&line(&two.address().to_string()))?.ok()?)?;
    let pods = megabits(one.in_pod("client", &line(&one.field("pod", "sink", "/status/podIP")?))?)?;
    compare("bulk pod to pod, Mbit/s", pods, "plain TCP", plain);
    Ok(())
}

fn http_server(name: &str, node: &str) -> Result<Value> {
    let mut pod = tool_pod(name, name, node, &["/server", "network", "--serve"]);
    let volume = json!({"name": "server", "hostPath": {"path": std::env::current_exe()?}});
    pod["spec"]["volumes"].as_array_mut().context("no volumes")?.push(volume);
    let mounts = pod["spec"]["containers"][0]["volumeMounts"].as_array_mut().context("no mounts")?;
    mounts.push(json!({"name": "server", "mountPath": "/server"}));
    Ok(pod)
}

fn requests(bench: &Bench, seconds: u32) -> Result<()> {
    let (one, two) = (bench.desktop(1), bench.desktop(2));
    let ports = || json!({"ports": [{"port": 80, "targetPort": 8080}]});
    one.deploy(&[service("near", "near", ports()), service("far", "far", ports())])?;
    one.deploy(&[http_server("near", "d1")?, http_server("far", "d2")?])?;
    let rate = |host: &str| -> Result<f64> {
        poll(SOON, host, || one.in_pod("client", &format!("curl -sS -m 2 {host}")).map(Some))?;
        let report = one.in_pod("client", &format!("wrk -t1 -c32 -d{seconds} http://{host}/"))?;
        Ok(report
            .split("Requests/sec:")
            .nth(1)
            .and_then(|it| it.split_whitespace().next())
            .context("no rate")?
            .parse()?)
    };
    let direct = rate(&format!("{}:8080", one.field("pod", "near", "/status/podIP")?))?;
    compare("requests/s through a Service, same node", rate("near:80")?, "direct", direct);
    let tunnelled = rate("far:80")?;

    // The same pods and rules over VXLAN: a more specific route takes the tunnel's place.
    let route = |node: &Desktop, other: &Desktop, pod: &str| -> Result<String> {
        let (remote, address) = (other.address(), one.field("pod", pod, "/status/podIP")?);
        let (own, peer) = (node.index(), other.index());
        node.exec(&format!(
            "ip link add gg-vxlan type vxlan id 1 remote {remote} dstport 4789 && ip link set gg-vxlan up && \
             ip addr add 192.0.2.{own}/24 dev gg-vxlan && ip route add {address} via 192.0.2.{peer}"
        ))?
        .ok()
    };
    route(one, two, "far")?;
    route(two, one, "client")?;
    compare("requests/s through a Service, other node", tunnelled, "unencrypted VXLAN", rate("far:80")?);
    bench.each_of(&[1, 2], |node| node.exec("ip link del gg-vxlan")?.ok().map(drop))
}

/// From the commit that makes a ready pod an endpoint until every node reaches it through the Service.
fn propagation(bench: &Bench) -> Result<()> {
    let one = bench.desktop(1);
    let ports = || json!({"ports": [{"port": 80, "targetPort": 8080}]});
    let mut services: Vec<_> =
        (1..SERVICES).map(|index| service(&format!("s{index}"), "near", ports())).collect();
    services.push(service("probe", "probe", ports()));
    one.deploy(&services)?;
    let address = one.field("service", "probe", "/spec/clusterIP")?;
    let wait = format!(
        "exec python3 -uc \"
import socket, time
def is_open(): return socket.socket().connect_ex(('{address}', 80)) == 0
for _ in range(6000):
    if not is_open(): break
    time.sleep(0.01)
print('closed')
for _ in range(6000):
    if is_open(): break
    time.sleep(0.01)
print(time.time())\""
    );
    let mut delays = Vec::new();
    for _ in 0..ROUNDS {
        let waiting = bench.desktops().iter().map(|node| node.start(&wait)).collect::<Result<Vec<_>>>()?;
        waiting.iter().try_for_each(|one| one.wait_for("closed", SOON))?;
        let labelled: f64 = one
            .exec("kubectl label --overwrite pod far app=probe >&2 && date +%s.%N")?
            .ok()?
            .trim()
            .parse()?;
        let mut slowest = 0.0_f64;
        for running in waiting {
            let output = running.wait(SOON)?.context("a node never connected")?.ok()?;
            slowest = slowest.max(output.lines().last().unwrap_or_default().parse::<f64>()? - labelled);
        }
        delays.push(slowest);
        one.kubectl("label --overwrite pod far app=far")?.ok()?;
    }
    println!("new endpoint in use on every node, with {SERVICES} Services: {:.2} s", median(&delays));
    Ok(())
}

/// d3 loses `nft` for the baseline, so that its pods are on Docker's bridge.
fn pod_start(bench: &Bench) -> Result<()> {
    let three = bench.desktop(3);
    let start = |prefix: &str| -> Result<f64> {
        let times = (0..ROUNDS).map(|round| {
            let (name, began) = (format!("{prefix}-{round}"), Instant::now());
            three.apply(&pod_on(&name, Some("d3"), "busybox", "sleep 600"))?;
            three.kubectl(&format!("wait --for=condition=Ready pod/{name}"))?.ok()?;
            Ok(began.elapsed().as_secs_f64() * 1000.0)
        });
        Ok(median(&times.collect::<Result<Vec<f64>>>()?))
    };
    let routed = start("routed")?;
    three.kill_daemon()?;
    three.exec("mount --bind /dev/null $(command -v nft)")?.ok()?;
    three.restart_daemon()?;
    bench.assembled(&[1, 2, 3])?;
    compare("pod start with kubectl, ms", routed, "on Docker's bridge", start("bridged")?);
    Ok(())
}
