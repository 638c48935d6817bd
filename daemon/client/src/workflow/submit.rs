//! `submit` and `resubmit`.

use super::{Names, each, logs, text, tree, watch};
use crate::manifests;
use crate::output::OutputFormat;
use crate::target::Query;
use anyhow::{Context, Result, ensure};
use clap::Args;
use gaggle_client_base::failure::{Tally, Usage};
use gaggle_client_base::workflow::{Client, WORKFLOWS};
use gaggle_model::typing::Typing;
use gaggle_workflow::expr::print;
use gaggle_workflow::submit::{Overrides, plural, resubmission, workflow_from};
use serde_json::Value;
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
pub(super) struct SubmitArgs {
    /// Files, directories, URLs, or - for standard input
    #[arg(value_name = "FILE", required_unless_present = "from", conflicts_with = "from", value_hint = clap::ValueHint::AnyPath)]
    files: Vec<String>,
    /// A stored object to run, such as workflowtemplate/skim or cronwf/nightly
    #[arg(long, value_name = "KIND/NAME")]
    from: Option<String>,
    /// Validate and print the workflow without starting it
    #[arg(long, visible_alias = "server-dry-run", conflicts_with = "following")]
    dry_run: bool,
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    then: Then,
}

#[derive(Args, Debug)]
pub(super) struct ResubmitArgs {
    #[command(flatten)]
    names: Names,
    /// Reuse the outputs of the steps that succeeded
    #[arg(long)]
    memoized: bool,
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    then: Then,
}

#[derive(Args, Debug)]
struct Options {
    /// A workflow parameter (may be repeated)
    #[arg(short, long, value_name = "NAME=VALUE")]
    parameter: Vec<String>,
    /// A YAML or JSON map of parameters
    #[arg(short = 'f', long, value_name = "FILE")]
    parameter_file: Option<PathBuf>,
    /// Override metadata.name
    #[arg(long)]
    name: Option<String>,
    /// Override metadata.generateName
    #[arg(long, value_name = "PREFIX")]
    generate_name: Option<String>,
    /// Override the entrypoint
    #[arg(long, value_name = "TEMPLATE")]
    entrypoint: Option<String>,
    /// Override the ServiceAccount
    #[arg(long, value_name = "NAME")]
    serviceaccount: Option<String>,
    /// The priority among workflows that wait for a lock
    #[arg(long)]
    priority: Option<i32>,
    /// Labels to add
    #[arg(short, long, value_name = "NAME=VALUE,...")]
    labels: Option<String>,
}

impl Options {
    fn overrides(self) -> Result<Overrides> {
        let mut parameters = Vec::new();
        if let Some(file) = &self.parameter_file {
            parameters = read_parameters(file).context("cannot read the parameter file")?;
        }
        parameters.extend(self.parameter);
        let Self {
            name,
            generate_name,
            entrypoint: entry_point,
            serviceaccount: service_account,
            priority,
            labels,
            ..
        } = self;
        Ok(Overrides {
            name,
            generate_name,
            entry_point,
            service_account,
            priority,
            parameters,
            labels: labels.unwrap_or_default(),
        })
    }
}

fn read_parameters(file: &Path) -> Result<Vec<String>> {
    let mut parameters = Vec::new();
    let name = manifests::source_name(file);
    let documents = manifests::documents(&manifests::read_file(file)?, &name)?;
    ensure!(!documents.is_empty(), "{name} is empty");
    for (source, mut document, words) in documents {
        manifests::warn_of_words(&source, &Typing::Unknown.settle(&words, &mut document));
        let map = document.as_object().with_context(|| format!("{source}: not a map of names to values"))?;
        for (name, value) in map {
            ensure!(!value.is_null(), "{source}: {name} has no value; write \"\" for an empty one");
            parameters.push(format!("{name}={}", print(value)));
        }
    }
    Ok(parameters)
}

#[derive(Args, Debug)]
pub(super) struct Then {
    /// Show the progress until the workflow ends
    #[arg(long, group = "following")]
    watch: bool,
    /// Wait until the workflow ends
    #[arg(short, long, group = "following")]
    wait: bool,
    /// Print the logs until the workflow ends
    #[arg(long, conflicts_with = "watch")]
    log: bool,
    /// json, yaml, name or wide
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<OutputFormat>,
}

impl Then {
    /// Prints workflows that have just been started, and follows them as asked.
    pub(super) async fn follow(&self, client: &Client, workflows: &[Value]) -> Result<()> {
        workflows
            .iter()
            .filter(|_| !self.watch)
            .try_for_each(|workflow| tree::show(workflow, self.output.as_ref()))?;
        let mut tally = Tally::default();
        for workflow in workflows {
            let (client, name) = (client.beside(workflow), text(&workflow["metadata"]["name"]));
            if self.log {
                logs::run(&client, logs::LogsArgs::following(name)).await?;
            }
            if self.watch {
                tally.note(watch::watch(&client, name).await);
            } else if self.wait || self.log {
                tally.note(
                    watch::until_finished(&client, name).await.and_then(|workflow| watch::verdict(&workflow)),
                );
            }
        }
        tally.finish()
    }
}

pub(super) async fn submit(client: &Client, args: SubmitArgs) -> Result<()> {
    let workflows = match &args.from {
        None => super::sources::read(client, &args.files, Some(WORKFLOWS))
            .await?
            .into_iter()
            .map(|manifest| manifest.object)
            .collect(),
        Some(from) => {
            let parsed = from.split_once('/').and_then(|(kind, name)| Some((plural(kind)?, name)));
            let (plural, name) = parsed.ok_or_else(|| {
                Usage(format!(
                    "--from {from}: write workflowtemplate/NAME, clusterworkflowtemplate/NAME or cronwf/NAME"
                ))
            })?;
            vec![workflow_from(&client.get(plural, name).await?)]
        }
    };
    let (overrides, mut created, mut tally) = (args.options.overrides()?, Vec::new(), Tally::default());
    for workflow in workflows {
        let query = Query::default().with_some("dryRun", args.dry_run.then_some("All"));
        created.extend(tally.note(
            client.create(&overrides.apply(workflow).map_err(Usage)?, query).await.map_err(Into::into),
        ));
    }
    args.then.follow(client, &created).await.and(tally.finish())
}

pub(super) async fn resubmit(client: &Client, args: ResubmitArgs) -> Result<()> {
    let overrides = args.options.overrides()?;
    each(client, args.names, async |client, name| {
        let workflow =
            resubmission(&client.summary(name).await?, args.memoized).map_err(anyhow::Error::msg)?;
        let workflow = overrides.apply(workflow).map_err(Usage)?;
        args.then.follow(client, &[client.create(&workflow, Query::default()).await?]).await
    })
    .await
}
