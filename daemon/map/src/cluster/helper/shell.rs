//! One `exec` session with `serve.sh`. It answers many requests, since each `exec` takes a tenth of a second to start.

use crate::cluster::api::Api;
use crate::manifest::job::CONTAINER;
use crate::manifest::script;
use crate::plan::quote;
use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt, StreamExt};
use gaggle_client_base::connection::{RequestError, Socket};
use gaggle_client_base::query::Query;
use gaggle_client_base::text::printable;
use k8s_openapi::api::core::v1::Pod;
use std::convert::Infallible;
use std::io::{self, Read, Write};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tokio_tungstenite::tungstenite::Message;

/// Kubernetes 1.29 does not have v5, whose only addition is closing a stream.
const PROTOCOL: &str = "v4.channel.k8s.io";
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const FRAME_BYTES: u64 = 128 << 10;
const PING_EVERY: Duration = Duration::from_secs(10);
/// A connection without a frame or a pong for this long is lost.
const SILENCE: Duration = Duration::from_secs(90);

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// Worth another attempt.
    #[error("the connection to the helper pod was lost: {0}")]
    Lost(String),
    #[error("{}", printable(.0.trim()))]
    Failed(String),
    #[error(transparent)]
    Refused(RequestError),
    #[error(transparent)]
    Local(#[from] io::Error),
}

/// A line for `serve.sh`.
pub(crate) struct Request(Vec<u8>);

impl Request {
    pub(crate) fn new(command: &str) -> Self {
        Self(command.into())
    }

    /// Adds an argument that the shell takes as it is.
    pub(crate) fn arg(mut self, word: impl AsRef<[u8]>) -> Self {
        let lines: Vec<_> = word.as_ref().split(|byte| *byte == b'\n').map(quote).collect();
        self.0.push(b' ');
        self.0.extend(lines.join(&br#""$nl""#[..]));
        self
    }

    pub(crate) fn number(self, number: impl ToString) -> Self {
        self.arg(number.to_string())
    }
}

/// Must not be used again after a call that failed or was dropped.
pub(crate) struct Shell {
    sink: SplitSink<Socket, Message>,
    stream: SplitStream<Socket>,
    marker: String,
}

impl Shell {
    pub(crate) async fn open(api: Api<'_>, pod: &str) -> Result<Self, Error> {
        let marker = format!("{:032x}", rand::random::<u128>());
        let line = script::inline("serve", &[]);
        let mut query = Query::default().with("container", CONTAINER);
        query = query.with("stdin", "true").with("stdout", "true").with("stderr", "true");
        for word in ["sh", "-c", &line, "sh", &marker] {
            query = query.with("command", word);
        }
        let path = query.on(&format!("{}/{pod}/exec", api.collection::<Pod>()));
        let socket = api.client.connection.socket(&path, PROTOCOL).await.map_err(|error| match &error {
            RequestError::Refused(status) if matches!(status.code, 401 | 403) => Error::Refused(error),
            _ => Error::Lost(error.to_string()),
        })?;
        let (sink, stream) = socket.split();
        Ok(Self { sink, stream, marker })
    }

    /// Sends the request and then `body`, and writes the answer to `answer`.
    pub(crate) async fn call(
        &mut self,
        request: &Request,
        body: &mut dyn Read,
        answer: &mut dyn Write,
    ) -> Result<(), Error> {
        let marker = self.marker.as_bytes();
        let receiving = async {
            let mut output = Vec::new();
            let mut errors = Vec::new();
            loop {
                let frame = timeout(SILENCE, self.stream.next()).await.map_err(lost)?;
                let frame = frame.ok_or_else(|| lost("it was closed"))?.map_err(lost)?;
                let Message::Binary(frame) = frame else { continue };
                match frame.split_first() {
                    Some((&STDOUT, bytes)) => output.extend(bytes),
                    Some((&STDERR, bytes)) => errors.extend(bytes),
                    _ => {}
                }
                if let Some(message) = errors.strip_suffix(marker) {
                    return Err(Error::Failed(String::from_utf8_lossy(message).into()));
                }
                // Nothing follows the marker, so only the last bytes can be part of it.
                let certain = output.len().saturating_sub(marker.len());
                answer.write_all(&output[..certain])?;
                output.drain(..certain);
                if output == marker {
                    return Ok(());
                }
            }
        };
        tokio::select! {
            biased;
            received = receiving => received,
            Err(error) = send(&mut self.sink, request, body) => Err(error),
        }
    }
}

/// Pings during and after the body, so that a slow request is not taken for a lost connection.
async fn send(
    sink: &mut SplitSink<Socket, Message>,
    request: &Request,
    body: &mut dyn Read,
) -> Result<Infallible, Error> {
    let mut input = request.0.as_slice().chain(&b"\n"[..]).chain(body);
    let mut pinged = std::time::Instant::now();
    loop {
        let mut frame = vec![STDIN];
        match (&mut input).take(FRAME_BYTES).read_to_end(&mut frame)? {
            0 => sleep(PING_EVERY).await,
            _ => sink.send(Message::Binary(frame.into())).await.map_err(lost)?,
        }
        if pinged.elapsed() >= PING_EVERY {
            pinged = std::time::Instant::now();
            sink.send(Message::Ping(Vec::new().into())).await.map_err(lost)?;
        }
    }
}

fn lost(why: impl ToString) -> Error {
    Error::Lost(why.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_base::platform::to_path;
    use sha2::{Digest, Sha256};
    use std::process::Command;

    const SHELLS: [&str; 4] = ["sh", "bash", "sh with coreutils 8.4", "bash with coreutils 8.4"];

    /// Runs `serve.sh` in `dir` with the marker `#`, and returns its standard output and error.
    fn serve(shell: &str, dir: &std::path::Path, input: &[u8]) -> (String, String) {
        let mut stdin = tempfile::NamedTempFile::new().unwrap();
        stdin.write_all(input).unwrap();
        let script = script::SERVE.replace("/gaggle/volume", ".");
        let (shell, script) = match shell.strip_suffix(" with coreutils 8.4") {
            Some(shell) => (
                shell,
                format!("dd() {{ '{}/src/tests/old-dd' \"$@\"; }}\n{script}", env!("CARGO_MANIFEST_DIR")),
            ),
            None => (shell, script),
        };
        let mut command = Command::new(shell);
        command.args(["-c", &script, "sh", "#"]).current_dir(dir).stdin(stdin.reopen().unwrap());
        let output = command.output().unwrap();
        (String::from_utf8_lossy(&output.stdout).into(), String::from_utf8_lossy(&output.stderr).into())
    }

    fn put(partial: &str, whole: &[u8], offset: usize, path: &[u8]) -> Vec<u8> {
        let request = Request::new("put").arg(partial).number(offset).number(whole.len() - offset);
        let request = request.arg(format!("{:x}", Sha256::digest(whole))).arg("666").number(1).arg(path);
        [&request.0, &b"\n"[..], &whole[offset..]].concat()
    }

    #[test]
    fn an_upload_resumes_under_any_name_and_only_with_the_right_hash() {
        let name: Vec<u8> = b"./d/".iter().copied().chain((1..=255).filter(|byte| *byte != b'/')).collect();
        for shell in SHELLS {
            let dir = tempfile::tempdir().unwrap();
            std::fs::write(dir.path().join("good"), "hel").unwrap();
            std::fs::write(dir.path().join("bad"), "hex").unwrap();
            let input = [put("good", b"hello", 3, &name), put("bad", b"hello", 3, b"./other")].concat();
            assert_eq!(serve(shell, dir.path(), &input).0, "#damaged#", "{shell}");
            assert_eq!(std::fs::read(dir.path().join(to_path(&name))).unwrap(), b"hello");
            assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
        }
    }

    #[test]
    fn an_upload_that_is_cut_off_stays_partial() {
        for shell in SHELLS {
            let dir = tempfile::tempdir().unwrap();
            let input = put("partial", b"hello", 0, b"./f");
            assert_eq!(serve(shell, dir.path(), &input[..input.len() - 2]).0, "", "{shell}");
            assert_eq!(std::fs::read(dir.path().join("partial")).unwrap(), b"hel");
        }
    }

    #[test]
    fn files_are_read_and_written_from_any_offset() {
        let whole: String = (0..100_000).map(|number| format!("{number:06} ")).collect();
        for shell in SHELLS {
            let dir = tempfile::tempdir().unwrap();
            std::fs::write(dir.path().join("begun"), &whole[..300_001]).unwrap();
            let uploads = [put("begun", whole.as_bytes(), 300_001, b"./f"), put("none", b"", 0, b"./empty")];
            let requests = b"prepare\nget f 5 262150\nget f 3 262144\nget f 699990\nget f 9 0\nget empty 0\nget absent 0\n";
            let (output, errors) = serve(shell, dir.path(), &[&uploads.concat(), &requests[..]].concat());
            let expected =
                format!("###{}#{}#{}###", &whole[5..262_155], &whole[3..262_147], &whole[699_990..]);
            assert!(output == expected, "{shell}: {errors}");
            assert!(errors.contains("absent") && !errors.contains("records"), "{shell}: {errors}");
        }
    }

    #[test]
    fn abandoned_uploads_are_removed_after_a_week() {
        let dir = tempfile::tempdir().unwrap();
        let input = b"prepare\ntouch -d '6 days ago' partial/new; touch -d '9 days ago' partial/old\nprepare\nls partial\n";
        assert_eq!(serve("sh", dir.path(), input).0, "###new\n#");
    }

    #[test]
    fn the_content_of_a_failed_upload_is_not_run() {
        for shell in SHELLS {
            let dir = tempfile::tempdir().unwrap();
            let (output, errors) =
                serve(shell, dir.path(), &put("absent/partial", b"touch run\n", 0, b"./f"));
            assert!(
                output.is_empty() && errors.contains("absent/partial") && errors.ends_with('#'),
                "{errors}"
            );
            assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        }
    }
}
