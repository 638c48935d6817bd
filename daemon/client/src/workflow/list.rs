//! `list` and `delete`, which select objects by the same flags.

use super::{say, text, tree, watch};
use crate::describe::age;
use crate::output::{OutputFormat, write_object};
use crate::table::Columns;
use crate::target::Query;
use anyhow::Result;
use axum::http::Method;
use clap::Args;
use gaggle_client_base::connection::JSON;
use gaggle_client_base::duration;
use gaggle_client_base::failure::{Tally, Usage};
use gaggle_client_base::workflow::{Client, WORKFLOWS};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use std::time::Duration;

#[derive(Args, Debug, Default, PartialEq)]
struct Filter {
    /// A label selector
    #[arg(short = 'l', long)]
    selector: Option<String>,
    /// Only names with this prefix
    #[arg(long)]
    prefix: Option<String>,
    /// Only these phases, such as Failed,Error
    #[arg(long, value_delimiter = ',', value_name = "PHASE")]
    status: Vec<String>,
    /// Only finished workflows
    #[arg(long)]
    completed: bool,
    /// Only unfinished workflows
    #[arg(long)]
    running: bool,
    /// Only workflows that finished longer ago than this, such as 3h or 7d
    #[arg(long, value_name = "AGE", value_parser = duration::parse)]
    older: Option<Duration>,
    /// Only workflows created within this time
    #[arg(long, value_name = "AGE", value_parser = duration::parse)]
    since: Option<Duration>,
}

#[derive(Args, Debug)]
struct Selection {
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// In all namespaces
    #[arg(short = 'A', long, conflicts_with = "names")]
    all_namespaces: bool,
    #[command(flatten)]
    filter: Filter,
}

impl Selection {
    async fn objects(&self, client: &Client, plural: &str) -> Result<Vec<Value>> {
        let Self { filter, .. } = self;
        let scope = client.within(if self.all_namespaces { "" } else { &client.namespace });
        let mut objects =
            scope.list(plural, Query::default().with_some("labelSelector", filter.selector.as_ref())).await?;
        let newest = objects.first().map(|object| object["metadata"]["name"].clone()).unwrap_or_default();
        let age =
            |time: &Value| Duration::try_from(Timestamp::now().duration_since(text(time).parse().ok()?)).ok();
        objects.retain(|object| {
            let (name, is_finished) = (text(&object["metadata"]["name"]), watch::is_finished(object));
            (self.names.is_empty()
                || self.names.iter().any(|given| given == name || (given == "@latest" && newest == name)))
                && filter.prefix.as_ref().is_none_or(|prefix| name.starts_with(prefix))
                && (filter.status.is_empty()
                    || filter.status.iter().any(|phase| phase == tree::phase(object)))
                && !(if is_finished { filter.running } else { filter.completed })
                && age(&object["status"]["finishedAt"]) >= filter.older
                && filter
                    .since
                    .is_none_or(|since| age(&object["metadata"]["creationTimestamp"]) <= Some(since))
        });
        Ok(objects)
    }
}

#[derive(Args, Debug)]
pub(super) struct ListArgs {
    #[command(flatten)]
    selection: Selection,
    /// json, yaml, name or wide
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<OutputFormat>,
    /// Leave out the header line
    #[arg(long)]
    no_headers: bool,
}

#[derive(Args, Debug)]
pub(super) struct DeleteArgs {
    #[command(flatten)]
    selection: Selection,
    /// Delete all in the namespace
    #[arg(long, conflicts_with = "names")]
    all: bool,
    /// Only print what would be deleted
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn list(client: &Client, plural: &str, args: ListArgs) -> Result<()> {
    let objects = args.selection.objects(client, plural).await?;
    match &args.output {
        Some(OutputFormat::Name) => {
            return objects.iter().try_for_each(|object| say(text(&object["metadata"]["name"])));
        }
        None | Some(OutputFormat::Wide) => {}
        Some(format) => return write_object(&mut std::io::stdout(), &objects.into(), format),
    }
    if objects.is_empty() {
        eprintln!("No {plural} found");
        return Ok(());
    }
    let columns = match plural {
        WORKFLOWS => "NAMESPACE,NAME,STATUS,AGE,DURATION,PRIORITY,MESSAGE",
        "cronworkflows" => "NAMESPACE,NAME,AGE,LAST RUN,SCHEDULES,TIMEZONE,SUSPENDED",
        _ => "NAMESPACE,NAME,AGE",
    };
    let columns = columns.split(',').skip((!args.selection.all_namespaces).into());
    let header = (!args.no_headers).then(|| columns.clone().map(Into::into).collect());
    let rows = objects.iter().map(|object| columns.clone().map(|column| cell(object, column)).collect());
    Ok(Columns::default().print(&mut std::io::stdout(), &Vec::from_iter(header.into_iter().chain(rows)))?)
}

fn cell(object: &Value, column: &str) -> String {
    let (metadata, spec, status) = (&object["metadata"], &object["spec"], &object["status"]);
    match column {
        "STATUS" => tree::phase(object).into(),
        "AGE" => age::since(&metadata["creationTimestamp"], Timestamp::now()),
        "LAST RUN" => age::since(&status["lastScheduledTime"], Timestamp::now()),
        "DURATION" => tree::duration(status),
        "PRIORITY" => spec["priority"].as_i64().unwrap_or(0).to_string(),
        "MESSAGE" => text(&status["message"]).into(),
        "SCHEDULES" => {
            Vec::from_iter(super::items(&spec["schedules"]).iter().chain(spec.get("schedule")).map(text))
                .join(",")
        }
        "TIMEZONE" => spec["timezone"].as_str().unwrap_or("UTC").into(),
        "SUSPENDED" => (spec["suspend"] == true).to_string(),
        field => text(&metadata[field.to_lowercase()]).into(),
    }
}

pub(super) async fn delete(
    client: &Client,
    plural: &str,
    DeleteArgs { selection, all, dry_run }: DeleteArgs,
) -> Result<()> {
    if !all && selection.names.is_empty() && selection.filter == Filter::default() {
        return Err(Usage(
            "say what to delete: a name, @latest, a filter such as --completed, or --all".into(),
        )
        .into());
    }
    let (objects, mut tally) = (selection.objects(client, plural).await?, Tally::default());
    for name in &selection.names {
        if !objects.iter().any(|object| name == "@latest" || object["metadata"]["name"] == *name) {
            tally.note::<()>(Err(anyhow::anyhow!(
                "{name} was not found among the {plural} of the namespace {}",
                client.namespace
            )));
        }
    }
    for object in &objects {
        let name = text(&object["metadata"]["name"]);
        let path = client.beside(object).path(plural, name)?;
        let options = json!({"propagationPolicy": "Background"});
        let deletion =
            async { anyhow::Ok(client.connection.write(Method::DELETE, &path, JSON, &options).await?) };
        if dry_run || tally.note(deletion.await).is_some() {
            let dry = if dry_run { " (dry-run)" } else { "" };
            say(format!("{} '{name}' deleted{dry}", text(&object["kind"])))?;
        }
    }
    tally.finish()
}
