//! Running the desktop's packet filter programs.

use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// A service's PATH often lacks these.
const SYSTEM_DIRS: [&str; 2] = ["/usr/sbin", "/sbin"];

/// The standard output. A program that is not installed gives `NotFound`.
pub(crate) async fn run(program: &str, arguments: &str, input: &str) -> io::Result<String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut dirs = std::env::split_paths(&path).chain(SYSTEM_DIRS.map(Into::into));
    let found = dirs.find_map(|dir| Some(dir.join(program)).filter(|file| Path::is_file(file)));
    let found =
        found.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, format!("`{program}` is missing")))?;
    let mut child = Command::new(found)
        .args(arguments.split(' '))
        // The output is parsed, so it must not be translated.
        .envs([("LC_ALL", "C"), ("LANGUAGE", "C")])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let stdin = child.stdin.take();
    let feed = async move {
        if let Some(mut stdin) = stdin {
            // A program that stops reading says why itself.
            let _ = stdin.write_all(input.as_bytes()).await;
        }
    };
    let both = async { tokio::join!(feed, child.wait_with_output()).1 };
    let output = tokio::time::timeout(COMMAND_TIMEOUT, both).await.map_err(|_| {
        io::Error::new(
            io::ErrorKind::TimedOut,
            format!("`{program} {arguments}` took over {COMMAND_TIMEOUT:?}"),
        )
    })??;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        let first: Vec<_> = said.lines().take(2).collect();
        let why = if first.is_empty() { output.status.to_string() } else { first.join(": ") };
        return Err(io::Error::other(format!("`{program} {arguments}` failed: {why}")));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
