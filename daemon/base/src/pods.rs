//! What the API asks of the agents: the streams of a pod on any desktop.

use futures::stream::BoxStream;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;

/// With this annotation `"true"`, only a pod's memory limits its `/dev/shm`. A memory `emptyDir` would do that too, but
/// needs a Docker volume, which makes a short pod cost half as much again.
pub const LARGE_SHM: &str = "gaggle.dev/large-shm";

/// The most that goes as one piece to or from a process.
pub const PIECE_BYTES: usize = 32 << 10;

/// Pieces that wait in one direction. Beyond it the writer waits, so that a client who does not read holds up the
/// process and fills nobody's memory.
pub const PIECES_WAITING: usize = 8;

/// Which part of a container's log is asked for; the fields are the query parameters of the Kubernetes
/// `pods/{name}/log` request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "mirrors Kubernetes' PodLogOptions")]
pub struct LogOptions {
    /// Empty: the only container, or the first.
    pub container: String,
    pub follow: bool,
    pub previous: bool,
    pub timestamps: bool,
    pub tail_lines: Option<u64>,
    pub limit_bytes: Option<u64>,
    /// Lines not older than this many seconds.
    pub since_seconds: Option<u64>,
    /// Lines not older than this time (RFC 3339).
    pub since_time: Option<String>,
}

/// One pod, named so that a new pod of the same name is not taken for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "named as in Kubernetes' ObjectMeta")]
pub struct PodRef {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    /// The desktop it is bound to.
    pub node: String,
}

/// Why a stream could not be had; the API turns it into a Kubernetes `Status`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum StreamError {
    /// The request cannot be met as things are (container not started, unknown container): 400.
    #[error("{0}")]
    BadRequest(String),
    /// The pod or what was asked of it does not exist: 404.
    #[error("{0}")]
    NotFound(String),
    /// The desktop or its Docker cannot be reached: 503.
    #[error("{0}")]
    Unavailable(String),
}

/// Which streams of a process are wanted, and whether they are a terminal's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "named as in Kubernetes' PodExecOptions")]
pub struct Stdio {
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
    pub tty: bool,
}

/// Which process of a pod a client wants to talk with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessOptions {
    /// The container's name in the pod's spec.
    pub container: String,
    /// `None`: the container's own process.
    pub command: Option<Vec<String>>,
    /// The streams to connect.
    pub stdio: Stdio,
}

/// The size of a terminal, in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "mirrors Kubernetes' TerminalSize")]
pub struct TerminalSize {
    pub width: u16,
    pub height: u16,
}

/// What a process is given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Bytes for its standard input.
    Stdin(Vec<u8>),
    /// Closes its standard input.
    EndOfStdin,
    /// The client's terminal has this size now.
    Resize(TerminalSize),
}

/// What comes from a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Bytes from its standard output.
    Stdout(Vec<u8>),
    /// Bytes from its standard error.
    Stderr(Vec<u8>),
    /// The last.
    Ended(Ended),
}

/// How a conversation with a process ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The process did; 0 for a container's own, whose code is in the pod's status.
    Exited(i32),
    /// It may still run: the way to it broke.
    Lost(String),
}

/// A conversation with a process. Whoever drops `input` has hung up.
#[derive(Debug)]
pub struct Process {
    /// Carries standard input and terminal sizes to the process.
    pub input: mpsc::Sender<Input>,
    /// Yields its output, and then how it ended.
    pub output: mpsc::Receiver<Output>,
}

impl Process {
    /// A conversation, and the ends that the process' side holds.
    pub fn channel() -> (Self, mpsc::Receiver<Input>, mpsc::Sender<Output>) {
        let (input, given) = mpsc::channel(PIECES_WAITING);
        let (said, output) = mpsc::channel(PIECES_WAITING);
        (Self { input, output }, given, said)
    }
}

/// Who is let in at a pod's port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// Who comes by the network: a server that listens on the pod's loopback alone is none for him. Others stand before it.
    Network,
    /// Also who would come from inside the pod, as `kubectl port-forward` does.
    Inside,
}

/// A connection to a port of a pod.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// Bytes in chunks of any size.
pub type ByteStream = BoxStream<'static, Result<Vec<u8>, std::io::Error>>;

/// The images in this node's Docker.
#[async_trait::async_trait]
pub trait LocalImages: Send + Sync + 'static {
    /// Somebody on this machine has named an image. If Docker has it, the namespace's pods run that build from now on.
    ///
    /// # Errors
    /// Why they may run another one.
    async fn enter(&self, namespace: &str, image: &str) -> Result<(), String>;
}

/// Streams of pods, wherever they run.
#[async_trait::async_trait]
pub trait PodStreams: Send + Sync + 'static {
    /// A container's log, as for `kubectl logs`.
    async fn logs(&self, pod: &PodRef, options: &LogOptions) -> Result<ByteStream, StreamError>;
    /// Runs a command in a container, or attaches to the container's own process.
    async fn process(&self, pod: &PodRef, options: &ProcessOptions) -> Result<Process, StreamError>;
    /// Opens a TCP connection to a port of the pod.
    async fn port(&self, pod: &PodRef, port: u16, reach: Reach) -> Result<Box<dyn Connection>, StreamError>;
}

// The tests of two other crates use it. A cargo feature would make them build everything twice.
#[doc(hidden)]
pub mod fake {
    //! A process for tests, which does what its command says.

    use super::*;
    use tokio::sync::Semaphore;

    /// Given one by each `deaf` process that its client has left.
    pub static LEFT: Semaphore = Semaphore::const_new(0);

    /// `cat`, `exit CODE`, `complain TEXT`, `flood PIECES`, `deaf`, which takes nothing; a container's own process greets, then does as `cat`.
    pub fn process(options: &ProcessOptions) -> Process {
        let (process, given, said) = Process::channel();
        let words = options.command.clone().unwrap_or_else(|| vec!["greet".into()]);
        tokio::spawn(async move {
            let code = run(&words, given, &said).await.unwrap_or(1);
            let _ = said.send(Output::Ended(Ended::Exited(code))).await;
        });
        process
    }

    async fn run(
        words: &[String],
        mut given: mpsc::Receiver<Input>,
        said: &mpsc::Sender<Output>,
    ) -> Result<i32, mpsc::error::SendError<Output>> {
        let argument = words.get(1).cloned().unwrap_or_default();
        match words[0].as_str() {
            "exit" => return Ok(argument.parse().expect("the argument is a number")),
            "complain" => said.send(Output::Stderr(argument.into_bytes())).await?,
            "flood" => {
                for piece in 0..argument.parse::<usize>().expect("the argument is a number") {
                    said.send(Output::Stdout(vec![piece as u8; PIECE_BYTES])).await?;
                }
            }
            "deaf" => {
                said.closed().await;
                LEFT.add_permits(1);
            }
            word => {
                if word == "greet" {
                    said.send(Output::Stdout(b"hello\n".to_vec())).await?;
                }
                while let Some(input) = given.recv().await {
                    match input {
                        Input::Stdin(bytes) => said.send(Output::Stdout(bytes)).await?,
                        Input::EndOfStdin => break,
                        Input::Resize(TerminalSize { width, height }) => {
                            said.send(Output::Stdout(format!("{width}x{height}\n").into_bytes())).await?;
                        }
                    }
                }
            }
        }
        Ok(0)
    }
}
