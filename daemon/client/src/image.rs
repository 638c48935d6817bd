//! `gaggle image`: the container images of the cluster's desktops, without a registry.

use super::Place;
use super::connection::{Connection, JSON};
use super::failure::Tally;
use super::output::{OutputFormat, write_object};
use super::table::{Columns, text};
use super::target::Query;
use anyhow::{Context, anyhow, bail, ensure};
use axum::body::Body;
use axum::http::{Method, Request, header};
use clap::Subcommand;
use futures::TryStreamExt;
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
/// Nodes fetch images from each other, so no registry is needed.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES)]
pub struct ImageArgs {
    #[command(subcommand)]
    command: ImageCommand,
}

#[derive(Debug, Subcommand)]
enum ImageCommand {
    /// Put the images of a `docker save` file into the cluster
    Load {
        /// The file, or - for standard input
        #[arg(value_name = "FILE|-")]
        file: PathBuf,
    },
    /// List the images that the nodes have
    Ls {
        /// json: everything, for scripts
        #[arg(short, long, value_name = "FORMAT")]
        output: Option<ListFormat>,
    },
    /// Remove images from the Docker engines of all nodes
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
const LOAD_DENIED: &str = "\
Forbidden: only an administrator may load images, since they replace those of all users. Ask one to run \
`sudo gaggle image load FILE`, or to grant you the role cluster-admin with `sudo gaggle kubeconfig`. Python and conda \
packages need no image: use `gaggle map --packages FILE`";
/// The bytes of one read from the file; each is one piece of the upload.
const PIECE_BYTES: usize = 256 << 10;
const REDRAW: Duration = Duration::from_millis(200);

impl ImageArgs {
    pub(crate) fn is_load(&self) -> bool {
        matches!(self.command, ImageCommand::Load { .. })
    }
}

pub async fn run(place: &Place, args: ImageArgs) -> anyhow::Result<()> {
    match args.command {
        ImageCommand::Load { file } => load(place, file).await,
        ImageCommand::Ls { output } => list(place, output).await,
        ImageCommand::Rm { names } => {
            let (connection, mut tally) = (Connection::open(place).await?, Tally::default());
            for name in names {
                tally.note(remove(&connection, &name).await);
            }
            tally.finish()
        }
    }
}

async fn remove(connection: &Connection, name: &str) -> anyhow::Result<()> {
    let path = Query::default().with("name", name).on(IMAGES);
    let answer = connection.write(Method::DELETE, &path, JSON, &Value::Null).await?;
    let nodes =
        |field: &str| answer[field].as_array().into_iter().flatten().map(text).collect::<Vec<_>>().join(", ");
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
    ensure!(!removed.is_empty(), "no node has the image {name}; see `gaggle image ls`");
    Ok(())
}

async fn load(place: &Place, file: PathBuf) -> anyhow::Result<()> {
    let connection = Connection::open(place).await?;
    let (reader, size) = open(&file).await?;
    let bar = progress_bar(size);
    let sent = bar.clone();
    let pieces = ReaderStream::with_capacity(reader, PIECE_BYTES)
        .inspect_ok(move |piece| sent.inc(piece.len() as u64));
    let request = Request::post(IMAGES)
        .header(header::CONTENT_TYPE, "application/x-tar")
        .header(header::ACCEPT, JSON)
        .body(Body::from_stream(pieces))?;
    let response = connection.send(request).await;
    bar.finish_and_clear();
    ensure!(response.is_ok() || may_load(&connection).await, "{}", LOAD_DENIED);
    // The daemon has seen bytes and no name.
    let response = response.map_err(|error| anyhow!("{}: {:#}", file.display(), anyhow!(error)))?;
    const MAX_REPORT_BYTES: usize = 1 << 20;
    let report = axum::body::to_bytes(response.into_body(), MAX_REPORT_BYTES).await?;
    let report: Value = serde_json::from_slice(&report).context("the daemon did not answer with JSON")?;
    if let Some(error) = report["error"].as_str() {
        bail!("{}: {error}", file.display());
    }
    let loaded: Vec<&str> =
        report["loaded"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    ensure!(!loaded.is_empty(), "{} contains no image: make it with `docker save NAME`", file.display());
    for name in loaded {
        writeln!(std::io::stdout(), "loaded {name}")?;
    }
    for warning in report["warnings"].as_array().into_iter().flatten() {
        eprintln!("Warning: {}", text(warning));
    }
    Ok(())
}

/// A refusal during a long upload may show only as a broken connection, so the API is asked. True without an answer.
async fn may_load(connection: &Connection) -> bool {
    let review = json!({
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SelfSubjectAccessReview",
        "spec": {"nonResourceAttributes": {"verb": "post", "path": IMAGES}},
    });
    let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    let answer = connection.write(Method::POST, path, JSON, &review).await;
    !answer.is_ok_and(|answer| answer["status"]["allowed"] == false)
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

async fn list(place: &Place, output: Option<ListFormat>) -> anyhow::Result<()> {
    let answer = Connection::open(place).await?.get(IMAGES, JSON).await?;
    let mut out = std::io::stdout().lock();
    if let Some(ListFormat::Json) = output {
        write_object(&mut out, &answer, &OutputFormat::Json)?;
        return Ok(());
    }
    let mut rows = vec![["IMAGE", "NODES", "ID", "ARCH", "STATUS"].map(str::to_owned).to_vec()];
    let listed = &answer["images"];
    rows.extend(listed.as_array().into_iter().flatten().flat_map(image_rows));
    Columns::default().print(&mut out, &rows)?;
    Ok(())
}

/// One row per build of an image. An older daemon lists no builds.
fn image_rows(image: &Value) -> impl Iterator<Item = Vec<String>> {
    const SHORT_ID: usize = 12;
    let builds = image["builds"].as_array().map_or(std::slice::from_ref(image), Vec::as_slice);
    builds.iter().map(|build| {
        let nodes: Vec<String> = build["nodes"].as_array().into_iter().flatten().map(text).collect();
        let field = |name: &str| build[name].as_str().unwrap_or("-");
        let id = field("id").trim_start_matches("sha256:").chars().take(SHORT_ID).collect();
        let status = build["outdated"].as_bool().map_or("-", |old| if old { "outdated" } else { "current" });
        vec![text(&image["name"]), nodes.join(","), id, field("architecture").into(), status.into()]
    })
}
