//! `gaggle workflow`, with the verbs and flags of `argo`. A link named `argo` runs it directly.

mod artifacts;
mod files;
mod list;
mod logs;
mod sources;
mod stored;
mod submit;
mod tree;
pub(crate) mod watch;

pub(crate) use gaggle_client_base::json::{items, text};

use super::Place;
use super::output::OutputFormat;
use clap::{Args, Parser, Subcommand};
use gaggle_client_base::failure::{Tally, Usage};
use gaggle_client_base::workflow::{Client, WORKFLOWS};
use gaggle_workflow::submit::{Change, pairs};
use std::io::Write;
use std::path::Path;

/// Run and manage Argo Workflows
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct WorkflowArgs {
    /// The namespace [default: the kubeconfig's, "default"]
    #[arg(short, long, global = true, value_name = "NAME", env = "ARGO_NAMESPACE")]
    namespace: Option<String>,
    #[command(subcommand)]
    verb: Verb,
}

const EXAMPLES: &str = "\
Examples:
  gaggle workflow submit hello.yaml -p message=hi --watch
  gaggle workflow logs @latest       @latest is the newest workflow
  gaggle workflow retry @latest      run only the failed steps again";

#[derive(Debug, Subcommand)]
enum Verb {
    /// Start workflows from files, URLs or a stored template
    Submit(submit::SubmitArgs),
    /// List workflows
    List(list::ListArgs),
    /// Show a workflow and its steps
    Get {
        #[command(flatten)]
        names: Names,
        /// json, yaml, name or wide
        #[arg(short, long, value_name = "FORMAT")]
        output: Option<OutputFormat>,
    },
    /// Show a workflow's progress until it ends
    Watch { workflow: String },
    /// Print the logs of a workflow's pods, or of one task
    Logs(logs::LogsArgs),
    /// Wait until workflows end; exits with 1 if one fails
    Wait(Names),
    /// Start no further steps
    Suspend(Names),
    /// Continue a suspended workflow or its suspend steps
    Resume(Nodes),
    /// End a workflow, and run its exit handlers
    Stop(Nodes),
    /// End a workflow without its exit handlers
    Terminate(Names),
    /// Run the failed steps of a workflow again
    Retry {
        #[command(flatten)]
        nodes: Nodes,
        /// Also rerun the successful steps that --node-field-selector matches
        #[arg(long)]
        restart_successful: bool,
        #[command(flatten)]
        then: submit::Then,
    },
    /// Start a new workflow with the spec of an earlier one
    Resubmit(submit::ResubmitArgs),
    /// Supply the outputs of a suspend step
    Node {
        #[arg(value_parser = ["set"])]
        action: String,
        #[command(flatten)]
        nodes: Nodes,
        /// An output parameter (may be repeated)
        #[arg(short = 'p', long, value_name = "NAME=VALUE")]
        output_parameter: Vec<String>,
        /// End the step in this phase
        #[arg(long, value_parser = ["Succeeded", "Failed"])]
        phase: Option<String>,
    },
    /// Delete workflows with their pods and artifacts
    Delete(list::DeleteArgs),
    /// Validate manifests without running them
    Lint(stored::Files),
    /// Download a workflow's output artifacts, or the results of a run of `gaggle map`
    Cp(artifacts::CpArgs),
    /// Manage WorkflowTemplates
    #[command(subcommand)]
    Template(stored::Verb),
    /// Manage ClusterWorkflowTemplates
    #[command(subcommand, aliases = ["cwftmpl", "cwft"])]
    ClusterTemplate(stored::Verb),
    /// Manage CronWorkflows
    #[command(subcommand)]
    Cron(stored::CronVerb),
    /// Print the version
    Version,
}

#[derive(Args, Debug)]
struct Names {
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
}

#[derive(Args, Debug)]
struct Nodes {
    #[command(flatten)]
    names: Names,
    /// Only these steps, such as displayName=approve
    #[arg(long, value_name = "SELECTOR")]
    node_field_selector: Option<String>,
    /// The message of the selected steps
    #[arg(short, long, requires = "node_field_selector")]
    message: Option<String>,
}

impl Nodes {
    fn change(&self) -> Change {
        Change {
            node_field_selector: self.node_field_selector.clone().unwrap_or_default(),
            message: self.message.clone(),
            ..Change::default()
        }
    }
}

/// Run and manage Argo Workflows on gaggle
#[derive(Parser)]
#[command(name = "argo")]
struct Argo {
    #[command(flatten)]
    args: WorkflowArgs,
    #[command(flatten)]
    place: Place,
}

/// Parses the command line if the program was started as `argo`.
pub(crate) fn parse_as_argo() -> anyhow::Result<Option<(Place, WorkflowArgs)>> {
    let names = ["argo".to_owned(), format!("argo{}", std::env::consts::EXE_SUFFIX)];
    let program = std::env::args_os().next().unwrap_or_default();
    if !names.iter().any(|name| Path::new(&program).ends_with(name)) {
        return Ok(None);
    }
    let mut cli = <Argo as clap::CommandFactory>::command();
    let matches = cli.get_matches_mut();
    let Argo { place, args } =
        clap::FromArgMatches::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    crate::program::choose_file_user(&cli, &matches)?;
    Ok(Some((place, args)))
}

pub(crate) async fn run(place: &Place, args: WorkflowArgs) -> anyhow::Result<()> {
    let client = Client::open(place, args.namespace).await;
    match args.verb {
        Verb::Version => say(format!("gaggle {}, with Argo Workflows built in", env!("CARGO_PKG_VERSION"))),
        Verb::Submit(args) => submit::submit(&client?, args).await,
        Verb::Resubmit(args) => submit::resubmit(&client?, args).await,
        Verb::List(args) => list::list(&client?, WORKFLOWS, args).await,
        Verb::Delete(args) => list::delete(&client?, WORKFLOWS, args).await,
        Verb::Get { names, output } => {
            each(&client?, names, async |client, name| tree::get(client, name, output.as_ref()).await).await
        }
        Verb::Watch { workflow } => each(&client?, Names { names: vec![workflow] }, watch::watch).await,
        Verb::Wait(names) => each(&client?, names, watch::wait).await,
        Verb::Logs(args) => logs::run(&client?, args).await,
        Verb::Suspend(names) => change(&client?, Change::default(), names, ("suspend", "suspended")).await,
        Verb::Terminate(names) => {
            change(&client?, Change::default(), names, ("terminate", "terminated")).await
        }
        Verb::Resume(nodes) => change(&client?, nodes.change(), nodes.names, ("resume", "resumed")).await,
        Verb::Stop(nodes) => change(&client?, nodes.change(), nodes.names, ("stop", "stopped")).await,
        Verb::Node { action, nodes, output_parameter, phase } => {
            let (output_parameters, phase) =
                (pairs(output_parameter).map_err(Usage)?, serde_json::from_value(phase.into())?);
            change(
                &client?,
                Change { output_parameters, phase, ..nodes.change() },
                nodes.names,
                (&action, "updated"),
            )
            .await
        }
        Verb::Retry { nodes, restart_successful, then } => {
            let patch = Change { restart_successful, ..nodes.change() }.patch("retry").map_err(Usage)?;
            each(&client?, nodes.names, async |client, name| {
                then.follow(client, &[client.patch(WORKFLOWS, name, &patch).await?]).await
            })
            .await
        }
        Verb::Lint(files) => stored::lint(&client?, files).await,
        Verb::Cp(args) => artifacts::run(&client?, args).await,
        Verb::Template(verb) => stored::run(&client?, "workflowtemplates", verb).await,
        Verb::ClusterTemplate(verb) => stored::run(&client?, "clusterworkflowtemplates", verb).await,
        Verb::Cron(verb) => stored::cron(&client?, verb).await,
    }
}

/// Acts on each named workflow, and fails at the end if any action did.
async fn each(
    client: &Client,
    names: Names,
    act: impl AsyncFn(&Client, &str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    if let [name] = &names.names[..] {
        return act(client, &client.resolve(WORKFLOWS, name).await?).await;
    }
    let mut tally = Tally::default();
    for name in &names.names {
        tally.note(act(client, &client.resolve(WORKFLOWS, name).await?).await);
    }
    tally.finish()
}

async fn change(
    client: &Client,
    change: Change,
    names: Names,
    (verb, done): (&str, &str),
) -> anyhow::Result<()> {
    let patch = change.patch(verb).map_err(Usage)?;
    each(client, names, async |client, name| {
        client.patch(WORKFLOWS, name, &patch).await?;
        say(format!("workflow {name} {done}"))
    })
    .await
}

pub(crate) fn say(line: impl std::fmt::Display) -> anyhow::Result<()> {
    Ok(writeln!(std::io::stdout(), "{line}")?)
}
