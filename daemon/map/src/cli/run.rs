//! Connects to the cluster, and chooses the store and the runner for it.

use super::args::MapArgs;
use crate::cluster::{Api, Helper};
use crate::event::Events;
use crate::inputs::{packages, zone};
use crate::manifest::environment;
use crate::manifest::workflow::{self, Workflow};
use crate::plan::trial::Finding;
use crate::plan::{Image, Kind, Results, Work};
use crate::report::printer::Printer;
use crate::runner::interface::Runner;
use crate::runner::job::Jobs;
use crate::runner::namespace::ApiNamespace;
use crate::runner::trial::Memo;
use crate::runner::workflow::environment::Environments;
use crate::runner::workflow::image;
use crate::runner::workflow::runner::{CLUSTER, Workflows};
use crate::session::preview::Known;
use crate::session::setting::Backend;
use crate::session::shell;
use crate::session::start::Gathered;
use crate::spec::{Mode, Spec};
use crate::store::{Claims, SharedVolumes, Store};
use anyhow::{Context, Result, anyhow, bail, ensure};
use gaggle_client_base::connection::{Connection, JSON, NoDaemon, RequestError};
use gaggle_client_base::failure::Usage;
use gaggle_client_base::json::text;
use gaggle_client_base::volume::serve::ServedClaim;
use gaggle_client_base::workflow::Client;
use gaggle_client_base::{Place, platform};
use gaggle_model::format::yaml;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use std::sync::{Arc, Mutex, PoisonError};

/// The first minor version in which Jobs have `backoffLimitPerIndex` by default.
const MIN_MINOR_VERSION: u32 = 29;
/// Less is hashed in a few seconds, even from a slow disk.
const HEAD_START_BYTES: u64 = 256 << 20;

/// Runs `gaggle map` on the cluster at `place`, and prints its progress and its summary.
pub async fn run(place: &Place, args: MapArgs) -> Result<()> {
    let mut spec = args.into_spec()?;
    let printer = Arc::new(Mutex::new(Printer::default()));
    let shared = printer.clone();
    let print = move |event| shared.lock().unwrap_or_else(PoisonError::into_inner).print(event);
    let events = &Events(Arc::new(print));
    packages::attach(&mut spec.program, &spec.software, events)?;
    zone::attach(&mut spec.program)?;
    Box::pin(dispatch(place, &spec, events)).await?;
    let failure = printer.lock().unwrap_or_else(PoisonError::into_inner).failure.take();
    Ok(failure.map_or(Ok(()), Err)?)
}

async fn dispatch(place: &Place, spec: &Spec, events: &Events) -> Result<()> {
    let is_dry = spec.policy.mode == Mode::DryRun;
    let is_cluster_named = spec.context.is_some() || place.kubeconfig.is_some();
    let (client, kind) = match connect(place, spec, events).await {
        Ok(connected) => connected,
        // A context that does not exist, or an option that the named cluster cannot serve.
        Err(error) if error.is::<Usage>() && is_cluster_named => return Err(error),
        // Mistakes in the command line are reported first, and a dry run needs no cluster.
        Err(error) => {
            let gathered = Gathered::read(spec, Err(&format!("{error:#}")), events).await?;
            return match error.downcast_ref() {
                _ if is_dry => dry_run(Err(error), gathered).await,
                Some(RequestError::Unreachable { .. }) if !is_cluster_named => Err(offer_local(&error)),
                _ if error.is::<NoDaemon>() => Err(offer_local(&error)),
                _ => Err(error),
            };
        }
    };
    let api = Api { client: &client, kind, spec, events };
    if is_dry {
        let store: &dyn Store = &SharedVolumes(api);
        let volumes = (kind == Kind::Workflow).then_some(store);
        let volumes = volumes.ok_or("only a pod can list a claim, and --dry-run starts none");
        return dry_run(Ok(api), Gathered::read(spec, volumes, events).await?).await;
    }
    if kind == Kind::Workflow {
        return run_on(api, &SharedVolumes(api), &Workflows::new(api)).await;
    }
    let helper = &Helper::new(api);
    helper.attend(run_on(api, &Claims(helper), &Jobs::new(helper))).await
}

fn offer_local(error: &anyhow::Error) -> anyhow::Error {
    anyhow!("{error:#}\nTo run on this computer alone, with no cluster, add --local")
}

async fn run_on(api: Api<'_>, store: &dyn Store, runner: &dyn Runner) -> Result<()> {
    let gathered = Gathered::read(api.spec, Ok(store), api.events).await?;
    let namespace = &ApiNamespace::new(api);
    let head_start_bytes = (api.kind == Kind::Workflow).then_some(HEAD_START_BYTES);
    let backend = Backend { store, runner, namespace, head_start_bytes };
    if api.spec.sources.shell.is_some() {
        return shell::open(api, backend, gathered).await;
    }
    if api.spec.policy.mode == Mode::Preview {
        return preview(api, backend, gathered).await.and(runner.close().await);
    }
    // Not earlier, since a read from standard input would not notice it.
    let mut signal = platform::ctrl_c()?;
    gathered.run(backend, async || _ = signal.recv().await).await
}

/// Asks the cluster what it is, and refuses the options that cannot work there.
async fn connect(place: &Place, spec: &Spec, events: &Events) -> Result<(Client, Kind)> {
    let connection = match &spec.context {
        Some(context) => Connection::open_context(place, context).await?,
        None => Connection::open(place).await?,
    };
    let client = Client::on(connection, spec.namespace.clone())?;
    let version = client.connection.get("/version", JSON).await?;
    let version = text(&version["gitVersion"]);
    if version.contains("+gaggle") {
        if spec.new_claim.is_some() {
            events
                .warn("--storage-class, --storage-size and --access-mode have no effect on a gaggle cluster");
        }
        if spec.sources.in_place {
            // This fails if the nodes or the user cannot serve files.
            ServedClaim { connection: &client.connection, namespace: &client.namespace, name: &spec.volume }
                .has_source()
                .await?;
        }
        return Ok((client, Kind::Workflow));
    }
    let minor = version.strip_prefix("v1.").and_then(|rest| rest.split('.').next()?.parse::<u32>().ok());
    ensure!(
        minor.is_none_or(|minor| minor >= MIN_MINOR_VERSION),
        "gaggle map needs Kubernetes 1.{MIN_MINOR_VERSION} or later, and this cluster has {version}"
    );
    let refusal = "--in-place needs a gaggle cluster; on Kubernetes, bind a claim to the storage that has the files, \
                   and name them as 'CLAIM:PATH/*.root'";
    ensure!(!spec.sources.in_place, Usage(refusal.into()));
    if let Some(packages) = &spec.program.packages {
        events
            .note("In the directory of the list, these commands make an image of its packages, and push it:");
        environment::recipe(packages).lines().for_each(|line| events.note(line));
        bail!(Usage(
            "only a gaggle cluster installs packages; on Kubernetes, pass that image with --image instead"
                .into()
        ));
    }
    if spec.policy.mode == Mode::DryRun {
        events.warn("this is the Workflow for a gaggle cluster; on Kubernetes the tasks run in Jobs");
    }
    Ok((client, Kind::Job))
}

/// The image that a run on a gaggle cluster would use, as far as that is known without a change. `None` if its packages are not
/// installed. Its id is empty if no node has it.
async fn known_image(api: Result<Api<'_>>, spec: &Spec, events: &Events) -> Result<Option<Image>> {
    let name = &spec.program.image;
    let mut image = if let Some(packages) = &spec.program.packages {
        let api = api?;
        let base = if spec.software.has_image { Some(image::look_up(api, name).await?) } else { None };
        let Some(image) = Environments::open(api, packages, base).await?.peek().await? else {
            return Ok(None);
        };
        image
    } else {
        let image = async { image::look_up(api?, name).await }.await;
        image
            .inspect_err(|error| events.warn(format!("the image's build is unknown: {error:#}")))
            .unwrap_or_default()
    };
    let is_known = image.entrypoint.is_some() || !spec.program.keep_entrypoint;
    ensure!(is_known, "the entrypoint is unknown until a node has the image {name}");
    image.findings = Memo::of_trial(spec, &image).recall().unwrap_or_else(|| {
        if image.unnamed_entrypoint(&spec.program).is_some() {
            events.note(
                "no run has tried the image's entrypoint yet; this assumes that the command runs through it",
            );
        }
        Finding::RunsCommand.into()
    });
    Ok(Some(image))
}

/// On Kubernetes only a pod can tell the image's build and read the claim.
async fn preview(api: Api<'_>, backend: Backend<'_>, gathered: Gathered<'_>) -> Result<()> {
    if api.kind == Kind::Job {
        let opened = backend.runner.open().await?;
        return gathered.preview(backend, opened, Known { has_volume: true, obstacle: None }).await;
    }
    let image = known_image(Ok(api), api.spec, api.events).await?;
    let obstacle = match &image {
        None => Some("the packages are not installed"),
        Some(image) => image.id.is_empty().then_some("no node has the image"),
    };
    let has_volume = api.get::<PersistentVolumeClaim>(&api.spec.volume).await?.is_some();
    gathered
        .preview(backend, (image.unwrap_or_default(), CLUSTER.into()), Known { has_volume, obstacle })
        .await
}

async fn dry_run(api: Result<Api<'_>>, mut gathered: Gathered<'_>) -> Result<()> {
    let Gathered { spec, events, .. } = gathered;
    let mut image = known_image(api, spec, events).await?.context(
        "the packages are not installed yet, and --dry-run changes nothing; first run with --first 1",
    )?;
    if image.id.is_empty() {
        image.id.clone_from(&spec.program.image);
    }
    let plan = &gathered.plan(image).await?;
    let groups: Vec<_> = plan.tasks.iter().map(|task| vec![task]).collect();
    let fitting = workflow::capacity(plan, &groups);
    ensure!(
        fitting == groups.len(),
        "{} are too many for one Workflow, which takes {fitting} of them; without --dry-run they run in several",
        plan.count(groups.len())
    );
    let reduce = Results::new(plan).reduce("");
    let work = Work { groups, reduce, ..Work::default() };
    let mut workflow = Workflow::new(spec, plan, &work);
    workflow.metadata.name = None;
    workflow.metadata.generate_name = Some(format!("{}-", workflow::prefix(spec)));
    let text = yaml::to_string(&workflow.to_json());
    events.output(text.strip_suffix('\n').unwrap_or(&text));
    Ok(())
}
