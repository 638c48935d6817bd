//! `gaggle image`: the container images of the cluster's desktops, without a registry.

use super::Place;
use super::output::{OutputFormat, write_object};
use super::table::{Columns, text};
use super::target::Query;
use anyhow::{Context, anyhow, bail, ensure};
use axum::body::Body;
use axum::http::{Method, Request, header};
use clap::Subcommand;
use futures::TryStreamExt;
use gaggle_client_base::connection::{JSON, RequestError};
use gaggle_client_base::failure::Tally;
use gaggle_client_base::json::items;
use gaggle_client_base::workflow::Client;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde_json::{Value, json};
use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::pin::Pin;
use std::time::Duration;
use tokio::io::AsyncRead;
use tokio_util::io::ReaderStream;

/// Load, list and remove container images
///
/// Nodes fetch images from each other, so no registry is needed. What a user loads is for their namespace, and what
/// the administrator loads is for all.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES)]
pub struct ImageArgs {
    #[command(subcommand)]
    command: ImageCommand,
    /// Act only for this namespace
    #[arg(short, long, global = true, value_name = "NAME")]
    namespace: Option<String>,
}

#[derive(Debug, Subcommand)]
enum ImageCommand {
    /// Put the images of a `docker save` file into the cluster
    Load {
        /// The file, or - for standard input
        #[arg(value_name = "FILE|-")]
        file: PathBuf,
    },
    /// List the images that you can use
    Ls {
        /// json: everything, for scripts
        #[arg(short, long, value_name = "FORMAT")]
        output: Option<ListFormat>,
    },
    /// Remove the cluster's copies of images from all nodes
    Rm {
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum ListFormat {
    Json,
}

const EXAMPLES: &str = "\
Examples:
  docker save analysis:1 | gaggle image load -
  gaggle image load analysis.tar
  gaggle image ls
  gaggle image rm analysis:1";

const IMAGES: &str = "/gaggle/v1/images";
const IF_LOAD_IS_DENIED: &str = "\
An administrator can run `sudo gaggle image load FILE -n NAMESPACE`. Python and conda packages need no image: use \
`gaggle map --packages FILE`";
/// The bytes of one read from the file; each is one piece of the upload.
const PIECE_BYTES: usize = 256 << 10;
const REDRAW: Duration = Duration::from_millis(200);

pub(crate) async fn run(place: &Place, args: ImageArgs) -> anyhow::Result<()> {
    let client = Client::open(place, args.namespace).await?;
    match args.command {
        ImageCommand::Load { file } => load(&client, file).await,
        ImageCommand::Ls { output } => list(&client, output).await,
        ImageCommand::Rm { names } => {
            let mut tally = Tally::default();
            for name in names {
                tally.note(remove(&client, &name).await);
            }
            tally.finish()
        }
    }
}

/// The route for loading and removing: the cluster's for an administrator who names no namespace, else the namespace's.
async fn route(client: &Client, query: Query) -> anyhow::Result<String> {
    let review = json!({
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SelfSubjectAccessReview",
        "spec": {"nonResourceAttributes": {"verb": "post", "path": IMAGES}},
    });
    let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    if client.asked.is_none() && client.connection.post(path, &review).await?["status"]["allowed"] == true {
        return Ok(query.with("namespace", &client.namespace).on(IMAGES));
    }
    Ok(query.on(&format!("/gaggle/v1/namespaces/{}/images", client.namespace)))
}

async fn remove(client: &Client, name: &str) -> anyhow::Result<()> {
    let path = route(client, Query::default().with("name", name)).await?;
    let answer = client.connection.write(Method::DELETE, &path, JSON, &Value::Null).await?;
    let nodes = |field: &str| items(&answer[field]).iter().map(text).collect::<Vec<_>>().join(", ");
    let (removed, unreachable) = (nodes("removed"), nodes("unreachable"));
    if !removed.is_empty() {
        writeln!(std::io::stdout(), "removed {name} from {removed}")?;
    }
    if !unreachable.is_empty() {
        eprintln!("Warning: {unreachable} may still have {name}; repeat the command when they are on");
    }
    let failed = answer["failed"].as_object().into_iter().flatten();
    let failed: Vec<_> = failed.map(|(node, why)| format!("{node} keeps {name}: {}", text(why))).collect();
    ensure!(failed.is_empty(), "{}", failed.join("\n"));
    ensure!(
        !removed.is_empty(),
        "the cluster has no image {name} that you may remove; see `gaggle image ls`. `docker rmi` removes a desktop's own"
    );
    Ok(())
}

async fn load(client: &Client, file: PathBuf) -> anyhow::Result<()> {
    let connection = &client.connection;
    let path = route(client, Query::default()).await?;
    let (reader, size) = open(&file).await?;
    let bar = progress_bar(size);
    let sent = bar.clone();
    let pieces = ReaderStream::with_capacity(reader, PIECE_BYTES)
        .inspect_ok(move |piece| sent.inc(piece.len() as u64));
    let request = Request::post(&path)
        .header(header::CONTENT_TYPE, "application/x-tar")
        .header(header::ACCEPT, JSON)
        .body(Body::from_stream(pieces))?;
    let response = connection.send(request).await;
    bar.finish_and_clear();
    // A refusal during a long upload may show only as a broken connection, so an empty one is tried.
    if response.is_err()
        && let Err(RequestError::Refused(status)) = connection.post(&path, &Value::Null).await
        && status.code == 403
    {
        bail!("{}\n{IF_LOAD_IS_DENIED}", status.message.trim_end());
    }
    // The daemon has seen bytes and no name.
    let response = response.map_err(|error| anyhow!("{}: {:#}", file.display(), anyhow!(error)))?;
    const MAX_REPORT_BYTES: usize = 1 << 20;
    let report = axum::body::to_bytes(response.into_body(), MAX_REPORT_BYTES).await?;
    let report: Value = serde_json::from_slice(&report).context("the daemon did not answer with JSON")?;
    if let Some(error) = report["error"].as_str() {
        bail!("{}: {error}", file.display());
    }
    let loaded: Vec<&str> = items(&report["loaded"]).iter().filter_map(Value::as_str).collect();
    ensure!(
        !loaded.is_empty(),
        "{} contains no tagged image: make it with `docker save NAME`",
        file.display()
    );
    for name in loaded {
        writeln!(std::io::stdout(), "loaded {name}")?;
    }
    for warning in items(&report["warnings"]) {
        eprintln!("Warning: {}", text(warning));
    }
    Ok(())
}

type Reader = Pin<Box<dyn AsyncRead + Send>>;

/// The bytes of the file, and how many there are, where that is known.
async fn open(file: &PathBuf) -> anyhow::Result<(Reader, Option<u64>)> {
    if file.as_os_str() == "-" {
        ensure!(
            !std::io::stdin().is_terminal(),
            "standard input is the terminal: docker save NAME | gaggle image load -"
        );
        return Ok((Box::pin(tokio::io::stdin()), None));
    }
    let named = || format!("the image file {}", file.display());
    let opened = tokio::fs::File::open(file).await.with_context(named)?;
    let about = opened.metadata().await.with_context(named)?;
    ensure!(!about.is_dir(), "{} is a directory: give a file of `docker save`", file.display());
    Ok((Box::pin(opened), about.is_file().then_some(about.len())))
}

/// Drawn on a terminal only; hidden in scripts.
fn progress_bar(size: Option<u64>) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(size, ProgressDrawTarget::stderr());
    let template = match size {
        Some(_) => "loading {bar:32} {bytes}/{total_bytes} {bytes_per_sec} {eta}",
        None => "loading {spinner} {bytes} {bytes_per_sec}",
    };
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar.enable_steady_tick(REDRAW);
    bar
}

async fn list(client: &Client, output: Option<ListFormat>) -> anyhow::Result<()> {
    let mut answer = client.connection.get(IMAGES, JSON).await?;
    if let Some((images, asked)) = answer["images"].as_array_mut().zip(client.asked.as_deref()) {
        images.retain(|image| image["namespace"].as_str().is_none_or(|own| own == asked));
    }
    let mut out = std::io::stdout().lock();
    if let Some(ListFormat::Json) = output {
        return write_object(&mut out, &answer, &OutputFormat::Json);
    }
    let mut rows = vec![["IMAGE", "NODES", "ID", "ARCH", "STATUS", "NAMESPACE"].map(str::to_owned).to_vec()];
    rows.extend(items(&answer["images"]).iter().flat_map(image_rows));
    Columns::default().print(&mut out, &rows)?;
    Ok(())
}

/// One row per build of an image.
fn image_rows(image: &Value) -> impl Iterator<Item = Vec<String>> {
    const SHORT_ID: usize = 12;
    let builds = items(&image["builds"]).iter();
    builds.map(|build| {
        let nodes: Vec<String> = items(&build["nodes"]).iter().map(text).collect();
        let field = |name: &str| build[name].as_str().unwrap_or("-");
        let id = field("id").trim_start_matches("sha256:").chars().take(SHORT_ID).collect();
        let status = build["outdated"].as_bool().map_or("-", |old| if old { "outdated" } else { "current" });
        let namespace = image["namespace"].as_str().unwrap_or("(all)");
        vec![
            text(&image["name"]),
            nodes.join(","),
            id,
            field("architecture").into(),
            status.into(),
            namespace.into(),
        ]
    })
}
