//! `gaggle cp`: files into and out of a container, as a tar stream through `exec`.

mod unpack;

use super::Place;
use super::logs::{choose_pod, default_container};
use super::target::{NamespaceArgs, check_name};
use anyhow::{Context, Result, anyhow, bail};
use gaggle_base::platform::{to_bytes, to_path};
use gaggle_client_base::connection::{Connection, explain};
use gaggle_client_base::failure::{Terminated, Usage};
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::AttachParams;
use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio_util::io::SyncIoBridge;

/// Copy a file or directory to or from a pod
///
/// As with `cp -r`, a copy to an existing directory goes into it. The image must contain tar.
/// For shared volumes, use `gaggle volume put` and `get`.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES)]
pub struct CpArgs {
    /// A local path, or [NAMESPACE/]POD:PATH
    #[arg(value_hint = clap::ValueHint::AnyPath)]
    source: String,
    /// The same; one of the two names a pod
    #[arg(value_hint = clap::ValueHint::AnyPath)]
    destination: String,
    /// The container [default: the only one, or the pod's default]
    #[arg(short, long, value_name = "NAME")]
    container: Option<String>,
    #[command(flatten)]
    namespace: NamespaceArgs,
}

const EXAMPLES: &str = "\
Examples:
  gaggle cp fit.py notebook:/work/
  gaggle cp physics/notebook:/work/plots .";

const BUFFER_BYTES: usize = 256 << 10;
const MAX_ERROR_BYTES: u64 = 4 << 10;

/// The pod, with its namespace if given, and the path. `./a:b` is a local file, and on Windows so is `C:\a`.
fn in_pod(text: &str) -> Option<(&str, &str)> {
    if matches!(Path::new(text).components().next(), Some(Component::Prefix(_))) {
        return None;
    }
    text.split_once(':').filter(|(pod, _)| {
        !pod.is_empty()
            && !pod.starts_with(|c| c == '.' || std::path::is_separator(c))
            && pod.matches('/').count() < 2
    })
}

pub(crate) async fn run(place: &Place, args: CpArgs) -> Result<()> {
    let (pod, path, is_download) = match (in_pod(&args.source), in_pod(&args.destination)) {
        (Some((pod, path)), None) => (pod, path, true),
        (None, Some((pod, path))) => (pod, path, false),
        _ => bail!(Usage(
            "write one side as POD:PATH and the other as a local path (./a:b if it has a colon)".into()
        )),
    };
    if path.is_empty() {
        bail!(Usage(format!("name a path in the pod, as in {pod}:/tmp")));
    }
    let connection = Connection::open(place).await?;
    let (namespace, name) = match pod.split_once('/') {
        Some((namespace, name)) => (check_name(namespace).map(|()| namespace.to_owned())?, name),
        None => (args.namespace.resolve(&connection)?, pod),
    };
    let pod = choose_pod(&connection, &namespace, name).await?;
    let container = args.container.or_else(|| default_container(&pod));
    let container =
        Container { api: Api::namespaced(connection.kube(), &namespace), pod: name, name: container };
    // The prefix keeps a relative path from passing for an option.
    let path = Path::new(".").join(path);
    let copied = match is_download {
        true => download(&container, &path, args.destination.as_ref()).await,
        false => upload(&container, args.source.as_ref(), &path).await,
    };
    copied.map_err(|error| anyhow!("cannot copy {} to {}: {error:#}", args.source, args.destination))
}

/// A path's directory and name. `/`, `..` and `dir/.` stand for their contents, and have the name `.`.
fn split(path: &Path) -> (&Path, &Path) {
    match (path.parent(), path.file_name()) {
        (Some(parent), Some(name)) if !to_bytes(path).ends_with(b"/.") => (parent, name.as_ref()),
        _ => (path, Path::new(".")),
    }
}

fn names_directory(path: &Path) -> bool {
    to_bytes(path).ends_with(b"/")
}

/// A path as the container spells it.
fn spelled(path: &Path) -> String {
    String::from_utf8_lossy(&to_bytes(path)).into_owned()
}

async fn download(container: &Container<'_>, source: &Path, destination: &Path) -> Result<()> {
    let (directory, name) = split(source);
    let name = &to_path(&to_bytes(name));
    let is_into = destination.is_dir() || names_directory(destination);
    let target = if is_into { destination.join(name) } else { destination.into() };
    let directory = spelled(directory);
    let member = format!("./{}", spelled(name));
    // Links are followed only if the source is one, as a ConfigMap's files are.
    for flags in ["-cf", "-chf"] {
        let (name, target) = (name.to_owned(), target.clone());
        let command = ["tar", flags, "-", "-C", &directory, &member];
        let unpacked =
            container.pipe(&command, Flow::Out, move |archive| unpack::unpack(archive, &name, &target));
        if unpacked.await? == unpack::Found::Files {
            return Ok(());
        }
    }
    bail!("the container sent no file")
}

async fn upload(container: &Container<'_>, source: &Path, destination: &Path) -> Result<()> {
    let real = source.canonicalize()?;
    let is_into = names_directory(destination)
        || match container.pipe(&["test", "-d", &spelled(destination)], Flow::Out, |_| Ok(())).await {
            Err(error) if error.is::<Terminated>() => false,
            tested => tested.map(|()| true)?,
        };
    let (directory, name) = if is_into { (destination, split(source).1) } else { split(destination) };
    let name = PathBuf::from(name);
    let pack = move |archive| {
        let mut builder = tar::Builder::new(std::io::BufWriter::new(archive));
        builder.follow_symlinks(false);
        builder.sparse(false);
        if real.is_dir() {
            builder.append_dir_all(name, real)
        } else {
            builder.append_path_with_name(real, name)
        }?;
        Ok(std::io::Write::flush(&mut builder.into_inner()?)?)
    };
    // -o: the files belong to the container's user.
    container.pipe(&["tar", "-xof", "-", "-C", &spelled(directory)], Flow::In, pack).await
}

struct Container<'a> {
    api: Api<Pod>,
    pod: &'a str,
    name: Option<String>,
}

#[derive(Clone, Copy, PartialEq)]
enum Flow {
    In,
    Out,
}

impl Container<'_> {
    /// Runs a command with blocking code at the other end of its standard input or output.
    async fn pipe<T: Send + 'static>(
        &self,
        command: &[&str],
        flow: Flow,
        local: impl FnOnce(SyncIoBridge<DuplexStream>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let params = AttachParams { container: self.name.clone(), ..AttachParams::default() };
        let params = params.stdin(flow == Flow::In).stdout(flow == Flow::Out);
        let params = params.max_stdin_buf_size(BUFFER_BYTES).max_stdout_buf_size(BUFFER_BYTES);
        let mut process = self.api.exec(self.pod, command.iter().copied(), &params).await.map_err(explain)?;
        let (stdin, stdout) = (process.stdin(), process.stdout());
        let (mut stderr, ending) = process.stderr().zip(process.take_status()).context("no stream")?;
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        let (mut near_reader, mut near_writer) = tokio::io::split(near);
        let local = tokio::task::spawn_blocking(move || local(SyncIoBridge::new(far)));

        let (mut said, mut status) = (Vec::new(), None);
        let complaints = async {
            _ = (&mut stderr).take(MAX_ERROR_BYTES).read_to_end(&mut said).await;
            _ = tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await;
            Ok(())
        };
        let output = async {
            let Some(mut stdout) = stdout else { return Ok(()) };
            tokio::io::copy(&mut stdout, &mut near_writer).await.map(drop).map_err(drop)
        };
        // kube leaves the streams open when the connection breaks; only the missing status tells.
        let ending = async {
            status = ending.await;
            status.as_ref().map(drop).ok_or(())
        };
        let input = async {
            if let Some(mut stdin) = stdin {
                _ = tokio::io::copy(&mut near_reader, &mut stdin).await;
                _ = stdin.shutdown().await;
            }
            std::future::pending().await
        };
        tokio::select! {
            _ = async { tokio::try_join!(complaints, output, ending) } => {}
            () = input => {}
        }
        drop((near_reader, near_writer));
        let local = local.await?;
        let said = String::from_utf8_lossy(&said).trim().replace(char::is_control, " ");
        match status.map(|status| super::exec::conclude(&serde_json::json!(status))) {
            Some(Ok(())) => local.map_err(|error| anyhow!("{error:#}")),
            None => match local {
                Err(error) if !is_hang_up(&error) => Err(error),
                _ => bail!("the connection to {} broke", self.pod),
            },
            Some(Err(error)) => match error.downcast_ref() {
                Some(Terminated(126 | 127)) => bail!("the image has no {}, which copying needs", command[0]),
                _ if said.is_empty() => Err(error),
                _ => match local {
                    // The command complains about the archive that a local error has cut short.
                    Err(error) if flow == Flow::In && !is_hang_up(&error) => Err(error),
                    _ => bail!(said),
                },
            },
        }
    }
}

fn is_hang_up(error: &anyhow::Error) -> bool {
    let kind = error.downcast_ref().map(std::io::Error::kind);
    matches!(kind, Some(ErrorKind::BrokenPipe | ErrorKind::ConnectionReset))
}
