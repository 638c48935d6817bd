//! `gaggle run`: one pod from an image, without a manifest.

use super::Place;
use super::output::{OutputFormat, write_object};
use super::target::{NamespaceArgs, Query, check_name};
use super::workflow::text;
use super::{exec, logs};
use anyhow::{Context, Result};
use axum::http::Method;
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_client_base::failure::{Killed, Signal, Terminated, Usage};
use gaggle_client_base::follow::follow_one;
use gaggle_client_base::pod::{end_of, started};
use serde_json::{Value, json};
use std::io::{IsTerminal, Write};
use std::ops::ControlFlow;

/// Run one pod from an image
///
/// With --attach, -i or --rm it shows the pod's output, and the exit code is the container's.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES)]
pub struct RunArgs {
    /// The pod's name
    name: String,
    /// The image
    #[arg(long, value_name = "NAME")]
    image: String,
    /// An environment variable, whose value is kept in a Secret (may be repeated)
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_pair)]
    env: Vec<(String, String)>,
    /// The pod's labels [default: run=NAME]
    #[arg(short, long, value_name = "NAME=VALUE,...", value_parser = parse_pair, value_delimiter = ',')]
    labels: Vec<(String, String)>,
    /// A port that the container serves
    #[arg(long)]
    port: Option<u16>,
    /// When the container starts again [default: Never if attached, else Always]
    #[arg(long, value_name = "POLICY", value_parser = ["Always", "OnFailure", "Never"])]
    restart: Option<String>,
    /// When the image is pulled
    #[arg(long, value_name = "POLICY", value_parser = ["Always", "IfNotPresent", "Never"])]
    image_pull_policy: Option<String>,
    /// The words after -- replace the image's entrypoint, instead of being its arguments
    #[arg(long)]
    command: bool,
    /// Wait for the pod and show its output
    #[arg(long)]
    attach: bool,
    /// Attach, and pass standard input to the container
    #[arg(short = 'i', long)]
    stdin: bool,
    /// Give the container a terminal
    #[arg(short, long, requires = "stdin")]
    tty: bool,
    /// Attach, and delete the pod afterwards
    #[arg(long)]
    rm: bool,
    /// Create nothing; with -o yaml, a start for a manifest
    #[arg(long, value_name = "WHERE", value_parser = ["client", "server"], conflicts_with_all = ["attach", "stdin", "rm"])]
    dry_run: Option<String>,
    /// Print the pod: json, yaml or name
    #[arg(short, long, value_name = "FORMAT", conflicts_with_all = ["attach", "stdin", "rm"])]
    output: Option<OutputFormat>,
    #[command(flatten)]
    namespace: NamespaceArgs,
    /// The arguments, after --
    #[arg(last = true, value_name = "ARGS")]
    words: Vec<String>,
}

const EXAMPLES: &str = "\
Examples:
  gaggle run web --image nginx --port 80
  gaggle run shell --image busybox -it --rm -- sh
  gaggle run check --image analysis:1 --rm --command -- python -c 'import uproot'";

fn parse_pair(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, value)| (name.into(), value.into())).ok_or("write NAME=VALUE")
}

impl RunArgs {
    fn container(&self) -> String {
        self.name.replace('.', "-")
    }

    fn is_attached(&self) -> bool {
        self.attach || self.stdin || self.rm
    }

    /// What is typed into a pipe has no terminal's keys in it.
    fn has_tty(&self) -> bool {
        self.tty && std::io::stdin().is_terminal()
    }

    fn pod(&self) -> Value {
        // Kubernetes would expand `$(NAME)` and `$$`.
        let is_expanded = |text: &str| text.contains("$$") || text.contains("$(");
        let literal = |text: &String| if is_expanded(text) { text.replace('$', "$$") } else { text.clone() };
        let env = self.env.iter().map(|(name, value)| json!({"name": name, "value": literal(value)}));
        let mut container = json!({"name": self.container(), "image": self.image});
        for (field, value) in [
            (if self.command { "command" } else { "args" }, self.words.iter().map(literal).collect()),
            ("env", env.collect()),
            ("ports", self.port.iter().map(|port| json!({"containerPort": port})).collect()),
            ("imagePullPolicy", json!(self.image_pull_policy)),
            ("stdin", json!(self.stdin.then_some(true))),
            ("stdinOnce", json!(self.stdin.then_some(true))),
            ("tty", json!(self.has_tty().then_some(true))),
        ] {
            if !value.is_null() && value != json!([]) {
                container[field] = value;
            }
        }
        let labels = if self.labels.is_empty() {
            json!({"run": self.name})
        } else {
            self.labels.iter().cloned().collect()
        };
        let restart = self.restart.as_deref().unwrap_or(if self.is_attached() { "Never" } else { "Always" });
        json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": self.name, "labels": labels},
            "spec": {"restartPolicy": restart, "containers": [container]},
        })
    }

    fn print(&self, pod: &Value) -> Result<()> {
        let mut out = std::io::stdout();
        let dry = self.dry_run.as_ref().map_or("", |_| " (dry run)");
        match &self.output {
            None | Some(OutputFormat::Wide) => Ok(writeln!(out, "pod/{} created{dry}", self.name)?),
            Some(OutputFormat::Name) => Ok(writeln!(out, "pod/{}", self.name)?),
            Some(format) => write_object(&mut out, pod, format),
        }
    }
}

pub(crate) async fn run(place: &Place, args: RunArgs) -> Result<()> {
    check_name(&args.name)?;
    if args.command && args.words.is_empty() {
        return Err(Usage("--command needs a command after --".into()).into());
    }
    if args.dry_run.as_deref() == Some("client") {
        let mut pod = args.pod();
        args.namespace.namespace.iter().for_each(|name| pod["metadata"]["namespace"] = name.as_str().into());
        return args.print(&pod);
    }
    if args.tty && !args.has_tty() {
        eprintln!("Unable to use a TTY: standard input is not a terminal");
    }
    let connection = Connection::open(place).await?;
    let namespace = format!("/api/v1/namespaces/{}", args.namespace.resolve(&connection)?);
    let pods = format!("{namespace}/pods");
    let pod = if args.env.is_empty() || args.dry_run.is_some() {
        let query = Query::default().with_some("dryRun", args.dry_run.as_ref().map(|_| "All"));
        connection.post(&query.on(&pods), &args.pod()).await?
    } else {
        create_with_secret(&connection, &namespace, &args).await?
    };
    if !args.is_attached() {
        return args.print(&pod);
    }
    let ended = tokio::select! {
        ended = attend(&connection, &pods, &args) => ended,
        _ = tokio::signal::ctrl_c() => Err(Killed(Signal::Interrupt).into()),
        signal = gaggle_client_base::platform::termination() => Err(Killed(signal?).into()),
    };
    if args.rm {
        match connection.write(Method::DELETE, &format!("{pods}/{}", args.name), JSON, &json!({})).await {
            Err(error) if !error.is_not_found() => return Err(error.into()),
            _ => eprintln!("pod \"{}\" deleted", args.name),
        }
    }
    ended
}

/// Creates the pod, and a Secret with the values of `--env` that goes with it. More people may read a pod than a Secret.
async fn create_with_secret(connection: &Connection, namespace: &str, args: &RunArgs) -> Result<Value> {
    // Not every variable's name is a valid key.
    let keys = || args.env.iter().enumerate().map(|(index, variable)| (index.to_string(), variable));
    let values: Value = keys().map(|(key, (_, value))| (key, value.as_str())).collect();
    let metadata = json!({"generateName": format!("{}-env-", args.container())});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": values});
    let secret = connection.post(&format!("{namespace}/secrets"), &secret).await?;
    let secret = text(&secret["metadata"]["name"]);
    let path = format!("{namespace}/secrets/{secret}");

    let mut pod = args.pod();
    let variable =
        |name, key| json!({"name": name, "valueFrom": {"secretKeyRef": {"name": secret, "key": key}}});
    pod["spec"]["containers"][0]["env"] = keys().map(|(key, (name, _))| variable(name, key)).collect();
    let pod = match connection.post(&format!("{namespace}/pods"), &pod).await {
        Ok(pod) => pod,
        Err(error) => {
            let deleted = connection.write(Method::DELETE, &path, JSON, &json!({})).await;
            deleted.with_context(|| format!("{error}, and the Secret {secret} is left"))?;
            return Err(error.into());
        }
    };
    let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": args.name, "uid": pod["metadata"]["uid"]});
    let patch = json!({"metadata": {"ownerReferences": [owner]}});
    connection.patch(&path, &patch).await?;
    Ok(pod)
}

/// Shows the container's first run, and ends as it did.
async fn attend(connection: &Connection, pods: &str, args: &RunArgs) -> Result<()> {
    let name = &args.name;
    let container = &args.container();
    started(connection, pods, name, container, |why| eprintln!("{why}"))
        .await
        .with_context(|| format!("the pod {name} cannot start"))?;
    let log = Query::default().with("follow", "true").on(&format!("{pods}/{name}/log"));
    let attach = Query::default().with("stdin", "true");
    let attach = if args.has_tty() { attach.with("stdout", "true").with("tty", "true") } else { attach };
    let attach = attach.on(&format!("{pods}/{name}/attach"));
    let socket = if args.stdin { Some(connection.socket(&attach, exec::PROTOCOL).await) } else { None };
    match socket {
        Some(Ok(socket)) if args.has_tty() => {
            eprintln!("If you don't see a command prompt, press Enter.");
            let _raw = gaggle_client_base::platform::RawMode::enter()?;
            exec::talk(socket, true, true).await?;
        }
        // The log also has what was printed before the attachment.
        Some(Ok(socket)) => {
            let feeding = async { exec::talk(socket, true, false).await.and(Ok(())) };
            tokio::try_join!(feeding, logs::print(connection, &log, None))?;
        }
        Some(Err(error))
            if end_of(&connection.get(&format!("{pods}/{name}"), JSON).await?, container).is_none() =>
        {
            return Err(error.into());
        }
        _ => logs::print(connection, &log, None).await?,
    }
    let end = follow_one(connection, pods, name, |pod| {
        Ok(end_of(pod.context("the pod was deleted")?, container)
            .map_or(ControlFlow::Continue(()), ControlFlow::Break))
    });
    let end = end.await?;
    if let Some(reason) = end["reason"].as_str().filter(|reason| !matches!(*reason, "Completed" | "Error")) {
        eprintln!("{}", format!("{reason}: {}", text(&end["message"])).trim_end_matches([':', ' ']));
    }
    match end["exitCode"].as_u64() {
        Some(0) => Ok(()),
        code => Err(Terminated(code.and_then(|code| code.try_into().ok()).unwrap_or(1)).into()),
    }
}
