//! `gaggle map`: one container per file or parameter value. The client uploads, submits a Workflow (on Kubernetes, a Job) and
//! downloads. All state is in a volume, under hashes of what each result depends on.
//!
//! | Stage | Modules |
//! |---|---|
//! | The command line, lists and tables | `args`, `command`, `inputs`, `volumes`, `params`, `table`, `grid`, `includes` |
//! | Tasks and their keys | `image`, `digest`, `plan` |
//! | Stored and local results | `location`, `store`, `cache`, `results`, `origins` |
//! | Results of other clusters | `receipts`, `identity`, `moving` |
//! | Submitting | `runner`, `workflow_runner`, `preflight`, `stopping`, `lock`, `prepare`, `pod`, `workflow`, `secrets`, `batch` |
//! | Following | `follow`, `tracker`, `progress`, `waiting`, `history`, `report` |
//!
//! `session` puts them in order. `kubernetes` is the store and the runner for other clusters.

mod args;
mod batch;
mod cache;
mod command;
mod digest;
mod follow;
mod grid;
mod history;
mod identity;
mod image;
mod includes;
mod inputs;
mod kubernetes;
mod location;
mod lock;
mod moving;
mod origins;
mod params;
#[cfg(test)]
mod pinned;
mod plan;
mod pod;
mod preflight;
mod prepare;
mod progress;
mod receipts;
mod report;
mod results;
mod runner;
mod secrets;
mod session;
mod stopping;
mod store;
mod table;
#[cfg(test)]
mod tests;
mod tracker;
mod volumes;
mod waiting;
mod workflow;
mod workflow_runner;

pub use args::MapArgs;

use super::Place;
use super::connection::Connection;
use super::failure::{Killed, Signal, Usage};
use super::platform::{self, CtrlC};
use super::target::check_name;
use anyhow::{Result, ensure};
use cache::Cache;
use command::Command;
use gaggle_client_base::workflow::Client;
use gaggle_model::format::yaml;
use grid::Item;
use image::Image;
use kubernetes::{Cluster, Helper, Jobs};
use lock::Lock;
use plan::{Environment, Plan};
use preflight::Preflight;
use receipts::{Producer, Receipts};
use results::Target;
use runner::Runner;
use secrets::Secrets;
use session::{Session, SessionState};
use std::collections::BTreeSet;
use std::io::Write;
use store::Store;
use volumes::Volumes;
use workflow_runner::Workflows;

pub async fn run(place: &Place, args: MapArgs) -> Result<()> {
    check_name(&args.volume)?;
    args.check().map_err(Usage)?;
    let args = &args;
    let (client, cluster) = match connect(place, args).await {
        Ok(connected) => connected,
        // A context that does not exist, or an option that the named cluster cannot serve.
        Err(error) if error.is::<Usage>() && (args.context.is_some() || place.kubeconfig.is_some()) => {
            return Err(error);
        }
        // Mistakes in the command line are reported first, and a dry run needs no cluster.
        Err(error) => {
            let volumes = Volumes::Unavailable(format!("{error:#}"));
            return Box::pin(plan_and_run(Err(error), args, None, &volumes)).await;
        }
    };
    if cluster == Cluster::Gaggle {
        return Box::pin(plan_and_run(Ok(&client), args, None, &Volumes::Shared(&client))).await;
    }
    let helper = Helper::new(&client, args);
    let volumes = match args.dry_run {
        true => Volumes::Unavailable("only a pod can list a claim, and --dry-run starts none".into()),
        false => Volumes::Claims(&helper),
    };
    helper.attend(Box::pin(plan_and_run(Ok(&client), args, Some(&helper), &volumes))).await
}

/// There is a helper on Kubernetes.
async fn plan_and_run(
    client: Result<&Client>,
    args: &MapArgs,
    helper: Option<&Helper<'_>>,
    volumes: &Volumes<'_>,
) -> Result<()> {
    let (command, items) = grid::gather(args, volumes).await?;
    let target = Target::new(&args.output, &items)?;
    let secrets = Secrets::read(args, &target)?;
    if args.dry_run {
        return dry_run(client, args, command, items).await;
    }
    let client = client?;
    target.create()?;
    let included = includes::list(args)?;
    let preflight = &Preflight::new(client, args);
    let mut interrupts = Interrupts { signal: platform::ctrl_c()?, preflight };
    let prepared = interrupts.allow(async {
        let image = match helper {
            Some(helper) => helper.start(BTreeSet::new()).await?,
            None => image::resolve(client, args, preflight).await?,
        };
        let environment = Environment::new(args, image);
        // A thread of its own, which the process does not wait for after Ctrl-C.
        let (sender, plan) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || drop(sender.send(Plan::new(command, environment, items, included))));
        let plan = plan.await??;
        let store = match helper {
            Some(helper) => Store::in_claim(helper),
            None => Store::open(client, &args.volume).await?,
        };
        Ok((plan, store))
    });
    let (plan, store) = prepared.await?;
    let plan = &plan;
    let runner: &dyn Runner = match helper {
        Some(helper) => &Jobs::new(client, args, plan, helper),
        None => &Workflows { client, args, plan, preflight },
    };
    let producer = Producer {
        cluster: helper.map_or_else(|| "gaggle".into(), Helper::claim_uid),
        image: plan.environment.image.identity.clone(),
    };
    let forced = plan.tasks.iter().filter(|_| args.force).map(|task| moving::name(Some(task)));
    let session = Session {
        client,
        args,
        plan,
        runner,
        target: &target,
        secrets: &secrets,
        receipts: Receipts::open(&target.root, producer, &forced.collect())?,
        cache: Cache::new(client, plan, volumes, store),
        lock: Lock::new(client),
        state: SessionState::default(),
    };
    run_session(&session, &mut interrupts).await
}

async fn connect(place: &Place, args: &MapArgs) -> Result<(Client, Cluster)> {
    let connection = match &args.context {
        Some(context) => Connection::open_context(place, context).await?,
        None => Connection::open(place).await?,
    };
    let client = Client::on(connection, args.namespace.namespace.clone())?;
    let cluster = kubernetes::identify(&client, args).await?;
    Ok((client, cluster))
}

async fn run_session(session: &Session<'_>, interrupts: &mut Interrupts<'_>) -> Result<()> {
    let ended = interrupts.allow(session.run()).await;
    if ended.as_ref().is_err_and(anyhow::Error::is::<Killed>) {
        interrupts.allow(session.stop()).await?;
        eprintln!("interrupted; finished tasks are kept, so repeat the command to continue");
        if !session.args.detach {
            eprintln!("downloading the finished results; Ctrl-C again skips that");
            interrupts.allow(session.download_rest()).await?;
        }
    }
    ended
}

struct Interrupts<'a> {
    signal: CtrlC,
    preflight: &'a Preflight<'a>,
}

impl Interrupts<'_> {
    /// Ctrl-C drops the work, and fails with [`Killed`].
    async fn allow<T>(&mut self, work: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            ended = work => return ended,
            _ = self.signal.recv() => {}
        }
        tokio::select! {
            cleaned = self.preflight.clean_up() => cleaned?,
            _ = self.signal.recv() => {}
        }
        Err(Killed(Signal::Interrupt).into())
    }
}

async fn dry_run(client: Result<&Client>, args: &MapArgs, command: Command, items: Vec<Item>) -> Result<()> {
    let image = async { image::look_up(client?, &args.image).await }.await;
    let mut image: Image = image
        .inspect_err(|error| eprintln!("Warning: the image's build is unknown: {error:#}"))
        .unwrap_or_default();
    if image.id.is_empty() {
        image.id = args.image.clone();
    }
    ensure!(
        image.entrypoint.is_some() || !args.keep_entrypoint,
        "the entrypoint is unknown until a node has the image {}",
        args.image
    );
    let plan = Plan::new(command, Environment::new(args, image), items, includes::list(args)?)?;
    let list = workflow::loop_items(&plan, &plan.tasks.iter().collect::<Vec<_>>());
    ensure!(
        list.len() == plan.tasks.len(),
        "{} are too many for one Workflow, which takes {} of them; without --dry-run they run in several",
        plan.count(plan.tasks.len()),
        list.len()
    );
    let mut workflow = workflow::build(args, &plan, list, plan.reduce(|task| (&task.key, "")).as_ref());
    workflow["metadata"]["generateName"] = format!("{}-", workflow::prefix(args)).into();
    Ok(write!(std::io::stdout(), "{}", yaml::to_string(&workflow))?)
}
