//! `template`, `cluster-template`, `cron` and `lint`.

use super::{Names, list, say, sources, text};
use crate::output::{OutputFormat, write_object};
use crate::target::Query;
use anyhow::{Result, anyhow};
use axum::http::Method;
use clap::{Args, Subcommand};
use gaggle_client_base::connection::JSON;
use gaggle_client_base::failure::Tally;
use gaggle_client_base::workflow::Client;
use serde_json::json;

#[derive(Args, Debug)]
pub(super) struct Files {
    /// Files, directories, URLs, or - for standard input
    #[arg(required = true, value_name = "FILE", value_hint = clap::ValueHint::AnyPath)]
    files: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub(super) enum Verb {
    /// Create them from manifests
    Create(Files),
    /// Replace them by manifests
    Update(Files),
    /// List them
    List(list::ListArgs),
    /// Print one
    Get {
        name: String,
        /// yaml or json
        #[arg(short, long, value_name = "FORMAT", default_value = "yaml")]
        output: OutputFormat,
    },
    /// Delete them
    Delete(list::DeleteArgs),
    /// Validate manifests
    Lint(Files),
}

#[derive(Debug, Subcommand)]
pub(super) enum CronVerb {
    #[command(flatten)]
    Common(Verb),
    /// Schedule no further runs
    Suspend(Names),
    /// Schedule runs again
    Resume(Names),
}

pub(super) async fn run(client: &Client, plural: &str, verb: Verb) -> Result<()> {
    match verb {
        Verb::Create(Files { files }) => {
            for manifest in sources::read(client, &files, Some(plural)).await? {
                let created = client.create(&manifest.object, Query::default()).await?;
                say(format!("{} '{}' created", manifest.kind(), text(&created["metadata"]["name"])))?;
            }
            Ok(())
        }
        Verb::Update(Files { files }) => {
            for manifest in sources::read(client, &files, Some(plural)).await? {
                let (client, name, mut object) =
                    (client.beside(&manifest.object), manifest.name()?, manifest.object.clone());
                let stored = client.get(plural, name).await?;
                object["metadata"]["resourceVersion"] = stored["metadata"]["resourceVersion"].clone();
                object["status"] = stored["status"].clone();
                client.connection.write(Method::PUT, &client.path(plural, name)?, JSON, &object).await?;
                say(format!("{} '{name}' updated", manifest.kind()))?;
            }
            Ok(())
        }
        Verb::List(args) => list::list(client, plural, args).await,
        Verb::Get { name, output } => {
            write_object(&mut std::io::stdout(), &client.get(plural, &name).await?, &output)
        }
        Verb::Delete(args) => list::delete(client, plural, args).await,
        Verb::Lint(files) => lint(client, files).await,
    }
}

pub(super) async fn cron(client: &Client, verb: CronVerb) -> Result<()> {
    let (Names { names }, suspend) = match verb {
        CronVerb::Common(verb) => return run(client, "cronworkflows", verb).await,
        CronVerb::Suspend(names) => (names, true),
        CronVerb::Resume(names) => (names, false),
    };
    for name in names {
        client.patch("cronworkflows", &name, &json!({"spec": {"suspend": suspend}})).await?;
        say(format!("CronWorkflow '{name}' {}", if suspend { "suspended" } else { "resumed" }))?;
    }
    Ok(())
}

pub(super) async fn lint(client: &Client, Files { files }: Files) -> Result<()> {
    let mut tally = Tally::default();
    for manifest in sources::read(client, &files, None).await? {
        let checked = client.create(&manifest.object, Query::default().with("dryRun", "All")).await;
        // The server looks for the name only after it has validated the object.
        if let Some(error) = checked.err().filter(|error| error.reason() != "AlreadyExists") {
            tally.note::<()>(Err(anyhow!("{}: {error}", manifest.source)));
        }
    }
    tally.finish().and_then(|()| say("no linting errors found"))
}
