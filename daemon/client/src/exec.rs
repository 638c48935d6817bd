//! `gaggle exec`: a command in a container, on whichever desktop it runs.

use super::Place;
use super::logs::{choose_pod, default_container};
use super::target::{NamespaceArgs, Query, check_name};
use anyhow::{Context, bail};
use gaggle_client_base::connection::Connection;
use gaggle_client_base::failure::{Killed, Terminated};
use gaggle_client_base::platform::{self, RawMode};
pub(crate) use gaggle_client_base::terminal::{PROTOCOL, talk};
use serde_json::Value;
use std::io::IsTerminal;

/// Run a command in a container
///
/// For a Deployment, ReplicaSet or Job, one of its pods is taken. The exit code is that of the command.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES)]
pub struct ExecArgs {
    /// POD, or TYPE/NAME
    #[arg(value_name = "POD|TYPE/NAME")]
    what: String,
    /// The container [default: the only one, or the pod's default]
    #[arg(short, long, value_name = "NAME")]
    container: Option<String>,
    /// Pass standard input to the command
    #[arg(short = 'i', long)]
    stdin: bool,
    /// Give the command a terminal
    #[arg(short, long)]
    tty: bool,
    #[command(flatten)]
    namespace: NamespaceArgs,
    /// The command and its arguments, after --
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

const EXAMPLES: &str = "\
Examples:
  gaggle exec web-7d4b9 -- ls -l /data
  gaggle exec -it deploy/web -- sh
  tar c results | gaggle exec -i web-7d4b9 -c main -- tar x -C /tmp";

pub(crate) async fn run(place: &Place, args: ExecArgs) -> anyhow::Result<()> {
    let connection = Connection::open(place).await?;
    let namespace = args.namespace.resolve(&connection)?;
    let pod = choose_pod(&connection, &namespace, &args.what).await?;
    args.container.as_deref().map(check_name).transpose()?;
    let container = args.container.clone().or_else(|| default_container(&pod));
    // What is typed into a pipe has no terminal's keys in it.
    let tty = args.tty && (!args.stdin || std::io::stdin().is_terminal());
    if tty != args.tty {
        eprintln!("Unable to use a TTY: standard input is not a terminal");
    }
    let flag = |given: bool| given.then_some("true");
    let mut query = Query::default()
        .with_some("container", container)
        .with_some("stdin", flag(args.stdin))
        .with("stdout", "true")
        .with_some("stderr", flag(!tty))
        .with_some("tty", flag(tty));
    for word in &args.command {
        query = query.with("command", word);
    }
    let name = pod["metadata"]["name"].as_str().context("the API answered with a pod without a name")?;
    let path = format!("/api/v1/namespaces/{namespace}/pods/{name}/exec");
    let socket = connection.socket(&query.on(&path), PROTOCOL).await?;
    let raw = if tty && args.stdin { Some(RawMode::enter()?) } else { None };
    let outcome = tokio::select! {
        outcome = talk(socket, args.stdin, tty) => Ok(outcome),
        signal = platform::termination() => Err(signal),
    };
    // Before anything more is printed, and whatever ended it.
    drop(raw);
    let status = match outcome {
        Ok(status) => status?,
        Err(signal) => return Err(Killed(signal?).into()),
    };
    match status.as_slice() {
        [] => bail!("the connection to {name} broke before the command ended"),
        status => conclude(&serde_json::from_slice(status).context("the API sent an invalid exit status")?),
    }
}

/// What the end means for us.
pub(crate) fn conclude(status: &Value) -> anyhow::Result<()> {
    if status["status"] == "Success" {
        return Ok(());
    }
    let causes = status["details"]["causes"].as_array().into_iter().flatten();
    let code =
        causes.filter(|cause| cause["reason"] == "ExitCode").find_map(|cause| cause["message"].as_str());
    if let Some(code) = code.and_then(|code| code.parse().ok()) {
        return Err(Terminated(code).into());
    }
    bail!("{}", status["message"].as_str().unwrap_or("the command failed, and the API gave no reason"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_commands_exit_code_is_ours() {
        let ended = |status: &Value| conclude(status).map_err(|error| error.to_string());
        assert_eq!(ended(&json!({"status": "Success"})), Ok(()));
        let causes = json!([{"reason": "ExitCode", "message": "42"}]);
        let error = conclude(&json!({"status": "Failure", "details": {"causes": causes}})).unwrap_err();
        assert_eq!(error.downcast_ref::<Terminated>().unwrap().0, 42);
        let lost = json!({"status": "Failure", "message": "Internal error occurred: gone"});
        assert_eq!(ended(&lost), Err("Internal error occurred: gone".to_owned()));
    }
}
