//! This process's standard streams, connected to a container's over `exec` or `attach`.

use crate::connection::Socket;
use crate::platform;
use axum::body::Bytes;
use futures::stream::SplitSink;
use futures::{SinkExt, StreamExt};
use serde_json::json;
use std::io::{Read, Write};
use tokio::sync::mpsc;
use tokio_tungstenite::tungstenite::Message;

/// What the API and we speak.
pub const PROTOCOL: &str = "v5.channel.k8s.io";
/// The channel of standard input, which is the first byte of its messages.
pub const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
const RESIZE: u8 = 4;
const CLOSE: u8 = 255;

/// What is read of standard input at once, and how many such pieces wait.
const PIECE_BYTES: usize = 16 << 10;
const PIECES_WAITING: usize = 4;

/// Passes everything on, and returns what the API says of the end; nothing if it did not.
pub async fn talk(socket: Socket, stdin: bool, tty: bool) -> anyhow::Result<Vec<u8>> {
    let (sink, mut stream) = socket.split();
    let hearing = async {
        let mut status = Vec::new();
        while let Some(Ok(message)) = stream.next().await {
            let Message::Binary(bytes) = message else { continue };
            match bytes.split_first() {
                Some((&STDOUT, text)) => print(&mut std::io::stdout(), text)?,
                Some((&STDERR, text)) => print(&mut std::io::stderr(), text)?,
                Some((&STATUS, text)) => status.extend_from_slice(text),
                _ => {}
            }
        }
        anyhow::Ok(status)
    };
    tokio::select! {
        heard = hearing => heard,
        error = say(sink, stdin, tty) => Err(error),
    }
}

fn print(to: &mut impl Write, text: &[u8]) -> std::io::Result<()> {
    to.write_all(text)?;
    to.flush()
}

/// Passes on what is typed and how large the terminal is, for ever: the other side ends it.
async fn say(mut sink: SplitSink<Socket, Message>, stdin: bool, tty: bool) -> anyhow::Error {
    let mut typed = stdin.then(read_input);
    let mut resized = match platform::resizes() {
        Ok(resized) => Box::pin(resized),
        Err(error) => return error.into(),
    };
    let mut size = if tty { platform::terminal_size() } else { None };
    loop {
        let message = match size.take() {
            Some((width, height)) => {
                let size = json!({"Width": width, "Height": height}).to_string();
                [&[RESIZE], size.as_bytes()].concat()
            }
            None => tokio::select! {
                Some(()) = resized.next(), if tty => {
                    size = platform::terminal_size();
                    continue;
                }
                piece = next(&mut typed) => match piece {
                    Some(piece) => [&[STDIN], piece.as_slice()].concat(),
                    None => {
                        typed = None;
                        vec![CLOSE, STDIN]
                    }
                },
            },
        };
        if sink.send(Message::Binary(Bytes::from(message))).await.is_err() {
            // Whoever listens finds out what became of it.
            return std::future::pending().await;
        }
    }
}

async fn next(typed: &mut Option<mpsc::Receiver<Vec<u8>>>) -> Option<Vec<u8>> {
    match typed {
        Some(typed) => typed.recv().await,
        None => std::future::pending().await,
    }
}

/// Standard input in pieces. Read by a thread of its own, which nobody waits for: a read that was begun cannot be
/// broken off.
fn read_input() -> mpsc::Receiver<Vec<u8>> {
    let (pieces, typed) = mpsc::channel(PIECES_WAITING);
    std::thread::spawn(move || {
        let mut buffer = vec![0; PIECE_BYTES];
        while let Ok(length @ 1..) = std::io::stdin().read(&mut buffer) {
            if pieces.blocking_send(buffer[..length].to_vec()).is_err() {
                return;
            }
        }
    });
    typed
}
