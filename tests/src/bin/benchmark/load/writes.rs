//! Writes of many clients at once and of one alone, to one side after the other.

use anyhow::{Context, Result};
use futures::future::{LocalBoxFuture, try_join_all};
use gaggle_lab::bench::{Bench, Desktop};
use http::Request;
use kube::Client;
use serde_json::{Value, json};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Alternating, so that what else the machine does hits both.
const ROUNDS: usize = 5;
/// How long each side writes in a round, and by how many clients at once.
const WRITES_FOR: Duration = Duration::from_secs(4);
pub(super) const CLIENTS: usize = 32;
/// Writes of one client alone, of each side in a round: of fewer, one percent is a reading or two.
const SINGLE_WRITES: usize = 1000;
/// What an object holds beside its name.
const CONTENT_BYTES: usize = 700;
pub(super) const MAPS: &str = "/api/v1/namespaces/default/configmaps";
pub(super) const IN_TIME: Duration = Duration::from_secs(60);

/// Makes the object of this name, and returns when that is acknowledged.
type Put = dyn Fn(String) -> LocalBoxFuture<'static, Result<()>>;

/// Somewhere to write to.
pub(super) struct Side {
    name: String,
    put: Box<Put>,
    /// The processes that serve it.
    pids: Vec<u32>,
}

/// Of one second of writing by many clients.
struct Rate {
    writes: f64,
    /// Processor time of all who serve.
    cpu: f64,
}

impl Side {
    pub(super) fn new(name: &str, pids: Vec<u32>, put: impl AsyncFn(&str) -> Result<()> + 'static) -> Self {
        let put = Rc::new(put);
        let put: Box<Put> = Box::new(move |name| {
            let put = put.clone();
            Box::pin(async move { put(&name).await })
        });
        Self { name: name.to_owned(), put, pids }
    }

    /// One that speaks Kubernetes' API.
    pub(super) fn kubernetes(name: &str, pids: Vec<u32>, client: Client) -> Self {
        Self::new(name, pids, async move |name| {
            client.request::<Value>(post(MAPS, &object(name))?).await?;
            Ok(())
        })
    }

    pub(super) async fn write(&self, name: &str) -> Result<()> {
        (self.put)(name.to_owned()).await
    }

    async fn rate(&self, round: usize) -> Result<Rate> {
        let (began, cpu) = (Instant::now(), self.cpu()?);
        let clients = (0..CLIENTS).map(async |client| {
            let mut count = 0_u32;
            while began.elapsed() < WRITES_FOR {
                self.write(&format!("many-{round}-{client}-{count}")).await?;
                count += 1;
            }
            anyhow::Ok(count)
        });
        let counts = try_join_all(clients).await?;
        let (seconds, cpu) = (began.elapsed().as_secs_f64(), self.cpu()? - cpu);
        Ok(Rate { writes: f64::from(counts.iter().sum::<u32>()) / seconds, cpu: cpu / seconds })
    }

    /// Seconds of CPU time that its processes have taken so far.
    fn cpu(&self) -> Result<f64> {
        // proc_pid_stat(5); the clock of these numbers ticks a hundred times a second on every Linux.
        const TICKS: f64 = 100.0;
        let mut ticks = 0.0;
        for pid in &self.pids {
            let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
            let (_, fields) = stat.rsplit_once(')').context("no command in a stat")?;
            let times = fields.split_whitespace().skip(11).take(2);
            ticks += times.filter_map(|time| time.parse::<f64>().ok()).sum::<f64>();
        }
        Ok(ticks / TICKS)
    }

    /// How long a write takes, in milliseconds.
    async fn single(&self, round: usize) -> Result<Vec<f64>> {
        let mut times = Vec::new();
        for count in 0..SINGLE_WRITES {
            let began = Instant::now();
            self.write(&format!("one-{round}-{count}")).await?;
            times.push(began.elapsed().as_secs_f64() * 1e3);
        }
        Ok(times)
    }
}

pub(super) fn object(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"v": "x".repeat(CONTENT_BYTES)}})
}

pub(super) fn post(path: &str, body: &Value) -> Result<Request<Vec<u8>>> {
    let request = Request::post(path).header("content-type", "application/json");
    Ok(request.body(serde_json::to_vec(body)?)?)
}

pub(super) fn at(times: &mut [f64], percent: usize) -> f64 {
    times.sort_by(f64::total_cmp);
    times[(times.len() * percent / 100).min(times.len() - 1)]
}

/// Of all desktops, those of this command that were given this argument, or part of one.
pub(super) fn processes(bench: &Bench, command: &str, argument: &str) -> Vec<u32> {
    let all = bench.desktops().iter().flat_map(Desktop::processes);
    let of =
        |pid: &u32, file: &str| std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
    all.filter(|pid| of(pid, "comm").trim_end() == command && of(pid, "cmdline").contains(argument)).collect()
}

/// Tries until what has just been started answers.
pub(super) async fn when_up<T>(name: &str, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match attempt().await {
            Err(_) if began.elapsed() < IN_TIME => tokio::time::sleep(Duration::from_millis(100)).await,
            outcome => return outcome.with_context(|| format!("{name} does not come up")),
        }
    }
}

/// Prints what each side bears, and the first one's figures as ratios to those of the others.
pub(super) async fn compare(sides: &[Side]) -> Result<()> {
    let none = || vec![Vec::new(); sides.len()];
    let (mut rates, mut costs, mut times) = (none(), none(), none());
    for round in 0..ROUNDS {
        for (index, side) in sides.iter().enumerate() {
            let Rate { writes, cpu } = side.rate(round).await?;
            rates[index].push(writes);
            costs[index].push(cpu / writes * 1e6);
            times[index].extend(side.single(round).await?);
        }
    }
    let mut told = Vec::new();
    for (index, side) in sides.iter().enumerate() {
        let (rate, cost) = (at(&mut rates[index], 50), at(&mut costs[index], 50));
        let (half, most) = (at(&mut times[index], 50), at(&mut times[index], 99));
        println!(
            "{:<16} {rate:>8.0} writes/s by {CLIENTS} clients (median of {ROUNDS}), {cost:.0} us of processor each; \
             one alone: p50 {half:.2} ms, p99 {most:.2} ms",
            side.name
        );
        told.push((rate, cost, half, most));
    }
    let ours = told[0];
    for (side, theirs) in sides.iter().zip(&told).skip(1) {
        println!(
            "gaggle : {:<16} = {:.2} of its writes/s, {:.2} of its processor for one, {:.2} of its p50, {:.2} of its p99",
            side.name,
            ours.0 / theirs.0,
            ours.1 / theirs.1,
            ours.2 / theirs.2,
            ours.3 / theirs.3
        );
    }
    Ok(())
}
