//! `--shell`: uploads what one task needs, and attaches the terminal to a pod like that task's.

use super::pins::Pins;
use super::setting::Backend;
use super::start::Gathered;
use super::upload::Upload;
use crate::cluster::{Api, unique_name};
use crate::manifest::interactive;
use crate::manifest::job::CONTAINER;
use crate::manifest::pod::pod_as_owner;
use crate::plan::sizing::Sizer;
use crate::plan::{Placement, Submission, Work};
use crate::run::Run;
use crate::store::{Batches, Location, Volume};
use anyhow::{Context, Result, ensure};
use futures::SinkExt;
use gaggle_client_base::failure::{Killed, Signal, Terminated};
use gaggle_client_base::follow::follow_one;
use gaggle_client_base::platform::{self, RawMode};
use gaggle_client_base::pod::{end_of, started};
use gaggle_client_base::query::Query;
use gaggle_client_base::terminal::{PROTOCOL, STDIN, talk};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::DeleteOptions;
use std::io::{self, IsTerminal};
use std::ops::ControlFlow;
use std::time::Duration;
use tokio_tungstenite::tungstenite::Message;

/// What Kubernetes 1.29 speaks. It cannot pass on the end of standard input.
const OLD_PROTOCOL: &str = "v4.channel.k8s.io";
/// A pod that has not ended this long after its connection has only lost that.
const ENDS_WITHIN: Duration = Duration::from_secs(30);

/// The pod is deleted however this ends, and its Secret and served claim with it.
pub(crate) async fn open(api: Api<'_>, backend: Backend<'_>, gathered: Gathered<'_>) -> Result<()> {
    let name = &unique_name("map-shell");
    let mut interrupt = platform::ctrl_c()?;
    let ended = tokio::select! {
        ended = Box::pin(enter(api, backend, gathered, name)) => ended,
        _ = interrupt.recv() => Err(Killed(Signal::Interrupt).into()),
        Ok(signal) = platform::termination() => Err(Killed(signal).into()),
    };
    let soon = DeleteOptions { grace_period_seconds: Some(1), ..Default::default() };
    ended.and(api.delete::<Pod>(name, soon).await).and(backend.runner.close().await)
}

async fn enter(api: Api<'_>, backend: Backend<'_>, mut gathered: Gathered<'_>, name: &str) -> Result<()> {
    let Api { spec, events, .. } = api;
    let Backend { store, runner, namespace, .. } = backend;
    let plan = &gathered.plan(runner.open().await?.0).await?;
    runner.check(plan, None).await?;
    let task = &plan.tasks[0];
    let nodes = runner.nodes().await?;
    let memory = spec.resources.sizes_memory.then(|| Sizer::new(spec, &nodes, None).for_single(&task.key));
    let placement = Placement { memory, ..Placement::default() };
    let provider = runner.provider().await?;
    let work = Work { name: name.into(), provider, groups: vec![vec![task]], placement, ..Work::default() };
    let volume = Volume { store, root: Location::root(&spec.volume) };
    let run = &Run { spec, plan, events, batches: Batches::new(&volume, &plan.recipe), volume };
    // It is left to expire.
    let pins = &Pins::new(run);
    pins.hold_work(&work).await?;
    Upload::begin(run, pins, &work).await?.finish().await?;
    let has_tty = io::stdin().is_terminal();
    let pod =
        api.create_within_quota(&interactive::pod(spec, plan, &work, runner.pod_profile(), has_tty)).await?;
    let owner = &Submission { object: pod_as_owner(pod), ..Submission::default() };
    if !gathered.secrets.is_empty() {
        namespace.create_secret(owner, &gathered.secrets).await?;
    }
    events.note(format!(
        "A shell for {}, with $input and $output; nothing is kept. The task would run:",
        task.item
    ));
    events.note(format!("    {}", interactive::command_line(plan, task)));
    let files = [Some(task), None].into_iter().flat_map(|task| plan.in_place(task)).collect();
    tokio::select! {
        Err(error) = namespace.serve(owner, files), if plan.reads_in_place() => Err(error),
        ended = attach(api, name, has_tty) => ended,
    }
}

/// Ends as the shell does.
async fn attach(api: Api<'_>, name: &str, has_tty: bool) -> Result<()> {
    let connection = &api.client.connection;
    let pods = &api.collection::<Pod>();
    started(connection, pods, name, CONTAINER, |why| api.events.note(why))
        .await
        .context("the shell cannot start")?;
    let query = Query::default().with("container", CONTAINER).with("stdin", "true").with("stdout", "true");
    let path =
        query.with(if has_tty { "tty" } else { "stderr" }, "true").on(&format!("{pods}/{name}/attach"));
    let mut socket = match connection.socket(&path, PROTOCOL).await {
        Ok(socket) => socket,
        Err(_) => connection.socket(&path, OLD_PROTOCOL).await.context("cannot attach to the shell")?,
    };
    socket.send(Message::binary(vec![STDIN, b'\n'])).await?;
    let raw = has_tty.then(RawMode::enter).transpose()?;
    talk(socket, true, has_tty).await?;
    drop(raw);
    let end = follow_one(connection, pods, name, |pod| {
        Ok(end_of(pod.context("the pod was deleted")?, CONTAINER)
            .map_or(ControlFlow::Continue(()), ControlFlow::Break))
    });
    let end = tokio::time::timeout(ENDS_WITHIN, end).await.context("the connection to the shell broke")??;
    let code = end["exitCode"].as_u64().and_then(|code| code.try_into().ok()).unwrap_or(1);
    ensure!(code == 0, Terminated(code));
    Ok(())
}
