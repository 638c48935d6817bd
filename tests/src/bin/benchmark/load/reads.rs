//! Lists of many pods, and many watchers.

use super::writes::{CLIENTS, IN_TIME, MAPS, Side, at, post};
use anyhow::{Context, Result, ensure};
use futures::future::{join_all, try_join_all};
use futures::{AsyncBufReadExt, TryStreamExt};
use http::Request;
use kube::Client;
use serde_json::{Value, json};
use std::time::Instant;

const PODS: usize = 10_000;
const LISTS: usize = 5;
/// Each has a connection: the client speaks HTTP/1.1.
const WATCHERS: usize = 500;
const CHANGES: usize = 20;

/// Many pods that no desktop takes, and how long it takes to list them.
pub(super) async fn lists(client: &Client) -> Result<()> {
    let began = Instant::now();
    let makers = (0..CLIENTS).map(async |maker| {
        for number in (maker..PODS).step_by(CLIENTS) {
            let pod = json!({"apiVersion": "v1", "kind": "Pod",
                "metadata": {"name": format!("pod-{number}"), "labels": {"app": "many"}},
                "spec": {"nodeSelector": {"there-is": "none"}, "containers": [{"name": "main", "image": "busybox"}]}});
            client.request::<Value>(post("/api/v1/namespaces/default/pods", &pod)?).await?;
        }
        anyhow::Ok(())
    });
    try_join_all(makers).await?;
    println!("{PODS} pods made in {:.1} s", began.elapsed().as_secs_f64());
    let table = "application/json;as=Table;v=v1;g=meta.k8s.io";
    for (what, accept) in [("objects", "application/json"), ("a table", table)] {
        let (mut times, mut bytes) = (Vec::new(), 0);
        for _ in 0..LISTS {
            let request = Request::get("/api/v1/namespaces/default/pods").header("accept", accept);
            let began = Instant::now();
            bytes = client.request_text(request.body(Vec::new())?).await?.len();
            times.push(began.elapsed().as_secs_f64());
        }
        println!(
            "list of {PODS} pods as {what}: {:.2} s (median of {LISTS}), {:.1} MB",
            at(&mut times, 50),
            bytes as f64 / 1e6
        );
    }
    Ok(())
}

/// How long after a write has been acknowledged all watchers have heard of it.
pub(super) async fn watchers(client: &Client, writer: &Side) -> Result<()> {
    let list: Value = client.request(Request::get(format!("{MAPS}?limit=1")).body(Vec::new())?).await?;
    let revision = list["metadata"]["resourceVersion"].as_str().context("a list without a revision")?;
    let path = format!("{MAPS}?watch=true&resourceVersion={revision}&timeoutSeconds=600");
    let opened = (0..WATCHERS).map(async |_| {
        let request = Request::get(&path).body(Vec::new())?;
        anyhow::Ok(client.request_stream(request).await?.lines())
    });
    let mut streams = try_join_all(opened).await?;
    let mut times = Vec::new();
    for change in 0..CHANGES {
        let name = format!("heard-{change}");
        let began = Instant::now();
        let heard = streams.iter_mut().map(async |stream| {
            let line = tokio::time::timeout(IN_TIME, stream.try_next()).await??.context("a watch ended")?;
            ensure!(line.contains(&name), "{line}");
            anyhow::Ok(began.elapsed().as_secs_f64() * 1e3)
        });
        let (written, heard) = tokio::join!(writer.write(&name), join_all(heard));
        written?;
        times.extend(heard.into_iter().collect::<Result<Vec<_>>>()?);
    }
    println!(
        "{WATCHERS} watchers hear of a write: p50 {:.1} ms, p99 {:.1} ms after it was asked for ({CHANGES} writes)",
        at(&mut times, 50),
        at(&mut times, 99)
    );
    Ok(())
}
